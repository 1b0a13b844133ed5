"""Crash states of a recording, in order; and as real directories, for a test's own assertions.

Rules of this file
  * States come in the order of the reports before them, so that the first bad one has the shortest
    history. What a bound leaves out is said in `Partial`.
  * Each state is written into a directory of its own, in memory where that is possible, and removed
    when the next one is asked for.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from lychgate_conformance.blackbox.checker import memory_directory
from lychgate_conformance.blackbox.crash_states import Bounds, Partial, host_crashes
from lychgate_conformance.blackbox.recording import Recording
from lychgate_conformance.crash.enumerate import Enumerator
from lychgate_conformance.crash.micro_ops import Ack
from lychgate_conformance.crash.models import PORTABLE, Model
from lychgate_conformance.crash.rewrite import calls
from lychgate_conformance.crash.state import CrashState, cached_state
from lychgate_conformance.crash.state_sets import SetLimits
from lychgate_conformance.program.record import run_function

STATES_MAX = 3000
_LIMITS = SetLimits(states_max=1000, torn_max=16, sample=100)


@dataclass(frozen=True, slots=True)
class RecordedRecovery:
    """A recovery that was recorded, and what it recovered from."""

    start: PowerCut
    recording: Recording


@dataclass(frozen=True, slots=True)
class PowerCut:
    """What a power cut may leave, and what the program had reported by then."""

    files: CrashState
    at: int
    """The log's length at the power cut, in the recording of the program or of the recovery."""
    reports: tuple[str, ...]
    during: RecordedRecovery | None = None
    """Where it was the second power cut: the recovery that it interrupted."""


def states(
    recording: Recording, partial: Partial, most: int = STATES_MAX, model: Model = PORTABLE
) -> Iterator[PowerCut]:
    """The distinct crash states of a recording, at most so many."""
    groups = list(_groups(recording))
    left = most
    for number, (said, points) in enumerate(groups):
        share = max(1, left // (len(groups) - number))
        seen: set[CrashState] = set()
        for files, point in _possible(recording, points, model, partial):
            if files in seen:
                continue
            if len(seen) == share:
                partial.add(f"{most:,} crash states")
                break
            seen.add(files)
            yield PowerCut(files, point, said)
        left -= len(seen)


def _possible(
    recording: Recording, points: list[int], model: Model, partial: Partial
) -> Iterator[tuple[CrashState, int]]:
    if model is PORTABLE:
        yield from (
            (it.crash_state, it.point)
            for it in host_crashes(recording, points, model, Bounds(), partial)
        )
        return
    for point in reversed(points):
        found = Enumerator(model, _LIMITS).at(recording.disk, point)
        if found.partial:
            partial.add(found.partial)
        yield from ((files, point) for files in found.states())


def without_power_cut(recording: Recording) -> PowerCut:
    """The files as the program left them."""
    *_, (said, points) = _groups(recording)
    return PowerCut(cached_state(recording.disk), points[-1], said)


def _groups(recording: Recording) -> Iterator[tuple[tuple[str, ...], list[int]]]:
    """The log lengths between two calls, by what had been reported."""
    reports: tuple[str, ...] = ()
    moments = [0]
    for begin, end in calls(recording.disk.log):
        op = recording.disk.log[begin]
        if isinstance(op, Ack):
            yield reports, moments
            reports = (*reports, _text(recording, op))
            moments = []
        moments.append(end)
    yield reports, moments


def reports_by(recording: Recording, at: int) -> tuple[str, ...]:
    """What the program had reported at a moment."""
    return tuple(_text(recording, op) for op in recording.disk.log[:at] if isinstance(op, Ack))


def _text(recording: Recording, op: Ack) -> str:
    if isinstance(op.what, tuple):
        return recording.spoken[op.what[1]].line.decode("utf-8", "replace")
    return str(op.what)


def crash_states(
    action: Callable[[], object],
    files: str | Path = ".",
    *,
    after_return: bool = False,
    most: int = STATES_MAX,
) -> Iterator[Path]:
    """Call `action`, and yield every state in which a power cut may leave the files of a directory.

    Each state is a directory, which lasts until the next one is asked for. With `after_return`,
    only states of a power cut after `action` had returned. Needs strace on Linux; raises
    `NotMeasured` where the calls cannot be recorded, and what `action` raises.
    """
    recording = run_function(action, Path(files)).recording
    base = memory_directory("lychgate-states-")
    try:
        for number, state in enumerate(states(recording, Partial(), most)):
            if after_return and not state.reports:
                continue
            place = base / str(number)
            state.files.write_to(place)
            yield place
            shutil.rmtree(place, ignore_errors=True)
    finally:
        shutil.rmtree(base, ignore_errors=True)
