"""The variation of the arguments that a scenario leaves open.

An argument may select a path in a store, as the due time of a task often does. So we list the
*variants* of such an operation, and the operations of the scenarios take them in turn. Random
draws could leave a variant out of a short scenario.

A variant becomes part of the scenario's text. A finding therefore shows a variant that it needs,
and a scenario that a user has written means exactly what it says.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace

from lychgate_conformance.contract.scenario import Operation, Operations, Scenario, parse_operations


class Variants:
    """The variants of some operations, such as `task task,publish_at=null`."""

    def __init__(self, text: str) -> None:
        self.by_verb: dict[str, list[Operation]] = {}
        for variant in parse_operations(text):
            self.by_verb.setdefault(variant.verb, []).append(variant)

    def choose(self, operation: Operation, turn: int) -> Operation:
        """Give an operation the variant whose turn it is, unless it sets fields of its own."""
        variants = self.by_verb.get(operation.verb)
        if variants is None or operation.fields:
            return operation
        return replace(operation, fields=variants[turn % len(variants)].fields)

    def in_turn(
        self, operations: Sequence[Operation], first_turns: Mapping[str, int] | None = None
    ) -> Operations:
        """Let the operations of each verb take its variants in turn, by default from the first."""
        turns = Counter(first_turns)
        varied = []
        for operation in operations:
            varied.append(self.choose(operation, turns[operation.verb]))
            turns[operation.verb] += 1
        return tuple(varied)

    def in_scenarios(self, scenarios: Mapping[str, Scenario]) -> dict[str, Scenario]:
        """Vary each scenario. Many begin alike, so each starts with another variant."""
        varied = {}
        interrupted: Counter[str] = Counter()  # This counts the verbs of all earlier middle parts.
        for number, (name, scenario) in enumerate(scenarios.items()):
            first_turns = dict.fromkeys(self.by_verb, number)

            # The middle parts also take turns among themselves, so that faults meet every variant.
            # Such a verb starts so far back that it resumes where the last middle part has stopped.
            before = Counter(operation.verb for operation in scenario.before)
            during = Counter(operation.verb for operation in scenario.during)
            for verb in during:
                first_turns[verb] = interrupted[verb] - before[verb]
            interrupted += during

            whole = self.in_turn(scenario.before + scenario.during + scenario.after, first_turns)
            start = len(scenario.before)
            end = start + len(scenario.during)
            varied[name] = replace(
                scenario, before=whole[:start], during=whole[start:end], after=whole[end:]
            )
        return varied
