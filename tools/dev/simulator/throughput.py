"""Measures how many crash states one core checks in a second, with and without the cache.

To check a crash state is to enumerate it, build it, recover it or find its recovery in the cache,
and compare the outcome with the oracle. The times are processor times, so that other load on the
machine matters little. An empty Python loop is timed too, so that machines can be compared.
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
    """Holds the measured rates, in crash states for each second of processor time."""

    images: int
    recoveries: int
    first_pass: float
    """This is the rate while the cache of recoveries fills."""
    remembered: float
    """This is the rate when every recovery is in the cache."""
    cold: float
    """This is the rate when every crash state is recovered as a whole."""
    loops: float
    """An empty loop makes this many million iterations in a second."""


def measure(workload: str = WORKLOAD) -> Rates:
    """Check the crash states of a workload with an empty cache, a full cache, and no cache."""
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
            assert not verdict(oracle, recovery.once(state), True), "the engine has a bug"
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
    """Check all crash states. Return their number and the processor time in seconds."""
    began = time.process_time()
    count = 0
    for found, oracle in sets:
        for state in found.states():
            count += 1
            assert not verdict(oracle, recovery.outcome(state), True), "the engine has a bug"
    return count, time.process_time() - began
