"""`./dev results` tests the stores of other projects and writes docs/results.md."""
