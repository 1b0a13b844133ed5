"""Tries all schedules, crash points, crash states and injected errors of a workload, within bounds.

The explorer replays a prefix of choices, and then always takes choice 0. Every other choice that
the bounds allow becomes a new prefix. In each new state it kills all processes, and it also cuts
the power. It recovers every crash state, and asks the oracle whether the outcome is allowed. With
depth 2, it runs a short workload on some of those crash states, and crashes that at every step too.

Three things keep this fast:
  * It skips a state that it has reached before with at least as many preemptions and kills left.
    Two states are equal if the histories of all files, all workers and the oracle are equal.
  * It enumerates the crash states once for each history of the files, and recovers each content
    once. It still judges every distinct outcome in every state.
  * It does not judge a run before its injected error, because the run without one was judged.

Whatever a bound cuts off is counted in `Totals.partial`, so that a report can say what was skipped.
"""

from __future__ import annotations

import time
from collections import Counter, deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field

from lychgate_conformance.crash.enumerate import Enumerator
from lychgate_conformance.crash.models import PORTABLE, Model
from lychgate_conformance.crash.state import CrashState, cached_state
from lychgate_conformance.crash.state_sets import Family, SetLimits
from lychgate_tools.simulator.calls import Violated
from lychgate_tools.simulator.dead_history import state_contradiction
from lychgate_tools.simulator.faults import SimulatedFault
from lychgate_tools.simulator.oracle import StoreOracle
from lychgate_tools.simulator.plan import RunPhase, RunPlan, Setting
from lychgate_tools.simulator.recovery import Recoverer, RecoveryOutcome, part_of
from lychgate_tools.simulator.run import Reboot, SimulatedRun
from lychgate_tools.simulator.target import SimulatedEngine
from lychgate_tools.simulator.workload import ThreadSteps, Workload

ANY = "any"

_Seen = dict[tuple[object, ...], tuple[int, int]]  # A state has its preemptions and kills left.
_SETS_MAX = 50_000
"""The cache of crash states is cleared at this size, which saves memory but repeats some work."""


@dataclass(frozen=True, slots=True)
class ExplorerBounds:
    """Holds the limits of an exploration."""

    preemptions: int = 2
    kills: int = 0
    depth: int = 1
    """This is the number of power cuts in a row. With 2, the recovery is crashed as well."""
    second_states: int = 2
    """This is the number of crash states at each crash point from which depth 2 continues."""
    seconds: float = 1e9
    limits: SetLimits = SetLimits()
    revival: ThreadSteps = ()
    """A new process takes these steps after a kill."""
    stop_at: str = ""
    """The exploration stops at the first finding of this kind. `ANY` matches every kind."""
    focus: frozenset[str] = frozenset()
    """If this is not empty, a thread is preempted or killed only before these steps."""
    second: str = "list,pending,add:z,list"
    """The first process takes these steps after a power cut, when `depth` is 2."""


@dataclass(slots=True)
class Totals:
    """Holds the counts and the findings of an exploration."""

    workloads: int = 0
    runs: int = 0
    steps: int = 0
    states: int = 0
    choices: int = 0
    images: int = 0
    """This counts the crash states, summed over the distinct sets of crash states."""
    distinct: int = 0
    """This counts the crash states with a new content. It is 0 if they are not counted."""
    recoveries: int = 0
    partial: Counter[str] = field(default_factory=Counter)
    findings: list[EngineFinding] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class EngineFinding:
    """Holds a violated guarantee and the plan that shows it."""

    text: str
    plan: RunPlan

    @property
    def kind(self) -> str:
        return self.text.partition(":")[0]


class Enough(Exception):
    """The exploration has found the kind of finding at which it should stop."""


class EngineExplorer:
    """Explores workloads of the engine or of one mutant, under one file-system model.

    It adds a hash of each crash state to `distinct`, which several explorers may share.
    """

    def __init__(
        self,
        target: SimulatedEngine,
        model: Model = PORTABLE,
        bounds: ExplorerBounds = ExplorerBounds(),
        distinct: set[int] | None = None,
    ) -> None:
        self.target = target
        self.model = model
        self.bounds = bounds
        self.totals = Totals()
        self.enumerator = Enumerator(model, bounds.limits, part_of)
        depths = range(1, bounds.depth + 1)
        self.after_crash = {
            n: Recoverer(target, f"boot-{n + 1}", prefers_hidden=n < bounds.depth) for n in depths
        }
        self.after_kill = {n: Recoverer(target, f"boot-{n}") for n in depths}
        self._sets: dict[tuple[object, ...], dict[RecoveryOutcome, CrashState]] = {}
        self._distinct = distinct
        self._is_found = False
        self._deadline = time.monotonic() + bounds.seconds

    # --- workloads --------------------------------------------------------------------------------

    def explore(self, workload: Workload, faults: Iterable[SimulatedFault] = ()) -> None:
        """Explore a workload without errors, then with each. Keep one finding of each kind."""
        self.totals.workloads += 1
        plans = [self._plan(workload, fault) for fault in (None, *faults)]
        with self.target.constants(), suppress(Enough):
            for plan in plans:
                self._phase(plan, None)
        self.totals.recoveries = sum(
            r.done for r in (*self.after_crash.values(), *self.after_kill.values())
        )

    def _plan(self, workload: Workload, fault: SimulatedFault | None) -> RunPlan:
        bounds, limits = self.bounds, self.bounds.limits
        setting = Setting(
            bounds.kills,
            ",".join(map(str, bounds.revival)),
            bounds.second,
            self.target.lock_attempts,
            self.target.rotate_bytes,
            limits.states_max,
            limits.torn_max,
            limits.sample,
            limits.seed,
        )
        return RunPlan(workload, self.target.name, self.model.name, fault, (), setting)

    @property
    def is_over(self) -> bool:
        """Return True if the time is over, or if a finding of the kind `stop_at` was made."""
        return self.out_of_time or self._is_found

    @property
    def out_of_time(self) -> bool:
        return time.monotonic() > self._deadline

    def _phase(self, plan: RunPlan, reboot: Reboot | None) -> None:
        """Try all schedules of the plan's workload, or of the steps that follow a reboot."""
        seen: _Seen = {}
        todo: deque[bytes] = deque((b"",))  # In this order, runs with few preemptions come first.
        while todo:
            if self.out_of_time:
                self.totals.partial["out of time"] += 1
                return
            prefix = todo.popleft()
            self.totals.runs += 1
            run, choices = SimulatedRun(self.target, plan, reboot), list[int]()
            try:
                for spent in self._follow(run, prefix, choices, seen):
                    # Until its error is injected, this run repeats the run without an error.
                    if not run.workers[0].fs.awaits_fault:
                        self._judge(plan, run, tuple(choices))
                    todo.extend(bytes([*choices, it]) for it in self._alternatives(run, spent))
                run.check_end()
            except Violated as found:
                self._report(plan, RunPhase(tuple(choices)), str(found))
            finally:
                run.abandon()

    def _follow(
        self, run: SimulatedRun, prefix: bytes, choices: list[int], seen: _Seen
    ) -> Iterator[int]:
        """Take the prefix and then choice 0. In each new state, yield the preemptions so far."""
        spent = 0
        while True:
            able = run.enabled()
            if len(choices) >= len(prefix):
                key = run.key()
                budget = (self.bounds.preemptions - spent, run.kills_left)
                known = seen.get(key)
                if known is not None and known[0] >= budget[0] and known[1] >= budget[1]:
                    return
                seen[key] = budget
                self.totals.states += 1
                yield spent
            if not able:
                return
            choice = prefix[len(choices)] if len(choices) < len(prefix) else 0
            if 0 < choice < len(able) and able[0] is run.current:
                spent += 1
            choices.append(choice)
            self.totals.steps += 1
            run.take(choice)

    def _alternatives(self, run: SimulatedRun, spent: int) -> Iterator[int]:
        able = run.enabled()
        if not able:
            return
        free, step = able[0] is not run.current, able[0].step
        focus = self.bounds.focus
        if focus and not free and (step is None or step.action not in focus):
            return
        if free or spent < self.bounds.preemptions:
            yield from range(1, len(able))
        elif len(able) > 1:
            self.totals.partial[f"{self.bounds.preemptions} preemptions"] += 1
        yield from range(len(able), len(able) + len(run.kinds_of_kill(able[0])))

    # --- crashes ----------------------------------------------------------------------------------

    def _judge(self, plan: RunPlan, run: SimulatedRun, choices: tuple[int, ...]) -> None:
        oracle, depth = run.oracle.clone(), run.depth
        oracle.crash()
        dead = self.after_kill[depth].outcome(cached_state(run.machine.disk))
        if text := verdict(oracle, dead, run.cache_was_lost):
            self._report(plan, RunPhase(choices, None, "kill"), text)
        outcomes = self._outcomes(run)
        for outcome, example in outcomes.items():
            if text := verdict(oracle, outcome, True):
                self._report(plan, RunPhase(choices, example.digest()[:16]), text)
        if depth < self.bounds.depth:
            examples = sorted(outcomes.values(), key=lambda state: not state.hidden)
            chosen = examples[: self.bounds.second_states]
            if len(chosen) < len(outcomes):
                self.totals.partial[f"depth 2 from {len(chosen)} outcomes per state"] += 1
            for example in chosen:
                key = depth + 1, example, frozenset(example.hidden.items()), oracle.signature()
                if key not in self._sets:
                    self._sets[key] = {}
                    phase = RunPhase(choices, example.digest()[:16])
                    self._phase(plan.then(phase), (example, oracle))

    def _outcomes(self, run: SimulatedRun) -> dict[RecoveryOutcome, CrashState]:
        """Return the distinct outcomes of a power cut now, each with one of its crash states."""
        key = (run.depth, run.start, frozenset(run.start.hidden.items())), run.disk_key()
        known = self._sets.get(key)
        if known is not None:
            return known
        images = self.enumerator.at(run.machine.disk)
        if images.partial:
            self.totals.partial[images.partial] += 1
        self.totals.choices += images.choices
        found: dict[RecoveryOutcome, CrashState] = {}
        for family in images.families:
            self.totals.images += family.size
            self._count_distinct(family)
            for outcome, state in self.after_crash[run.depth].outcomes(family):
                if outcome not in found:
                    found[outcome] = state()
        if len(self._sets) > _SETS_MAX:
            self._sets.clear()
        self._sets[key] = found
        return found

    def _count_distinct(self, family: Family) -> None:
        known = self._distinct
        if known is not None:
            before = len(known)
            known.update([hash((family.paths, contents)) for contents in family.combinations()])
            self.totals.distinct += len(known) - before

    def _report(self, plan: RunPlan, phase: RunPhase, text: str) -> None:
        finding = EngineFinding(text, plan.then(phase))
        if all(known.kind != finding.kind for known in self.totals.findings):
            self.totals.findings.append(finding)
        if self.bounds.stop_at in (ANY, finding.kind):
            self._is_found = True
            raise Enough


def verdict(oracle: StoreOracle, outcome: RecoveryOutcome, host_crashed: bool) -> str:
    """Return what is wrong with the outcome of a recovery, or ""."""
    if outcome.error:
        return outcome.error
    return (
        state_contradiction(oracle, outcome.dead, binding=not host_crashed)
        or oracle.check_tasks(outcome.tasks, host_crashed)
        or oracle.check_custody(outcome.dead, outcome.tasks, host_crashed)
    )
