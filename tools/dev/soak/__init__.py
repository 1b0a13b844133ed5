"""`./dev soak` replaces the workers of a database while they are busy."""
