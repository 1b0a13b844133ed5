"""These control stores have no bug, and the mutants are patches of them."""
