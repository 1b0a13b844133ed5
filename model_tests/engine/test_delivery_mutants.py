"""Every sync, order and check of the delivery queue, left out, is noticed (L2-L12)."""

from __future__ import annotations

import traceback

import pytest

from engine.delivery_mutants import ALL, detect
from lychgate_tools.simulator.mutant import EngineMutant, injected

SCRIPTS = {it.workload: it for it in ALL if it.part == "crashed"}
"""One mutant for each crashed script. Other tests run the engine with failing calls, with damage,
and through the checks of its behaviour."""


@pytest.mark.slow
@pytest.mark.parametrize("mutant", ALL, ids=lambda mutant: mutant.name)
def test_mutant_is_killed(mutant: EngineMutant) -> None:
    """L2, L4, L7, L9, L10, L11: the check that passes on the engine fails on the mutant."""
    with injected(mutant), pytest.raises(AssertionError) as failed:
        detect(mutant)
    assertion = traceback.extract_tb(failed.tb)[-1].line
    assert mutant.finds in f"{assertion}\n{failed.value}"


@pytest.mark.slow
@pytest.mark.parametrize("mutant", SCRIPTS.values(), ids=lambda mutant: mutant.name)
def test_the_engine_passes_the_same_script(mutant: EngineMutant) -> None:
    """A script that failed without the mutant, too, would show nothing about the mutant."""
    detect(mutant)


def test_mutants_are_named_once() -> None:
    """L2: one name, one fault."""
    assert len({mutant.name for mutant in ALL}) == len(ALL) >= 45
