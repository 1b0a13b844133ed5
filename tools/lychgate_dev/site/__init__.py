"""`./dev site DIR` builds a static site from README.md and docs/."""
