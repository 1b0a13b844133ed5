"""Findings, each of which records one bug. Text is made from them, and is never parsed again.

One bug usually fails many runs. The suite sees only system calls, so it groups failures by what
has triggered them, and where. That is a guess. A group therefore keeps the signature of each of its
failures.
"""

from __future__ import annotations

import enum
import itertools
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple

from lychgate_conformance.contract.linearizability import Effect
from lychgate_conformance.contract.scenario import ConcurrentScenario, Scenario
from lychgate_conformance.powercut.state import CrashState


class Kind(enum.StrEnum):
    """A kind of test, which checks one guarantee of a backend."""

    CALLS = "calls"
    """Calls give the right results without any fault."""
    KILL = "kill"
    """The store survives the kill of a process."""
    ERROR = "error"
    """The store survives a system call that fails or is short."""
    PAUSE = "pause"
    """Other processes may use the store while one is paused within a call."""
    POWER_CUT = "power-cut"
    """The store survives a power cut."""
    THREADS = "threads"
    """Several threads may share an open store."""
    FORK = "fork"
    """An open store works after a fork."""
    SPACE = "space"
    """The store reclaims the space of removed records."""
    FILES = "files"
    """The store's files have the promised names and modes, and other files stay untouched."""
    DAMAGE = "damage"
    """A delivery queue reports damaged or missing files, unless it still delivers its items."""


class Signature(NamedTuple):
    """The identity of a failure, which is the same in every run."""

    kind: Kind
    operation: str
    effect: Effect
    cause: str = ""
    """The title of its `Cause`, which is empty if the failure needs no interruption."""

    def __str__(self) -> str:
        cause = f" ({self.cause})" if self.cause else ""
        return f"{self.kind} {self.operation} {self.effect}{cause}"


class Trigger(enum.Enum):
    """The least that must happen for a bug to show. Its value is its name in a title."""

    NOTHING = ""
    KILL_BETWEEN_CALLS = "between two calls"
    UNFINISHED_WRITE = "torn write to {file}"
    UNFINISHED_CALL = "interrupted call"  # An operation stops between two of its system calls.
    FAILED_SYNC = "failed fsync of {file}"
    RACE = "race"
    LOST_WRITE = "unsynced write to {file}"
    LOST_NAME = "unsynced name of {file}"
    LOST_UNLINK = "unsynced removal of {file}"
    LOST_RENAME = "unsynced rename to {file}"
    LOST_DIRECTORY = "unsynced parent directory"
    UNKNOWN = "cause unknown"  # The time limit has ended the search for it.


@dataclass(frozen=True)
class Cause:
    """What triggers a bug, and in which file."""

    trigger: Trigger
    text: str = ""
    """A sentence that says what has happened in the example."""
    file: str = ""
    """The role of the file, which is the same in every run. `execution.roles` explains it."""
    system_call: str = ""
    """The name of the system call at which the worker was held, if that matters."""

    @property
    def title(self) -> str:
        return self.trigger.value.format(file=self.file)


@dataclass(frozen=True)
class SuggestedFix:
    """The fsyncs that remove one cause, and the crash states that were tried with them."""

    steps: tuple[str, ...]
    crash_states: int
    """The states are those of the scenario in which the bug was found, before it was shrunk."""
    still_bad: int
    """The number of those states that fail for another cause."""


class Event(NamedTuple):
    """One row of a counterexample."""

    worker: int | None
    """The worker that acts, or None for what happens to all, such as a power cut."""
    action: str
    outcome: str = ""
    remark: str = ""
    """What was expected instead, if the outcome is wrong."""
    is_fault: bool = False
    is_relevant: bool = False
    """Whether the call concerns the task that has gone wrong."""


_GAP = Event(None, "calls omitted")
_RELEVANT_MAX = 100
"""A scenario may add one id a thousand times, and then only its last calls are kept."""


def abridged(events: Sequence[Event], limit: int) -> tuple[Event, ...]:
    """Shorten a history towards `limit` events, by omitting calls that do not concern the task.

    The faults and the wrong outcome always stay. Any room that is left goes to both ends.
    """
    relevant = [index for index, event in enumerate(events) if event.is_relevant]
    kept = set(relevant[-_RELEVANT_MAX:])
    kept.update(index for index, event in enumerate(events) if event.is_fault or event.remark)

    others = [index for index in range(len(events)) if index not in kept]
    room = max(0, limit - len(kept))
    head = room // 4  # The failure is at the end, so that gets most of the room.
    surplus = max(0, len(others) - room)
    omitted = set(others[head : head + surplus])

    shown: list[Event] = []
    for is_omitted, indices in itertools.groupby(range(len(events)), omitted.__contains__):
        stretch = [events[index] for index in indices]
        if is_omitted and len(stretch) > 1:  # A gap in place of one call would save nothing.
            shown.append(_GAP)
        else:
            shown += stretch
    return tuple(shown)


def omits_calls(events: Sequence[Event]) -> bool:
    """Tell whether a history was `abridged`."""
    return _GAP in events


class SystemCallRow(NamedTuple):
    """One or more adjacent system calls, by the numbers that a fault such as `@7:kill` uses."""

    first: int
    last: int
    text: str
    is_fault: bool = False


class SystemCallList(NamedTuple):
    """The system calls on the store within one call of a worker."""

    worker: int
    method: str
    rows: tuple[SystemCallRow, ...]
    ends_early: bool
    """Whether the call may have gone on. A second victim is watched only during the pause."""


@dataclass(frozen=True)
class Transcript:
    """All that is known about a failing run, which `Options.keep` writes to a folder."""

    events: tuple[Event, ...]
    """Every call, in the words of a finding."""
    messages: tuple[str, ...]
    """A line of JSON for every call, with its whole request and reply."""
    output: bytes
    """What the workers have printed, unfiltered."""
    files: CrashState | None = None
    why_no_files: str = "the finding was not replayed"
    concurrent: ConcurrentScenario | None = None
    """What a replay needs if threads or a fork have made the calls."""


class Kept(NamedTuple):
    """The folder of a finding, or None if none could be made, and words on what is missing."""

    folder: Path | None
    lacks: str


@dataclass(frozen=True)
class Finding:
    """One way in which a backend breaks a guarantee, with a counterexample."""

    kind: Kind
    """The guarantee that is broken."""
    operation: str
    """The method that was interrupted, or has not kept its promise."""
    effect: Effect
    """What the bug does to the user."""
    text: str
    """A description of what went wrong, such as which record was lost."""
    cause: Cause
    """What triggers the bug, and in which file."""
    name: str
    """The name of the scenario, race or fixed test in which the suite found the bug."""
    scenario: Scenario | None
    """The scenario that shows the bug, or None for a race or a fixed test."""
    history: tuple[Event, ...] = ()
    """The failing run, call by call. Each event has a `worker`, an `action` and an `outcome`."""
    crashes: int = 0
    """The number of power cuts, or kills of the server, that the failure needs."""
    fix: SuggestedFix | None = None
    """The fsyncs that remove the cause, if the suite has found any."""
    file_systems: tuple[str, ...] | None = None
    """The file systems under whose models the bug was seen, or None if none was tried."""
    others: tuple[Signature, ...] = ()
    """The signatures of other failures that seem to have the same cause."""
    is_repeatable: bool = True
    """False if the failure did not happen again when the suite tried to shrink it."""
    command: str = ""
    """The shell command that repeats the failure."""
    allowed_by: tuple[str, ...] = ()
    """Declarations such as `pending_scope=all`, each of which would allow the failing call.

    They concern only the capabilities that the backend has left to their defaults. A declaration
    is left out if another one gives up less.
    """
    needs_page_end: bool = False
    """Whether the example assumes that a record whose fsync has failed ends at a page boundary."""
    stderr: tuple[str, ...] = ()
    """The last lines of a worker that has died, and of a server that has not started again."""
    faults: tuple[Kind, ...] = ()
    """The kills and errors in the example, from its first injected fault on, without `crashes`."""
    recheck: str = ""
    """The shell command that checks a fix, by choosing the faults of the scenario again.

    It may equal `command`. It is empty if `Options.scenario` has spelt out the faults, because the
    search may never choose those.
    """
    system_calls: tuple[SystemCallList, ...] = ()
    """A list for each call that has got a fault, with its `worker`, its `method` and its `rows`.

    A row has the numbers of its `first` and `last` system call, a `text`, and `is_fault`. This is
    empty if the failure needs `crashes`.
    """
    depends_on_chance: bool = False
    """Whether the machine has chosen the order of its calls, as in a race, threads or a fork."""
    is_shrinking_unfinished: bool = False
    """Whether a time limit or Ctrl-C has ended the search for a shorter scenario."""
    had_no_time_for_fix: bool = False
    """Whether the time limit has ended the search for a `fix`."""
    kept: Kept | None = None
    """With `Options.keep`, the `folder` of a new finding, and a text on what that `lacks`."""
    transcript: Transcript | None = field(default=None, repr=False)
    """The content of that folder until it is written. The findings of a report have none."""

    @property
    def signature(self) -> Signature:
        """The identity of the failure, by which `Options.known` lists it."""
        return Signature(self.kind, self.operation, self.effect, self.cause.title)

    @property
    def signatures(self) -> tuple[Signature, ...]:
        """The finding's own signature, followed by `others`."""
        return (self.signature, *self.others)

    @property
    def is_of_swarm(self) -> bool:
        """Whether the suite has found it in one of the random histories named `swarm-N`."""
        return self.scenario is not None and self.scenario.is_of_swarm


_WRONG_DATA = (Effect.LOST, Effect.CHANGED, Effect.CAME_BACK, Effect.DUPLICATED)


def have_one_cause(failure: Finding, other: Finding) -> bool:
    """Guess whether two failures show the same bug."""
    trigger = failure.cause.trigger
    if trigger is not other.cause.trigger:
        return False
    if trigger is Trigger.NOTHING:
        return failure.signature == other.signature

    # A record that is not written shows as a loss, a return or a change, depending on what it says.
    # An interrupted call is too vague a trigger for us to assume that.
    both_damage_data = failure.effect in _WRONG_DATA and other.effect in _WRONG_DATA
    may_differ = both_damage_data and trigger is not Trigger.UNFINISHED_CALL
    if failure.effect != other.effect and not may_differ:
        return False
    if trigger is Trigger.KILL_BETWEEN_CALLS:  # Such a kill has no place that could differ.
        return True

    # Operations share the code that writes a file, and one operation may write files of many names.
    # So it is enough that either the operation or the place is the same.
    is_same_file = failure.cause.file != "" and failure.cause.file == other.cause.file
    is_same_place = is_same_file and failure.cause.system_call == other.cause.system_call
    return failure.operation == other.operation or is_same_place


def seem_related(failure: Finding, other: Finding) -> bool:
    """Guess whether two failures show the same bug, where any two of the swarm do.

    A long history meets a spoilt store with whatever call comes next, so one bug gets many titles.
    """
    return have_one_cause(failure, other) or (failure.is_of_swarm and other.is_of_swarm)


def _groups(failures: Iterable[Finding]) -> list[list[Finding]]:
    """Group failures by their cause. Those that only the swarm has met form one group."""
    groups: list[list[Finding]] = []
    for failure in failures:
        # A failure may be related to several groups, which it then joins into one.
        joined: list[Finding] = []
        unrelated = []
        for group in groups:
            if any(have_one_cause(failure, member) for member in group):
                joined += group
            else:
                unrelated.append(group)
        joined.append(failure)
        groups = [*unrelated, joined]

    result = []
    only_of_swarm: list[Finding] = []
    for group in groups:
        if all(member.is_of_swarm for member in group):
            only_of_swarm += group
        else:
            result.append(group)
    return [*result, only_of_swarm] if only_of_swarm else result


def grouped(failures: Iterable[Finding]) -> list[Finding]:
    """Return one finding for each cause, the worst first. Its example is its simplest failure."""
    findings = []
    for group in _groups(failures):
        # A double claim can have any effect once a worker ends the task, so we show it before that.
        plain = [member for member in group if not _ends_tasks_in_a_pause(member)]
        example = min(plain or group, key=_rank)
        others = {member.signature for member in group} - {example.signature}
        findings.append(replace(example, others=tuple(sorted(others))))
    return sorted(findings, key=_rank)


def _ends_tasks_in_a_pause(finding: Finding) -> bool:
    return finding.scenario is not None and finding.scenario != finding.scenario.only_holding()


class _Rank(NamedTuple):
    """A sort key that puts the worst effect first, and then the simplest counterexample."""

    effect: int
    kind: int
    crashes: int
    needs_page_end: bool
    faults: int
    length: int
    name: str


def _rank(finding: Finding) -> _Rank:
    """Return the sort key of a finding. `Effect` lists the worst first, and `Kind` the simplest."""
    return _Rank(
        effect=list(Effect).index(finding.effect),
        kind=list(Kind).index(finding.kind),
        crashes=finding.crashes,
        needs_page_end=finding.needs_page_end,
        faults=len(finding.scenario.all_faults) if finding.scenario else 0,
        length=len(str(finding.scenario)),
        name=finding.name,
    )
