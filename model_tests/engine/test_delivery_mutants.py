"""Every sync, order and check of the delivery queue, left out, is noticed (L2-L12)."""

from __future__ import annotations

import pytest

from engine.delivery_mutants import ALL, detect
from lychgate.errors import LychgateError
from lychgate_tools.simulator.mutant import EngineMutant, injected


@pytest.mark.slow
@pytest.mark.parametrize("mutant", ALL, ids=lambda mutant: mutant.name)
def test_mutant_is_killed(mutant: EngineMutant) -> None:
    """L2, L4, L7, L9, L10, L11: the check that passes on the engine fails on the mutant."""
    with injected(mutant), pytest.raises((AssertionError, LychgateError, IndexError)):
        detect(mutant)


def test_mutants_are_named_once() -> None:
    """L2: one name, one fault."""
    assert len({mutant.name for mutant in ALL}) == len(ALL) >= 45
