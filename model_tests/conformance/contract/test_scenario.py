"""A scenario and its text say the same, so that a printed command repeats a failure."""

from __future__ import annotations

from random import Random

import pytest

from lychgate_conformance.contract.capabilities import Capabilities
from lychgate_conformance.contract.profiles import scenarios_for
from lychgate_conformance.contract.scenario import Fault, FaultKind, Operation, scenario


def test_the_parts_of_a_scenario() -> None:
    text = "fsync_frequency=0.5 2/dead:b*200 | list,limit=3 @3:go(2/list 3/tick) @5:kill | exit"
    parsed = scenario(text)
    assert parsed.options == {"fsync_frequency": 0.5}
    assert parsed.before == (Operation(2, "dead", "b", 200),)
    assert parsed.during[0].values({}) == {"limit": 3}
    others = Operation(2, "list"), Operation(3, "tick")
    assert parsed.faults == (Fault(3, FaultKind.PAUSE, others), Fault(5, FaultKind.KILL))
    assert str(parsed) == text


@pytest.mark.parametrize("profile", ["tasks", "delivery"])
def test_every_scenario_of_a_model_can_be_typed(profile: str) -> None:
    scenarios = scenarios_for(Capabilities(profile, limits=True), ["clock"])
    targeted = [each.scenario for each in scenarios.targeted.values()]
    for one in (*scenarios.short.values(), *targeted, *scenarios.long(Random(0), 1).values()):
        assert scenario(str(one)) == one


@pytest.mark.parametrize(
    "text", ["a | b", "Task", "0/list", "| list @1:explode |", "| list @1:go(list) |", "x=y list"]
)
def test_nonsense_is_rejected(text: str) -> None:
    with pytest.raises(ValueError):
        scenario(text)
