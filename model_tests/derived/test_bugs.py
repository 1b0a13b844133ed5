"""Each machine notices the deliberate bugs of conformance/mutants/machines.txt."""

from __future__ import annotations

import pytest

from harness.machines import machine_of
from harness.walk import Difference, walk_every_edge
from lychgate_conformance.mutants import Mutant, catalogue, planted

pytestmark = pytest.mark.slow


def with_note(key: str) -> pytest.MarkDecorator:
    bugs = {name: bug for name, bug in catalogue().items() if key in bug.notes}
    return pytest.mark.parametrize("bug", bugs.values(), ids=bugs)


@with_note("walk")
def test_a_walk_finds_a_bug(bug: Mutant) -> None:
    model = bug.notes["walk"]
    with planted(bug), pytest.raises(Difference, match=bug.notes["finds"]):
        walk_every_edge(machine_of(model), model)
