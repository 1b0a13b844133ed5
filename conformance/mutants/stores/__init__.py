"""Control stores: they have no bug, and the mutants are patches of them."""
