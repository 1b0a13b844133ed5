"""The sweeps that interrupt compactions. They join the `plan` when `growth` has met one."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from dataclasses import replace

from lychgate_conformance.contract.scenario import (
    FILL,
    Contenders,
    Operation,
    Scenario,
    parse_operations,
)
from lychgate_conformance.execution.target import BackendUnderTest
from lychgate_conformance.search import budget
from lychgate_conformance.search.finding import Kind
from lychgate_conformance.search.growth import (
    ALONE,
    BATCHED,
    BESIDE,
    FURTHER,
    REOPENED,
    Growth,
    RareCall,
)
from lychgate_conformance.search.options import Options
from lychgate_conformance.search.plan import (
    LockSweep,
    ScenarioSweep,
    Sweep,
    applies_to,
    chosen_kinds,
    fit_to_capabilities,
)


def growth_sweeps(backend: BackendUnderTest, growth: Growth, options: Options) -> Iterator[Sweep]:
    """Yield the sweeps that inject faults into compactions and other rare calls of a store."""
    for rare, kind in itertools.product(growth.rare_calls, chosen_kinds(backend, options)):
        fitted = fit_to_capabilities(backend, rare.scenario)
        if not (rare.is_repeatable and applies_to(kind, fitted, is_asked_for=False)):
            continue
        if kind is Kind.POWER_CUT:
            yield from _growth_power_cuts(backend, rare, fitted, "sync" in growth.methods)
        else:
            yield ScenarioSweep(kind, rare.name, fitted, rare.call.cost)

        if kind is Kind.ERROR and backend.capabilities.is_queue:
            yield from _further_errors(backend, rare)
        if kind is LockSweep.kind and _is_shared_compaction(backend, rare):
            waiters = parse_operations("2/task:w 3/dead:w")
            yield LockSweep(rare.name, replace(fitted, after=()), Contenders(waiters))


def _further_errors(backend: BackendUnderTest, rare: RareCall) -> Iterator[Sweep]:
    """Yield the sweeps in which a queue's worker goes on alone after an error in a grown store.

    The error comes in the rare call, or in the `open` that reads the files which it has left.
    """
    scenario = rare.scenario
    going_on = backend.scenarios.going_on
    few_calls = rare.following(budget.CALLS_OF_GOING_ON)
    scenarios = {ALONE: replace(scenario, after=(few_calls, *going_on))}

    # What the error has left may spoil the next compaction. That one may also repair it, though.
    if rare.is_compaction and rare.calls_to_next is not None:
        more_calls = rare.following(rare.calls_to_next + budget.CALLS_OF_GOING_ON)
        scenarios[FURTHER] = replace(scenario, after=(more_calls, *going_on))

    if backend.capabilities.survives_restart:
        before = (*scenario.before, *scenario.during, Operation(1, "exit"))
        opening = parse_operations("open")
        scenarios[REOPENED] = replace(scenario, before=before, during=opening, after=going_on)

    for ending, each in scenarios.items():
        fitted = fit_to_capabilities(backend, each)
        yield ScenarioSweep(
            Kind.ERROR, rare.name + ending, fitted, rare.call.cost, is_targeted=True
        )


def _is_shared_compaction(backend: BackendUnderTest, rare: RareCall) -> bool:
    """Tell whether a rare call is a compaction of a task store that other workers can have open."""
    capabilities = backend.capabilities
    return rare.is_compaction and capabilities.profile == "tasks" and capabilities.multi_process


def _growth_power_cuts(
    backend: BackendUnderTest, rare: RareCall, scenario: Scenario, can_sync: bool
) -> Iterator[Sweep]:
    """Yield the sweeps that cut the power during a rare call, such as a compaction."""
    if backend.capabilities.fsync_policy == "never":
        return  # Each subset of hundreds of calls would be an allowed outcome.

    # Each crash state gets a restart of its own, so the store need not grow any further.
    short = without_further_growth(scenario)
    cost = rare.call.cost * budget.RECORDING_FACTOR
    yield ScenarioSweep(Kind.POWER_CUT, rare.name, short, cost)

    if backend.capabilities.fsync_policy == "batched" and can_sync:
        # The old file may now hold changes that wait for `sync`. The cost allows no further fault.
        syncs_hourly = replace(short, options={"fsync_frequency": 3600})
        name = rare.name + BATCHED
        yield ScenarioSweep(Kind.POWER_CUT, name, syncs_hourly, cost, adds_faults=False)

    if _is_shared_compaction(backend, rare) and rare.call.cost <= budget.CHEAP_COST:
        # Worker 1 may finish its compaction when it restarts, but another one may append before.
        is_of_dead_tasks = rare.call.operation.verb in ("dead", "drop")
        append = parse_operations("2/dead:w" if is_of_dead_tasks else "2/task:w 2/dead:w")
        beside = replace(scenario, after=append)
        yield ScenarioSweep(Kind.POWER_CUT, rare.name + BESIDE, beside, cost)


def without_further_growth(scenario: Scenario) -> Scenario:
    """Return the scenario of a compaction without the part that leads to the next one."""
    after = itertools.takewhile(lambda operation: operation.verb != FILL, scenario.after)
    return replace(scenario, after=tuple(after))
