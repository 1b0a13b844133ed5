"""A finding is the record of one bug. Text is made from it, and is never parsed again.

One bug usually fails many runs. The suite sees only system calls, so it groups failures by what
has triggered them, and where. That is a guess. A group therefore keeps the signature of each of its
failures.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import NamedTuple

from lychgate_conformance.judge import Effect
from lychgate_conformance.script import Scenario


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

    def __str__(self) -> str:
        return " ".join(self)


class Trigger(enum.Enum):
    """A trigger is the least that must happen for a bug to show."""

    NOTHING = enum.auto()
    KILL_BETWEEN_CALLS = enum.auto()
    UNFINISHED_WRITE = enum.auto()
    UNFINISHED_CALL = enum.auto()  # An operation stops between two of its system calls.
    FAILED_SYNC = enum.auto()
    RACE = enum.auto()
    LOST_WRITE = enum.auto()  # A power cut undoes this change, because no fsync covers it.
    LOST_NAME = enum.auto()
    LOST_UNLINK = enum.auto()
    LOST_RENAME = enum.auto()
    LOST_DIRECTORY = enum.auto()


UNSYNCED = frozenset(it for it in Trigger if it.value >= Trigger.LOST_WRITE.value)
"""An fsync would have prevented these triggers."""


@dataclass(frozen=True)
class Cause:
    """A cause says what triggers a bug, and in which file."""

    trigger: Trigger
    text: str = ""
    """This sentence says what has happened in the example."""
    file: str = ""
    """This is the name of the file, without the parts that differ from run to run."""
    system_call: str = ""
    """If the place within an operation matters, the worker was held at a call of this name."""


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
    fix: tuple[str, ...] = ()
    """With these fsyncs, none of `proof_states` crash states of the scenario is bad."""
    proof_states: int = 0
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
        return Signature(self.kind, self.operation, self.effect)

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
    strikes = len(finding.scenario.strikes) if finding.scenario else 0
    effect, kind = list(Effect).index(finding.effect), list(Kind).index(finding.kind)
    return effect, kind, finding.crashes, strikes, len(str(finding.scenario)), finding.name


def role_of(path: str) -> str:
    """Return a file's name with `*` for its numbers, which differ from run to run."""
    return re.sub(r"(?<=^tmp)\w{8}|[0-9a-f]*\d[0-9a-f]*", "*", path.rpartition("/")[2])
