"""A finding is the record of one bug. Text is made from it, and is never parsed again.

One bug usually fails many runs. The suite sees only system calls, so it groups failures by what
has triggered them, and where. That is a guess. A group therefore keeps the signature of each of its
failures.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import NamedTuple

from lychgate_conformance.linearizability import Effect
from lychgate_conformance.scenario import Scenario


class Kind(enum.StrEnum):
    """Each kind of interruption, and each group of examples, tests one guarantee."""

    CALLS = "calls"
    KILL = "kill"
    ERROR = "error"
    PAUSE = "pause"
    POWER_CUT = "power-cut"
    THREADS = "threads"
    FORK = "fork"
    SPACE = "space"
    FILES = "files"


class Signature(NamedTuple):
    """A signature names a failure in the same words in every run."""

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


@dataclass(frozen=True)
class Cause:
    """A cause says what triggers a bug, and in which file."""

    trigger: Trigger
    text: str = ""
    """This sentence says what has happened in the example."""
    file: str = ""
    """The role of the file, which is the same in every run. `roles.py` explains it."""
    system_call: str = ""
    """If the place within an operation matters, the worker was held at a call of this name."""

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
    """This many of them fail for another cause."""


@dataclass(frozen=True)
class Finding:
    """A finding is one way in which a backend breaks a guarantee, with an example."""

    kind: Kind
    operation: str
    """This method was interrupted, or has not kept its promise."""
    effect: Effect
    text: str
    """This says what was lost or came back."""
    cause: Cause
    name: str
    """The suite found the bug in the scenario or example of this name."""
    scenario: Scenario | None
    """This scenario shows the bug. An example has none."""
    history: tuple[str, ...] = ()
    """These lines tell the run, call by call."""
    crashes: int = 0
    """The failure needs this many power cuts, or kills of the server."""
    fix: SuggestedFix | None = None
    file_systems: tuple[str, ...] | None = None
    """The bug was seen under the models of these file systems. It is None if none was tried."""
    others: tuple[Signature, ...] = ()
    """Failures with these signatures seem to have the same cause."""
    is_repeatable: bool = True
    """This is false if the failure did not happen again when the suite tried to shrink it."""
    command: str = ""
    """This command repeats the failure."""

    @property
    def signature(self) -> Signature:
        return Signature(self.kind, self.operation, self.effect, self.cause.title)

    @property
    def signatures(self) -> tuple[Signature, ...]:
        return (self.signature, *self.others)


_WRONG_DATA = (Effect.LOST, Effect.CHANGED, Effect.CAME_BACK, Effect.DUPLICATED)


def have_one_cause(one: Finding, other: Finding) -> bool:
    """Guess whether two failures show the same bug.

    Operations share the code that writes a file, and one operation may write files of many names.
    So one trigger is one bug if either the operation or the file is the same.
    """
    first, second = one.cause, other.cause
    if first.trigger is not second.trigger:
        return False
    if first.trigger is Trigger.NOTHING:
        return one.signature == other.signature
    # A record that is not written shows as a loss, a return or a change, depending on what it says.
    is_data = one.effect in _WRONG_DATA and other.effect in _WRONG_DATA
    if one.effect != other.effect and (not is_data or first.trigger is Trigger.UNFINISHED_CALL):
        return False
    if first.trigger is Trigger.KILL_BETWEEN_CALLS:
        return True
    is_same_place = first.file == second.file != "" and first.system_call == second.system_call
    return one.operation == other.operation or is_same_place


def grouped(failures: Iterable[Finding]) -> list[Finding]:
    """Return one finding for each cause, the worst first. Its example is its simplest failure."""
    groups: list[list[Finding]] = []
    for failure in failures:
        related = [it for it in groups if any(have_one_cause(failure, other) for other in it)]
        groups = [it for it in groups if it not in related]
        groups.append([*(other for it in related for other in it), failure])
    findings = []
    for group in groups:
        example = min(group, key=_rank)
        others = {it.signature for it in group} - {example.signature}
        findings.append(replace(example, others=tuple(sorted(others))))
    return sorted(findings, key=_rank)


def _rank(finding: Finding) -> tuple[int, int, int, int, int, str]:
    faults = len(finding.scenario.faults) if finding.scenario else 0
    effect, kind = list(Effect).index(finding.effect), list(Kind).index(finding.kind)
    return effect, kind, finding.crashes, faults, len(str(finding.scenario)), finding.name
