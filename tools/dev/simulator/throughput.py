"""How many crash states a second and core are judged: with recovery remembered, and without.

Judged means: enumerated, built, recovered (or its recovery remembered by what it looked at) and
held against the oracle. Seconds are CPU seconds of this process, so that what else the machine does
counts as little as it can; `loops` is a plain Python loop in the same run, to compare machines by.
"""

from __future__ import annotations

import random
import time
import timeit
from dataclasses import dataclass

from lychgate_conformance.crash.enumerate import Enumerator
from lychgate_conformance.crash.models import PORTABLE
from lychgate_conformance.crash.state_sets import CrashStates
from lychgate_tools.simulator.explorer import verdict
from lychgate_tools.simulator.oracle import StoreOracle
from lychgate_tools.simulator.plan import RunPlan
from lychgate_tools.simulator.recovery import Recoverer, part_of
from lychgate_tools.simulator.run import SimulatedRun
from lychgate_tools.simulator.target import SimulatedEngine
from lychgate_tools.simulator.workload import parse_workload

WORKLOAD = "two;0;add:a,remove:p,task:t,list"
_COLD = 1500
_LOOPS = 1_000_000


@dataclass(frozen=True, slots=True)
class Rates:
    """Crash states a second and core."""

    images: int
    recoveries: int
    first_pass: float
    """Recovery is remembered from the first crash state on."""
    remembered: float
    """All recoveries are known."""
    cold: float
    """Every crash state is recovered, as a whole."""
    loops: float
    """Million iterations of an empty loop a second."""


def measure(workload: str = WORKLOAD) -> Rates:
    """Judge every crash state of a workload, three times."""
    target = SimulatedEngine()
    with target.constants():
        sets = _state_sets(target, workload)
        recovery = Recoverer(target, "boot-2")
        images, first = _judge_all(sets, recovery)
        _, second = _judge_all(sets, recovery)
        pool = [(state, oracle) for found, oracle in sets for state in found.states()]
        random.Random(1).shuffle(pool)
        began = time.process_time()
        for state, oracle in pool[:_COLD]:
            assert not verdict(oracle, recovery.once(state), True), "the engine is sound here"
        cold = time.process_time() - began
    loops = _LOOPS / 1e6 / timeit.timeit(timer=time.process_time, number=_LOOPS)
    cold_rate = min(_COLD, len(pool)) / cold
    return Rates(images, recovery.done, images / first, images / second, cold_rate, loops)


def _state_sets(target: SimulatedEngine, workload: str) -> list[tuple[CrashStates, StoreOracle]]:
    run = SimulatedRun(target, RunPlan(parse_workload(workload)))
    enumerator = Enumerator(PORTABLE, part_of=part_of)
    sets: list[tuple[CrashStates, StoreOracle]] = []
    while run.enabled():
        run.take(0)
        crashed = run.oracle.clone()
        crashed.crash()
        sets.append((enumerator.at(run.machine.disk), crashed))
    return sets


def _judge_all(
    sets: list[tuple[CrashStates, StoreOracle]], recovery: Recoverer
) -> tuple[int, float]:
    """How many crash states there were, and the seconds that they took."""
    began = time.process_time()
    count = 0
    for found, oracle in sets:
        for state in found.states():
            count += 1
            assert not verdict(oracle, recovery.outcome(state), True), "the engine is sound here"
    return count, time.process_time() - began
