"""Judges the crash states of one recording.

`crash.listing` gives the states, a `Checker` lets the store read each of them, and the history of
the script says what the store may show at that moment.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path

from lychgate_conformance.blackbox.checker import Checker, Left, Reading
from lychgate_conformance.blackbox.recording import Recording, without_memory
from lychgate_conformance.blackbox.script import Script, ScriptHistory
from lychgate_conformance.blackbox.strace import Event
from lychgate_conformance.crash.listing import Listing, Stage
from lychgate_conformance.crash.micro_ops import Ack, Recorder, Sync
from lychgate_conformance.crash.models import MODELS, PORTABLE, Model
from lychgate_conformance.crash.replay import Cut, Replayer
from lychgate_conformance.crash.state import CrashState, crash_state_of
from lychgate_conformance.crash.timeline import Timeline

_BATCH = 48
"""The number of crash states that are built before the store reads them."""


@dataclass(frozen=True, slots=True)
class Bounds:
    """How much of a recording is tried, and under which file-system model."""

    states_max: int = 2000
    """The number of crash states of one recording."""
    again_max: int = 400
    """The same for the recording of a recovery, or of a run with a kill in it."""
    further_max: int = 1000
    """The number of states between two acknowledgements in which the store is also written to."""
    failures_max: int = 2000
    """The number of bad states after which the search for causes looks no further."""
    seed: int = 0
    model: Model = PORTABLE


@dataclass(slots=True)
class Recorded:
    """A recording, and what the store has promised in it."""

    recording: Recording
    history: ScriptHistory
    events_of: Mapping[int, list[Event]] = field(default_factory=dict)
    """The trace of each worker."""


@dataclass(frozen=True, slots=True)
class CrashFailure:
    """A crash state in which the store breaks a promise."""

    script: Script
    recording: Recording
    history: ScriptHistory
    state: CrashState
    cut: Cut
    acked: int
    outcome: Reading
    boot: int = 0
    """The number of power cuts before the state was read: 0 after a kill, 2 after a recovery."""
    start: CrashState | None = None
    """For a crash within a recovery: the state that the first crash has left."""
    file_systems: tuple[str, ...] = ()
    """The models under which its cause was seen to do harm."""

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
    """What was tried."""

    states: int = 0
    moments: int = 0
    moments_left_out: int = 0
    recoveries: int = 0
    successions: int = 0
    sampled: set[Stage] = field(default_factory=set)

    def __str__(self) -> str:
        text = f"{self.states:,} crash states at {self.moments} moments"
        if self.recoveries:
            text += f", {self.recoveries} recoveries crashed again"
        if self.successions:
            text += f", {self.successions} kills after which another went on"
        return text

    @property
    def left_out(self) -> str:
        """Say how large the sample was. The text is empty if every state was tried."""
        if not self.sampled and not self.moments_left_out:
            return ""
        moments = f"{self.moments} of {self.moments + self.moments_left_out} moments"
        text = f"{self.states:,} crash states were tried, at {moments}"
        stages = [it.value for it in Stage if it in self.sampled]
        return f"{text}; a sample was taken from the {stages[0]} on" if stages else text


class Examination:
    """The crash states of one recording, from the moment at which `since` words are acknowledged.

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
        """One good state of each kind that was seen, with its number of acknowledged words."""
        self._checker, self._time_left = checker, time_left

    def failures(self, timeline: Timeline, most: int, tally: CrashCounts) -> Iterator[CrashFailure]:
        """Yield the bad ones among at most `most` crash states, the simple states first."""
        moments = self._thinned(most // 3)
        tally.moments += len(moments)
        tally.moments_left_out += len(self.moments) - len(moments)
        listing = Listing(timeline, most, moments, self.bounds.seed)
        rebuilt = self.recording.rebuilt
        states = ((cut, without_memory(it, rebuilt)) for cut, it in listing if self._is_real(cut))
        kinds: set[object] = set()
        written: Counter[int] = Counter()
        while batch := list(islice(states, 1 if self._checker.server else _BATCH)):
            self._time_left()  # It raises Inconclusive when the case has no time left.
            tally.states += len(batch)
            readings = list(self._checker.outcomes(state for _, state in batch))
            for (cut, _), (state, reading) in zip(batch, readings, strict=True):
                acked = self.history.acked(cut.at)
                kind = acked, reading, state.paths, _tails(state)
                writes = kind not in kinds and written[acked] < self.bounds.further_max
                kinds.add(kind)
                written[acked] += writes
                if (failure := self._judge(cut, state, writes)) is not None:
                    yield failure
                else:
                    self.good.setdefault(kind, (state, acked))
        tally.sampled |= listing.coverage.sampled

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

    def _thinned(self, most: int) -> Sequence[int]:
        """Return about `most` moments, so that states with losses get their share of a budget.

        The moments after acknowledgements always stay. Those before syncs and acknowledgements come
        next, because a crash has most to lose there.
        """
        if len(self.moments) <= most:
            return self.moments
        log = self.recording.disk.log
        ripe = [at for at in self.moments if at == len(log) or isinstance(log[at], Sync | Ack)]
        chosen = set(self.replay.reports).intersection(self.moments)
        for candidates in (ripe, self.moments):
            count = min(len(candidates), most - len(chosen))
            chosen.update(candidates[it * len(candidates) // count] for it in range(count))
        return sorted(chosen)


_TAILS = {b"": "empty", b"\n": "newline", b"\0": "NUL"}


def _tails(state: CrashState) -> tuple[str, ...]:
    """Say how the files end: they are empty, or end in a newline, a NUL or something else."""
    return tuple(
        _TAILS.get(content[-1:], "other") if isinstance(content, bytes) else ""
        for content in state.contents
    )
