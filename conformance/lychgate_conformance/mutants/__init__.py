"""Mutants: correct code with one deliberate bug, which one of our checks must notice.

The conformance suite, the Hypothesis machines and the chapters share one catalogue, so a bug has
the same name everywhere. `lychgate conform --mutant first-wins` runs the suite on a mutant. Only
a few are installed, and a checkout has all the others. `mutant.py` describes the format.
"""

from __future__ import annotations

from lychgate_conformance.mutants.mutant import Mutant, catalogue, planted

__all__ = ["Mutant", "catalogue", "planted"]
