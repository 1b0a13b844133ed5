"""Mutants are made from these small stores, which have no bug."""
