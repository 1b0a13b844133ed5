"""A mutant is correct code with one deliberate bug, which one of our checks must notice.

The conformance suite, the Hypothesis machines and the chapters share one catalogue, so a bug has
the same name everywhere. `lychgate conform --mutant first-wins` runs the suite on a mutant. Those
that a page names are installed, and a checkout has many more. `mutant.py` describes the format.
"""

from __future__ import annotations

from lychgate_conformance.mutants.mutant import Mutant, catalogue, planted

__all__ = ["Mutant", "all_mutants", "catalogue", "every_mutant", "find_mutant", "planted"]


def every_mutant() -> tuple[Mutant, ...]:
    """Return the mutants that the suite must catch."""
    return tuple(it for it in catalogue().values() if it.kills)


def all_mutants() -> tuple[Mutant, ...]:
    """Return those of `every_mutant` that are written in Python."""
    return tuple(it for it in every_mutant() if not it.program)


def find_mutant(name: str) -> Mutant | None:
    return next((it for it in all_mutants() if it.name == name), None)


def __getattr__(name: str) -> object:
    """Return the factory of a mutant."""
    mutant = find_mutant(name)
    if mutant is None:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return mutant.factory
