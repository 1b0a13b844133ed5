"""The tests. README.md says which folder has which."""
