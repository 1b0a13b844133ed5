"""Judges a run in which a system call failed, and explains the verdict.

What is asked for, first to last:
  * the adapter lives;
  * an error of the system is not told as a task that cannot be stored, or an option that cannot be
    meant: a caller that believes it drops the task;
  * when the fault is over the store can be opened, and no lock is left taken; whose store is on a
    server connects again, if need be for the price of one more error for each lost connection;
  * all answers together can be explained, where an error that says so means that nothing happened;
  * so can what the next one finds; it works for them, where this adapter has refused to go on;
  * so can what the host leaves when it crashes at any moment since the fault. A sync that failed
    has lost what it was to make durable, until that is written anew.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from lychgate_conformance.blackbox.checker import Reading
from lychgate_conformance.blackbox.examination import CrashFailure, Examination
from lychgate_conformance.blackbox.explain import crash_state_lines, explain, problem
from lychgate_conformance.blackbox.explorer import Explorer
from lychgate_conformance.blackbox.fault_runner import Faulted, Setup
from lychgate_conformance.blackbox.script import Answered, ScriptHistory
from lychgate_conformance.crash.fix import file_systems
from lychgate_conformance.crash.models import PORTABLE
from lychgate_conformance.oracle.tasks import TooMany
from lychgate_conformance.protocol.wire import Json
from lychgate_conformance.verdict import THROUGH, Inconclusive, cause_at, effect_of

_NOT_THE_TASK = frozenset(("refused", "bad_option", "unsupported", "Refused", "ConfigError"))
_LOCKED = frozenset(("lock_timeout", "locked", "DeadTasksLockTimeout"))


@dataclass(frozen=True, slots=True)
class FaultFailure:
    """A promise that a fault has broken."""

    faulted: Faulted
    problem: str
    failure: CrashFailure | None = None
    """The crash state on which it shows, where it is one."""

    @property
    def effect(self) -> str:
        return effect_of(self.problem)

    @property
    def guarantee(self) -> str:
        """The guarantee that it breaks if it also happens where no call fails."""
        if self.failure is None:
            return "calls"
        return "power cut" if self.failure.host_crash else "process kill"

    @property
    def signature(self) -> str:
        """Name the effect and the cause. `same_cause` says which of them are one bug."""
        if self.effect in ("dies", "keeps a lock", "misreports errors"):
            return f"{self.effect} if a call fails"
        fault, method = self.faulted.fault, self.faulted.answered[self.faulted.struck].method
        cause = cause_at(fault.cause, method, fault.file) if fault.file else fault.cause
        return self.effect + THROUGH + cause

    def __str__(self) -> str:
        answered = self.faulted.answered
        lines = [f"{self.faulted.fault}: {self.problem}"]
        if self.failure is not None and self.failure.host_crash:
            return "\n".join([*lines, explain(self.failure)])
        lines.append("history:")
        for place, it in enumerate(answered):
            here = "   <- the fault" if place == self.faulted.struck else ""
            lines.append(f"  {it.word}   {answer(it)}{here}")
        left = self.faulted.left
        if not isinstance(left, Path):
            lines += [
                f"crash state {left.digest()[:16]}:",
                *(f"  {it}" for it in crash_state_lines(left)),
            ]
        return "\n".join(lines)


def answer(answered: Answered) -> str:
    """What a word was answered."""
    if answered.reply is None:
        return "died"
    return "ok" if answered.error is None else _said(answered.error)


def _said(error: Json) -> str:
    definite = {True: "nothing happened", False: "it may have happened", None: "nobody knows"}
    return f"raised {error['type']}: {error['text'][:120]} ({definite[error['definite']]})"


def failures(explorer: Explorer, setup: Setup, found: Faulted) -> Iterator[FaultFailure]:
    """What is wrong with the run itself; if nothing is, with each of its crash states."""
    history = found.script.history(found.answered, explorer.target.capabilities, setup.states)
    try:
        if text := _live_problem(found, history):
            yield FaultFailure(found, text)
        elif (failure := _left(explorer, found, history)) is not None:
            yield FaultFailure(found, problem(failure), failure)
        elif found.recorded is not None:
            crashes = _crashes(explorer, found)
            for it in crashes.failures(crashes.timeline, crashes.bounds.states_max, explorer.tally):
                yield FaultFailure(found, f"and then the host crashes: {problem(it)}", it)
    except TooMany as error:
        raise Inconclusive(f"{found.fault}: {error}") from error


def _crashes(explorer: Explorer, found: Faulted) -> Examination:
    assert found.recorded is not None, "only a recorded run has crash states"
    since = min(found.struck, len(found.recorded.history.answered))
    return explorer.examine(found.script, found.recorded, boot=1, since=since)


def with_file_systems(explorer: Explorer, broken: FaultFailure) -> FaultFailure:
    """Add the models under which a power cut after the same fault does harm."""
    if broken.failure is None or not broken.failure.host_crash:
        return broken
    names = [explorer.bounds.model.name]
    if explorer.bounds.model == PORTABLE:
        crashes = _crashes(explorer, broken.faulted)
        names += file_systems(crashes.replay, crashes.moments, crashes.is_bad)
    return replace(broken, failure=replace(broken.failure, file_systems=tuple(names)))


def judge(explorer: Explorer, setup: Setup, found: Faulted) -> FaultFailure | None:
    """The first thing that is wrong; None when all is well."""
    return next(failures(explorer, setup, found), None)


def _live_problem(found: Faulted, history: ScriptHistory) -> str:
    """What is wrong with the answers themselves."""
    if found.end:
        return f"the adapter ended with it: {found.end}"
    for place, it in enumerate(found.answered):
        if it.word.worker != 1 and (it.reply is None or it.error is not None):
            return f"then another process could not go on: {it.word} {answer(it)}"
        if it.error is None:
            continue
        names = {*it.error["bases"], it.error["code"]}
        if not _NOT_THE_TASK.isdisjoint(names):
            return f"a failure of the system is told as a fault of the task: {it.word} {answer(it)}"
        if place >= found.over and not _LOCKED.isdisjoint(names):
            return f"a lock was left taken: {it.word} {answer(it)}"
        if place >= found.over and it.word.kind == "open":
            return f"when it was over the store could not be opened: {answer(it)}"
    last = [it for it in found.answered[found.over :] if it.word.worker == 1][-1:]
    if isinstance(found.left, Path) and any(it.error is not None for it in last):
        return f"with its connection lost it does not work again: {last[0].word} {answer(last[0])}"
    violation = history.contradiction()
    if violation is None:
        return ""
    if (liar := _liar(history)) is not None:
        return f"an error says that nothing happened, and something did: {liar.word} {answer(liar)}"
    return f"its answers cannot be explained: {violation}"


def _liar(history: ScriptHistory) -> Answered | None:
    """The word whose error, taken as one that says nothing, makes all answers fit."""
    for place, it in enumerate(history.answered):
        if it.error is not None and it.error["definite"]:
            doubted = replace(it, reply={"error": {**it.error, "definite": None}})
            answered = [*history.answered[:place], doubted, *history.answered[place + 1 :]]
            if replace(history, answered=answered).contradiction() is None:
                return it
    return None


def _left(explorer: Explorer, found: Faulted, history: ScriptHistory) -> CrashFailure | None:
    """What is wrong with what is left, without a crash of the host."""
    checker = explorer.checker(found.script, 0)
    outcome = checker.outcome(found.left)
    acked = len(found.answered)
    text = outcome.error
    if not text and history.allows(outcome.view, acked, host_crash=False):
        if any(it.error is not None for it in found.answered[found.over :]):
            text = checker.further(found.left, outcome.view)
        if not text:
            return None
    return CrashFailure.unrecorded(
        found.script, history, found.left, acked, Reading(outcome.view, text)
    )
