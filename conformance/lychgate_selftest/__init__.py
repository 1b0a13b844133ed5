"""The mutants that are not installed, and the stores that the suite is tried on.

Each `.txt` file holds mutants in the form that `lychgate_conformance.mutants.mutant` describes.
`trial` checks that the suite catches them. `stores` has the correct stores that they edit, correct
stores with unusual designs, and copies of the two original designs with their bugs.
"""
