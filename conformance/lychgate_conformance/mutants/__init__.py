"""A mutant is a backend with one deliberate bug, which the suite must find.

`lychgate conform --mutant first-wins` runs one, and `lychgate_conformance.mutants:first-wins` names
it as a backend. A few mutants are installed, so that users can see what each level finds. A
checkout has one for every case. `registry` says how they are written.
"""

from __future__ import annotations

from lychgate_conformance.mutants.registry import Mutant, all_mutants, every_mutant, find_mutant

__all__ = ["Mutant", "all_mutants", "every_mutant", "find_mutant"]


def __getattr__(name: str) -> object:
    """Return the factory of a mutant."""
    mutant = find_mutant(name)
    if mutant is None:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return mutant.factory
