"""One script on one target: recorded, every crash state of it judged by the oracle.

Rules of this file
  * Crash states are judged group by group (by the number of acknowledged words), so that the first
    failure is one of the shortest history. The budget of a recording is shared out among groups;
    what one does not use the next may.
  * The first crash state of every outcome in a group, and of every way in which its files end, is
    also used after its recovery.
  * With `recoveries`, some crash states are recovered under strace as well and crash again within
    their recovery (depth 2). What the first recovery has shown as absent may not come back (D29).
"""

from __future__ import annotations

import os
import random
import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

from lychgate_conformance.blackbox.checker import Checker, Left, Reading
from lychgate_conformance.blackbox.crash_states import (
    Bounds,
    Partial,
    StateAt,
    groups,
    host_crashes,
    kills,
    spread,
)
from lychgate_conformance.blackbox.delivery_checker import checker_for
from lychgate_conformance.blackbox.dialect import CHANGES, offered
from lychgate_conformance.blackbox.reboot import reboot_words
from lychgate_conformance.blackbox.recording import Recording, record
from lychgate_conformance.blackbox.script import (
    Answered,
    Script,
    ScriptHistory,
    checked,
    place_acks,
)
from lychgate_conformance.blackbox.strace import Event
from lychgate_conformance.blackbox.strace_adapter import Traced
from lychgate_conformance.crash.micro_ops import Recorder
from lychgate_conformance.crash.models import PORTABLE
from lychgate_conformance.crash.state import CrashState, crash_state_of
from lychgate_conformance.harness.target import Target
from lychgate_conformance.protocol.host import HostPool, KillableHost

_CALL_LIMIT_S = 60.0
_LOOK_AHEAD = 8
"""So many times more crash states than can be judged are built, to choose from."""


@dataclass(slots=True)
class Recorded:
    """A recording and what it obliges to."""

    recording: Recording
    history: ScriptHistory
    events: list[Event] = field(default_factory=list)
    starts: list[tuple[StateAt, int]] = field(default_factory=list)
    """One good crash state of each kind that was judged, with its acknowledged words."""


@dataclass(frozen=True, slots=True)
class CrashFailure:
    """A crash state on which the store is not as it may be."""

    script: Script
    recording: Recording
    history: ScriptHistory
    met: StateAt
    acked: int
    outcome: Reading
    host_crash: bool
    depth: int = 1
    start: CrashState | None = None

    @property
    def boot(self) -> int:
        """How many host crashes came before its state was read."""
        return self.depth if self.host_crash else 0

    @property
    def is_repeatable(self) -> bool:
        """Whether its script alone leads to it: in an empty directory, and without a kill."""
        return self.depth == 1 and all(it.reply is not None for it in self.history.answered)

    @classmethod
    def unrecorded(
        cls, script: Script, history: ScriptHistory, left: Left, acked: int, outcome: Reading
    ) -> CrashFailure:
        """Of a store that a real kill or a failed call has left."""
        met = StateAt(crash_state_of({}) if isinstance(left, Path) else left, 0)
        return cls(script, Recording(Recorder()), history, met, acked, outcome, False)


@dataclass(slots=True)
class CrashCounts:
    """What was looked at."""

    points: int = 0
    met: int = 0
    """Pairs of a crash state and a number of acknowledged words."""
    distinct: int = 0
    further: int = 0
    recoveries: int = 0
    successions: int = 0
    partial: Partial = field(default_factory=Partial)

    def __str__(self) -> str:
        text = (
            f"{self.distinct:,} crash states ({self.met:,} with acknowledgements) "
            f"of {self.points} crash points"
        )
        if self.recoveries:
            text += f", {self.recoveries} recoveries crashed again"
        if self.successions:
            text += f", {self.successions} kills after which another went on"
        return text


class Explorer:
    """Explores scripts on one target."""

    def __init__(
        self,
        target: Target,
        base: Path,
        bounds: Bounds,
        wait: Callable[[], float] | None = None,
        pool: HostPool | None = None,
    ) -> None:
        self.pool = pool
        self.target = target
        self.base = base
        self.bounds = bounds
        self.tally = CrashCounts()
        self._checkers: dict[tuple[str, int], Checker] = {}
        self._made = 0
        self.left = wait or (lambda: _CALL_LIMIT_S)

    def checker(self, script: Script, boot: int) -> Checker:
        """The long-lived adapter for the options of a script, in this boot."""
        key = repr(script.opening(0, self.base)), boot
        if key not in self._checkers:
            self._checkers[key] = checker_for(self.target, script, boot)
            self._checkers[key].pool = self.pool
        return self._checkers[key]

    def end(self) -> None:
        for checker in self._checkers.values():
            checker.end()
        self._checkers.clear()

    # --- recording ----------------------------------------------------------------------------

    def run(self, script: Script) -> Recorded:
        """Record a script in a new directory."""
        words = offered(script.words, self.target.methods)
        return self._record(replace(script, words=words), self.world())

    def world(self, start: CrashState | None = None) -> Path:
        """A new directory: empty, or with these files."""
        self._made += 1
        world = self.base / f"world-{self._made}"
        (start or crash_state_of({})).write_to(world)
        return world

    def play(
        self, script: Script, host_of: Callable[[int], KillableHost], world: Path, first: int = 0
    ) -> list[Answered]:
        """Each worker does its words, which are numbered from `first`. Failed when one raises."""
        answered: list[Answered] = []
        for place, word in enumerate(script.words, first):
            host = host_of(word.worker)
            if word.kind == "exit":
                host.exit(self.left())
                answered.append(Answered(word, None, {"ok": None}))
                continue
            call, request = script.request(word, place, world, answered)
            answered.append(checked(word, call, host.ask(request, self.left())))
        return answered

    def _record(self, script: Script, world: Path) -> Recorded:
        adapters: dict[int, Traced] = {}

        def host_of(worker: int) -> KillableHost:
            if worker not in adapters:
                adapters[worker] = Traced(self.target, world.with_suffix(f".trace-{worker}"))
            return adapters[worker].host

        try:
            answered = self.play(script, host_of, world)
            events = [it for one in adapters.values() for it in one.finish(self.left())]
        finally:
            for one in adapters.values():
                one.host.end()
        stdouts = {worker: one.stdout for worker, one in adapters.items()}
        recording = self.apply(events, world, crash_state_of({}), list(stdouts.values()))
        lines = [(it.adapter, it.at) for it in recording.spoken]
        placed = place_acks(lines, answered, list(stdouts))
        history = script.history(placed, self.target.claims)
        return Recorded(recording, history, events)

    def apply(
        self, events: list[Event], world: Path, start: CrashState, stdouts: list[str]
    ) -> Recording:
        """The recording of a world, which is then removed. NotMeasured when there is none."""
        try:
            rebuilt = self.target.claims.rebuilt
            return record(events, world, start, stdouts, os.getcwd(), rebuilt=rebuilt)
        finally:
            shutil.rmtree(world, ignore_errors=True)

    # --- judging ------------------------------------------------------------------------------

    def host_crashes(self, script: Script, recoveries: int = 0) -> CrashFailure | None:
        """The first failure of any host crash; None when there is none."""
        recorded = self.run(script)
        failure = self.judge(script, recorded, boot=1)
        if failure is None and recoveries:
            failure = self._again(script, recorded, spread(recorded.starts, recoveries, _paths))
        return failure

    def process_kills(self, script: Script) -> CrashFailure | None:
        """The first failure of any kill, by the crash states of one recording."""
        return self.judge(script, self.run(script), boot=0)

    def judge(
        self, script: Script, recorded: Recorded, boot: int, since: int = 0
    ) -> CrashFailure | None:
        """The first of its `failures`."""
        return next(self.failures(script, recorded, boot, since), None)

    def failures(
        self, script: Script, recorded: Recorded, boot: int, since: int = 0
    ) -> Iterator[CrashFailure]:
        """Those after at least `since` acknowledged words: the earliest and smallest first.

        `boot` counts the host crashes: 0 for a process kill, 2 for a crash within a recovery.
        """
        host_crash, depth = boot > 0, max(boot, 1)
        recording, history = recorded.recording, recorded.history
        checker = self.checker(script, boot)
        parts = {k: found for k, found in groups(recording, history).items() if k >= since}
        budget = self.bounds.states_max if depth == 1 else self.bounds.again_max
        for number, (acked, points) in enumerate(parts.items()):
            self.left()  # Inconclusive when the case has no time any more
            self.tally.points += len(points)
            share = budget // (len(parts) - number)
            if host_crash:
                met = host_crashes(recording, points, PORTABLE, self.bounds, self.tally.partial)
            else:
                met = kills(recording, points, self.bounds, self.tally.partial)
            chosen = self._distinct(met, share)
            budget -= len(chosen)
            for bad, seen in self._judge_group(checker, chosen, recorded, acked, host_crash):
                yield CrashFailure(script, recording, history, bad, acked, seen, host_crash, depth)

    def _distinct(self, met: Iterator[StateAt], share: int) -> list[StateAt]:
        """So many distinct crash states: all, or half of them the first ones and half a sample."""
        found: dict[CrashState, StateAt] = {}
        for one in met:
            found.setdefault(one.crash_state, one)
            if len(found) >= _LOOK_AHEAD * share:
                break
        crash_states = list(found.values())
        if len(crash_states) <= share:
            return crash_states
        self.tally.partial.add("more crash states than there is time for, sampled")
        first = crash_states[: share // 2]
        rest = range(share // 2, len(crash_states))
        chosen = sorted(random.Random(self.bounds.seed).sample(rest, share - len(first)))
        return [*first, *(crash_states[place] for place in chosen)]

    def _judge_group(
        self,
        checker: Checker,
        chosen: list[StateAt],
        recorded: Recorded,
        acked: int,
        host_crash: bool,
    ) -> Iterator[tuple[StateAt, Reading]]:
        firsts: dict[tuple[object, ...], tuple[StateAt, Reading]] = {}
        before = checker.done
        by_state = iter(chosen)
        bad = []
        for _, outcome in checker.outcomes(met.crash_state for met in chosen):
            met = next(by_state)
            self.tally.met += 1
            if outcome.error or not recorded.history.allows(outcome.view, acked, host_crash):
                bad.append((met, outcome))
                continue
            firsts.setdefault(
                (outcome, met.crash_state.paths, _tails(met.crash_state)), (met, outcome)
            )
        self.tally.distinct += checker.done - before
        yield from sorted(bad, key=lambda it: _size(it[0].crash_state))
        for met, outcome in list(firsts.values())[: self.bounds.further_max]:
            self.tally.further += 1
            if problem := checker.further(met.crash_state, outcome.view):
                yield met, Reading(outcome.view, problem)
        recorded.starts += [(met, acked) for met, _ in firsts.values()]

    # --- depth 2 ------------------------------------------------------------------------------

    def _again(
        self, script: Script, first: Recorded, starts: list[tuple[StateAt, int]]
    ) -> CrashFailure | None:
        """Crash within the recovery of some crash states, and within the first calls after it."""
        recovery = script.recovery()
        words = offered(recovery.words, self.target.methods)
        seen_at = next(place for place, it in enumerate(words) if it.kind in CHANGES)
        worlds = [self.world(met.crash_state) for met, _ in starts]
        output = self.base / f"recoveries-{self._made}.trace"
        adapter = Traced(self.target, output, reboot_words(1))
        doable = replace(recovery, words=words)
        try:
            all_answered = [self.play(doable, lambda _: adapter.host, it, 900) for it in worlds]
            events = adapter.finish(self.left())
        finally:
            adapter.host.end()
        said = -1
        for world, answered, (met, acked) in zip(worlds, all_answered, starts, strict=True):
            recording = self.apply(events, world, met.crash_state, [adapter.stdout])
            lines = [(it.adapter, it.at) for it in recording.spoken]
            before = len(lines) - sum(map(len, all_answered)) if said < 0 else said
            said = before + len(answered)
            placed = place_acks(lines[before:said], answered, [1])
            history = first.history.second(placed, acked, seen_at)
            self.tally.recoveries += 1
            failure = self.judge(recovery, Recorded(recording, history), boot=2)
            if failure is not None:
                return replace(failure, start=met.crash_state)
        return None


def _tails(crash_state: CrashState) -> tuple[object, ...]:
    """How the files end: empty, in a newline, in a NUL, or in something else."""
    return tuple(
        _TAILS.get(content[-1:], "other") if isinstance(content, bytes) else ""
        for content in crash_state.contents
    )


_TAILS = {b"": "empty", b"\n": "newline", b"\0": "NUL"}


def _size(crash_state: CrashState) -> tuple[int, int]:
    """Smaller crash states are easier to read."""
    files = crash_state.files()
    return len(files), sum(map(len, files.values()))


def _paths(start: tuple[StateAt, int]) -> tuple[str, ...]:
    return start[0].crash_state.paths
