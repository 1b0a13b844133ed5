"""`./dev results` tests the stores of other projects and writes docs/reference/results.md."""
