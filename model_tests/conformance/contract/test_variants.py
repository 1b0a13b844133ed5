"""Each variant of an argument meets the faults, and a scenario's text says which one it has."""

from __future__ import annotations

from collections.abc import Mapping

import pytest

from lychgate_conformance import Options, Target, run
from lychgate_conformance.contract import delivery_scenarios, task_scenarios
from lychgate_conformance.contract.scenario import Scenario, parse_operations, scenario
from lychgate_conformance.contract.variants import Variants
from lychgate_conformance.mutants import catalogue


@pytest.mark.parametrize("part", ["before", "during"])
@pytest.mark.parametrize(
    ("variants", "scenarios"),
    [
        (task_scenarios.VARIANTS, task_scenarios.SCENARIOS),
        (delivery_scenarios.VARIANTS, delivery_scenarios.SCENARIOS),
    ],
    ids=["tasks", "delivery"],
)
def test_a_part_that_has_an_operation_has_all_its_variants(
    variants: Variants, scenarios: Mapping[str, Scenario], part: str
) -> None:
    used: dict[str, set[object]] = {}
    for varied in scenarios.values():
        assert scenario(str(varied)) == varied
        for operation in getattr(varied, part):
            used.setdefault(operation.verb, set()).add(operation.fields)

    for verb in used.keys() & variants.by_verb.keys():
        assert used[verb] >= {variant.fields for variant in variants.by_verb[verb]}


def test_operations_take_turns_and_keep_their_own_fields() -> None:
    variants = Variants("task task,publish_at=null")
    given = parse_operations("task:a list 2/task:b*9 task:c task:d,publish_at=5")
    wanted = parse_operations("task:a list 2/task:b*9,publish_at=null task:c task:d,publish_at=5")
    assert variants.in_turn(given) == wanted


@pytest.mark.parametrize(
    ("mutant", "shrunk"),
    [("first-wins", "task:a task:a"), ("sticky-delay", "task:a task:a,publish_at=null")],
)
def test_shrinking_keeps_a_variant_only_if_the_bug_needs_it(mutant: str, shrunk: str) -> None:
    with catalogue()[mutant].running() as backend:
        report = run(Target(backend), Options(["calls"], "task:a task:a,publish_at=null"))
    assert [str(finding.scenario) for finding in report.findings] == [shrunk]
