"""Judges the crash states of one recording.

`crash.listing` gives the states, a `Checker` lets the store read each of them, and the history of
the script says what the store may show at that moment.

A *word* is one operation of a script, such as `task:a` (see `dialect`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path

from lychgate_conformance.blackbox.checker import Checker, Left, Reading
from lychgate_conformance.blackbox.script import Script, ScriptHistory
from lychgate_conformance.powercut.listing import Listing, Stage
from lychgate_conformance.powercut.micro_ops import Ack, Recorder, Sync
from lychgate_conformance.powercut.models import MODELS, PORTABLE, Model
from lychgate_conformance.powercut.recording import Recording, without_memory
from lychgate_conformance.powercut.replay import Cut, Replayer
from lychgate_conformance.powercut.state import CrashState, crash_state_of
from lychgate_conformance.powercut.strace import Event
from lychgate_conformance.powercut.timeline import Timeline

_BATCH = 48
"""This many crash states are built before the store reads them."""
_STATES_PER_MOMENT = 3


@dataclass(frozen=True, slots=True)
class Bounds:
    """Says how much of a recording is tried, and under which file-system model."""

    states_max: int = 2000
    """At most this many crash states of one recording are tried."""
    again_max: int = 400
    """At most this many crash states of a recovery, or of a run with a kill in it, are tried."""
    further_max: int = 1000
    """Between two acknowledgements, the suite also writes to the store in this many states."""
    failures_max: int = 2000
    """The search for causes ends after this many bad states."""
    seed: int = 0
    model: Model = PORTABLE


@dataclass(slots=True)
class Recorded:
    """Holds a recording, and what the store has promised in it."""

    recording: Recording
    history: ScriptHistory
    events_of: Mapping[int, list[Event]] = field(default_factory=dict)
    """Maps each worker to its trace."""


@dataclass(frozen=True, slots=True)
class CrashFailure:
    """Describes a crash state in which the store breaks a promise."""

    script: Script
    recording: Recording
    history: ScriptHistory
    state: CrashState
    cut: Cut
    acked: int
    outcome: Reading
    boot: int = 0
    """Counts the power cuts before this state: 0 after a kill, and 2 within a recovery."""
    start: CrashState | None = None
    """If the crash has hit a recovery, the first crash had left this state."""
    file_systems: tuple[str, ...] = ()
    """The cause of this failure was seen to do harm under these file-system models."""

    @property
    def host_crash(self) -> bool:
        return self.boot > 0

    @classmethod
    def unrecorded(
        cls, script: Script, history: ScriptHistory, left: Left, acked: int, outcome: Reading
    ) -> CrashFailure:
        """Return the failure of a store that a real kill or a failed call has left."""
        state = crash_state_of({}) if isinstance(left, Path) else left
        return cls(script, Recording(Recorder()), history, state, Cut(0), acked, outcome)


@dataclass(slots=True)
class CrashCounts:
    """Counts what was tried."""

    states: int = 0
    moments: int = 0
    moments_left_out: int = 0
    recoveries: int = 0
    successions: int = 0
    sampled: set[Stage] = field(default_factory=set)

    def __str__(self) -> str:
        text = f"{self.states:,} crash states at {self.moments} moments"
        if self.recoveries:
            text += f", {self.recoveries} recoveries with a second crash"
        if self.successions:
            text += f", {self.successions} kills after which another worker went on"
        return text

    @property
    def left_out(self) -> str:
        """Say how large the sample was. The text is empty if every state was tried."""
        if not self.sampled and not self.moments_left_out:
            return ""
        moments = f"{self.moments} of {self.moments + self.moments_left_out} moments"
        text = f"{self.states:,} crash states were tried, at {moments}"
        stages = [it.value for it in Stage if it in self.sampled]
        return f"{text}; sampling began with the {stages[0]}" if stages else text


class Examination:
    """Judges the crash states of one recording, once `since` words are acknowledged.

    `boot` is 0 for kills, 1 for power cuts, and 2 for power cuts within a recovery.
    """

    def __init__(
        self,
        script: Script,
        recorded: Recorded,
        checker: Checker,
        bounds: Bounds,
        boot: int,
        since: int,
        time_left: Callable[[], float],
    ) -> None:
        self.script, self.bounds, self.boot = script, bounds, boot
        self.recording, self.history = recorded.recording, recorded.history
        self.replay = Replayer(self.recording.disk)
        self.timeline = Timeline(self.replay, bounds.model if boot else MODELS["process-kill"])
        self.moments = [at for at in self.replay.moments if self.history.acked(at) >= since]
        self.start: CrashState | None = None
        self.good: dict[object, tuple[CrashState, int]] = {}
        """Keeps one good state of each kind, with its number of acknowledged words."""
        self._checker, self._time_left = checker, time_left

    def failures(self, timeline: Timeline, most: int, tally: CrashCounts) -> Iterator[CrashFailure]:
        """Yield the bad ones among at most `most` crash states, the simple states first.

        The store reads every state. Writing to it as well is slow, so it does that only in the
        first state of each kind, and in `further_max` states between two acknowledgements.
        """
        kinds_seen: set[object] = set()
        states_written: Counter[int] = Counter()
        for cut, state, reading in self._read(self._sample(timeline, most, tally)):
            acked = self.history.acked(cut.at)
            kind = acked, reading, state.paths, _tails(state)
            writes = kind not in kinds_seen and states_written[acked] < self.bounds.further_max
            kinds_seen.add(kind)
            if writes:
                states_written[acked] += 1
            failure = self._judge(cut, state, writes)
            if failure is None:
                self.good.setdefault(kind, (state, acked))
            else:
                yield failure

    def _sample(
        self, timeline: Timeline, most: int, tally: CrashCounts
    ) -> Iterator[tuple[Cut, CrashState]]:
        """Yield `most` different crash states, or all if there are fewer, and count them.

        The first round takes one moment for every three states, so that states with losses get
        their share. If those moments have too few states, further rounds take the other moments.
        """
        waiting = self.moments
        tally.moments_left_out += len(waiting)
        given: set[tuple[int, CrashState]] = set()
        while waiting and len(given) < most:
            room = most - len(given)
            moments = self._most_telling(waiting, max(1, room // _STATES_PER_MOMENT))
            waiting = sorted(set(waiting) - set(moments))
            tally.moments += len(moments)
            tally.moments_left_out -= len(moments)
            listing = Listing(timeline, room, moments, self.bounds.seed, is_possible=self._is_real)
            for cut, files in listing:
                state = without_memory(files, self.recording.rebuilt)
                identity = self.replay.reported(cut.at), state
                if identity not in given:
                    given.add(identity)
                    tally.states += 1
                    yield cut, state
            tally.sampled |= listing.coverage.sampled

    def _read(
        self, states: Iterator[tuple[Cut, CrashState]]
    ) -> Iterator[tuple[Cut, CrashState, Reading]]:
        """Let the store read each state. Without a server it gets many at once, which is faster."""
        while batch := list(islice(states, 1 if self._checker.server else _BATCH)):
            self._time_left()  # It raises Inconclusive when the case has no time left.
            outcomes = list(self._checker.outcomes(state for _, state in batch))
            for (cut, state), (_, reading) in zip(batch, outcomes, strict=True):
                yield cut, state, reading

    def _is_real(self, cut: Cut) -> bool:
        """Rule out a kill in the middle of a page that is overwritten.

        Linux looks for signals only between the pages of a write, and PostgreSQL relies on that
        for its control file. An append may still end anywhere, as it does on a full disk.
        """
        if self.boot or cut.tear is None:
            return True
        write = self.recording.disk.writes[cut.tear.call]
        end = write.offset + cut.tear.length
        return end >= write.before or end % self.recording.disk.unit == 0

    def failure_of(self, cut: Cut) -> CrashFailure | None:
        """Judge one crash state, and also write to the store in it."""
        self._time_left()
        return self._judge(cut, without_memory(self.replay.files(cut), self.recording.rebuilt))

    def is_bad(self, cut: Cut) -> bool:
        return self.failure_of(cut) is not None

    def _judge(self, cut: Cut, state: CrashState, writes: bool = True) -> CrashFailure | None:
        acked, reading = self.history.acked(cut.at), self._checker.outcome(state)
        if not reading.error and self.history.allows(reading.view, acked, self.boot > 0):
            problem = self._checker.further(state, reading.view) if writes else ""
            if not problem:
                return None
            reading = Reading(reading.view, problem)
        about = self.script, self.recording, self.history
        return CrashFailure(*about, state, cut, acked, reading, self.boot, self.start)

    def _most_telling(self, moments: Sequence[int], most: int) -> list[int]:
        """Return `most` of these moments, evenly spread.

        The moments after acknowledgements always stay, even if there are more of them. Those before
        syncs and acknowledgements come next, because a crash has most to lose there.
        """
        log = self.recording.disk.log
        ripe = [at for at in moments if at == len(log) or isinstance(log[at], Sync | Ack)]
        chosen = set(self.replay.reports).intersection(moments)
        for group in (ripe, moments):
            others = [at for at in group if at not in chosen]
            count = min(len(others), most - len(chosen))
            chosen.update(others[step * len(others) // count] for step in range(count))
        return sorted(chosen)


_TAILS = {b"": "empty", b"\n": "newline", b"\0": "NUL"}


def _tails(state: CrashState) -> tuple[str, ...]:
    """Say how the files end: they are empty, or end in a newline, a NUL or something else."""
    return tuple(
        _TAILS.get(content[-1:], "other") if isinstance(content, bytes) else ""
        for content in state.contents
    )
