"""The scenarios of `lychgate explain`: question, where the trace comes from, rule, guards.

    FromMutant   a fault injected into the engine, in the simulated run that is known to show it
    FromEngine   the engine as it is, up to a moment at which all processes end
    FromModel    a model of the manifest; with `extra`, a module on top that TLC is given besides
    FromLitmus   a litmus program under one persistence model

Nothing here says how a trace goes: that is found by TLC or by the simulator whenever it is asked
for.
"""

from __future__ import annotations

from dataclasses import dataclass

from lychgate_conformance.crash.state import CrashState
from lychgate_tools.page.from_litmus import Guarantee
from lychgate_tools.page.small.programs import TEXTS, paragraph


@dataclass(frozen=True)
class FromMutant:
    name: str


@dataclass(frozen=True)
class FromEngine:
    workload: str
    until: str
    """The entry of the run after which all processes end."""


@dataclass(frozen=True)
class FromModel:
    name: str
    extra: str = ""
    """Definitions of a module that extends the model's own."""
    changes: tuple[tuple[str, str], ...] = ()
    """Lines of the model file, and what stands there instead; an empty one is put at the end."""


@dataclass(frozen=True)
class FromLitmus:
    name: str
    model: str
    guarantee: Guarantee
    about: str


@dataclass(frozen=True)
class Lesson:
    """`guards` are (kind, name) pairs; `says` is the verdict where a tool's own words are not
    enough."""

    name: str
    title: str
    question: str
    source: FromMutant | FromEngine | FromModel | FromLitmus
    rule: str
    guards: tuple[tuple[str, str], ...]
    says: str = ""
    holds: bool = False
    """Whether the guarantee holds: most lessons show how it is broken."""


def _whole(state: CrashState, ended: bool) -> str:
    """f is the old file or the new one, whole."""
    content = state.get("f")
    if content in (b"a" * 10, b"b" * 100):
        return ""
    return "f is neither the old file nor the new one"


def _renamed(state: CrashState, ended: bool) -> str:
    """Once fdatasync has returned, f is the new file with its last change."""
    content = state.get("f")
    return "" if not ended or content == b"c" * 100 else "the old f is back after fdatasync"


_BACK = """
PlanBack == <<{Adds("b")}, {Removes("a")}, {Removes("b")}>>
\\* One call after another, the first and the last by w1.
TakeTurns ==
  \\A w \\in Workers :
    pc[w]["f1"] = "idle" /\\ pc'[w]["f1"] # "idle" =>
      /\\ \\A v \\in Workers \\ {w} : pc[v]["f1"] = "idle"
      /\\ (left.calls = 2) = (w = "w2")
"""

_RECOVERED = """
PlanOne == <<{<<"remove", "a">>}, {<<"list", "">>}>>
CrashOnce == [kills |-> 0, crashes |-> 1]
\\* The power fails while the live file is empty and the journal is durable.
CrashWhenCut ==
  left'.crashes < left.crashes => FsSeen(fs', "live") = << >> /\\ FsExists(fs', "tmp")
NotRecoveredYet == ~(left.crashes = 0 /\\ job.op = "list" /\\ pc = "start")
"""

SOURCES: dict[str, FromMutant | FromEngine | FromModel | FromLitmus] = {
    "torn-append": FromMutant("no-fsync-data"),
    "append-after-torn-tail": FromMutant("no-tail-repair"),
    "ghost-inode": FromModel("DeadTasksGhostInode"),
    "ghost-renamed-back": FromModel(
        "DeadTasksGhostRename",
        _BACK,
        (
            ("Plan <- PlanGhostRename", "Plan <- PlanBack"),
            ("INVARIANT AcknowledgedSurvives", "INVARIANT AbsentStaysAbsent"),
            ("", "ACTION_CONSTRAINTS TakeTurns"),
        ),
    ),
    "in-place-rewrite": FromMutant("in-place"),
    "rename-without-fsync": FromLitmus(
        "replace-no-fsync", "portable", _whole, "f is the old file or the new one, whole"
    ),
    "rename-without-directory-fsync": FromMutant("no-dir-fsync"),
    "fdatasync-after-rename": FromLitmus(
        "fdatasync-after-rename",
        "ext4-ordered",
        _renamed,
        "after fdatasync f is the new file with its last change",
    ),
    "handoff-wrong-order": FromMutant("remove-first"),
    "handoff-crash": FromEngine("new;0;task:t,giveup:t", "add:t returns"),
    "fibers-sharing-a-lock": FromModel("LockNoFlag"),
    "unlinked-lock-file": FromModel("LockUnlinkedOnRelease"),
    "fork-with-a-lock": FromModel("LockForkShares"),
    "fsync-failure": FromMutant("flag-not-set-by-add"),
    "journal-without-recovery": FromModel("JournalNoRecovery"),
    "journal-with-recovery": FromModel(
        "Journal",
        _RECOVERED,
        (
            ("Plan <- PlanTwo", "Plan <- PlanOne"),
            ("Budget <- KillCrash", "Budget <- CrashOnce"),
            ("", "ACTION_CONSTRAINTS CrashWhenCut"),
            ("", "INVARIANTS NotRecoveredYet"),
        ),
    ),
}
"""Where the trace of each lesson comes from."""


def _lesson(name: str) -> Lesson:
    title, question, rule, says, holds, listed = (
        paragraph(name, it) for it in ("title", "question", "rule", "says", "holds", "guards")
    )
    guards = tuple((kind, guard) for kind, guard in (it.split() for it in listed.split(", ")))
    return Lesson(name, title, question, SOURCES[name], rule, guards, says, holds == "yes")


LESSONS = tuple(map(_lesson, TEXTS))
"""All scenarios, in the order of a course."""

BY_NAME = {lesson.name: lesson for lesson in LESSONS}
