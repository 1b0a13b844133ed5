"""Each mutant fails the cases that it names, and the correct stores fail none.

A case that hangs, or an error of the suite itself, does not count as catching a mutant.
"""

from __future__ import annotations

import pytest

from lychgate_conformance import Options, Verdict, load_target, run
from lychgate_conformance.mutants import Mutant, every_mutant
from mutants import CONTROL
from mutants.trial import try_mutant


@pytest.mark.slow
@pytest.mark.parametrize("mutant", every_mutant(), ids=lambda it: it.name)
def test_mutant_is_killed(mutant: Mutant) -> None:
    """The suite notices each guarantee that a mutant breaks.

    `./dev mutants suite` shows them all.
    """
    trial = try_mutant(mutant)
    if trial.untried:
        pytest.skip(trial.untried)
    assert list(trial.odd) == []
    assert trial.dead, f"{mutant.name} survives {', '.join(trial.survived)}: {mutant.bug}"


@pytest.mark.slow
@pytest.mark.parametrize("level", [0, 1])
def test_control_is_not_killed(level: int) -> None:
    """The suite asks for no more than the contract says."""
    report = run(load_target(CONTROL, in_process=True), Options(levels=(level,)))
    trouble = [f"{it.case.id}: {it.message}" for it in report.results if it.verdict not in _QUIET]
    assert trouble == []
    assert sum(it.verdict is Verdict.PASS for it in report.results) >= 40


_QUIET = (Verdict.PASS, Verdict.NOT_SUPPORTED)
