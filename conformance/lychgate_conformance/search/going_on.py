"""The choice of the `continuation` that follows each kill or error of a sweep.

A scenario of one call gets every first call after each fault. In any other, the faults of each sort
take the first calls in turn, and each sweep begins elsewhere. The rest of a history depends only on
the seed and on its own run.

A history may repair the damage that the scenario's own ending is there to meet. So a fault that can
leave damage also gets a run with that ending alone.
"""

from __future__ import annotations

import itertools
from collections import Counter, deque
from collections.abc import Iterator
from dataclasses import replace
from random import Random
from zlib import crc32

from lychgate_conformance.contract import continuation
from lychgate_conformance.contract.scenario import FaultKind, Operations, Scenario, parse_operations
from lychgate_conformance.execution.run import Run
from lychgate_conformance.execution.runner import ENDS
from lychgate_conformance.execution.target import BackendUnderTest
from lychgate_conformance.search.options import Options
from lychgate_conformance.search.plan import (
    ScenarioSweep,
    fit_to_capabilities,
    fitted_operations,
    leaves_new_damage,
)


def continued(
    backend: BackendUnderTest,
    sweep: ScenarioSweep,
    baseline: Run,
    faulted: list[Scenario],
    options: Options,
) -> Iterator[list[Scenario]]:
    """Yield the runs of each of a sweep's scenarios with faults, the most important one first."""
    turns: Counter[tuple[FaultKind, ...]] = Counter()
    start = crc32(f"{sweep.kind} {sweep.name}".encode())

    for scenario in faulted:
        # The kill between two calls has no fault, and follows the last system call.
        index = scenario.faults[0].system_call_number - 1 if scenario.faults else -1
        interrupted = baseline.enclosing_calls[index].operation
        first_calls = continuation.first_calls(backend.capabilities, interrupted)

        sort = tuple(fault.kind for fault in scenario.faults)
        turns[sort] += 1
        own, drawn = _numbers_of_runs(backend, sweep, baseline.system_calls[index].changes)
        in_turn = deque(first_calls)
        in_turn.rotate(-start - turns[sort])

        rng = Random(f"{options.seed} {scenario}")
        histories = [
            continuation.history(backend.capabilities, call, rng) for call in list(in_turn)[:drawn]
        ]
        if options.then:
            histories.append(parse_operations(options.then))
        yield own * [scenario] + [_with_history(backend, scenario, each) for each in histories]


def _numbers_of_runs(
    backend: BackendUnderTest, sweep: ScenarioSweep, is_at_change: bool
) -> tuple[int, int]:
    """Return how many runs a fault gets with the scenario's own ending, and with a history."""
    if sweep.scenario.is_one_call:
        return 0, continuation.FIRST_CALLS_MAX
    if sweep.keeps_ending:
        return 1, 0
    if sweep.is_targeted:  # Its ending is its point.
        return 1, int(is_at_change and not sweep.growth_cost)
    if is_at_change and not sweep.growth_cost:  # A compaction's ending is merely its workload.
        return 1, int(leaves_new_damage(backend, sweep.name))
    return 0, 1


def _with_history(backend: BackendUnderTest, scenario: Scenario, history: Operations) -> Scenario:
    """Put a history before the first call that worker 1 makes in a scenario's last part.

    If the history ends the worker's session, that comes last, as it would repair what is in memory.
    """
    if any(fault.kind is FaultKind.KEEP_FAILING for fault in scenario.faults):
        history = fitted_operations(backend, history)  # Its reads may fail too.

    calls = tuple(itertools.takewhile(lambda each: each.verb not in (*ENDS, "close"), history))
    before = tuple(
        itertools.takewhile(lambda each: each.worker > 1 or each.verb in ENDS, scenario.after)
    )
    after = before + calls + scenario.after[len(before) :] + history[len(calls) :]
    return fit_to_capabilities(backend, replace(scenario, after=after, drawn=history))
