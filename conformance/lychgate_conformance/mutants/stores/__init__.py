"""Small correct stores, from which mutants are made."""
