"""Judges a run in which a system call failed, and explains the verdict.

These requirements are checked in this order:
  * The adapter stays alive.
  * It does not report an I/O error as an invalid task or option, because a caller would then
    discard the task.
  * After the injected error has ended, the store can be opened, and no lock is still held. A client
    of a server connects again, although it may report one more error for each lost connection.
  * One order of the calls explains all results. An error that says that nothing happened is true.
  * The same holds for what the next process finds. If this adapter has refused to go on, the store
    works for that process.
  * The same holds for what a power cut leaves at any moment after the injected error. A failed
    sync has lost its data, until that data is written again.

A *word* is one operation of a script, such as `task:a` (see `dialect`).
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from lychgate_conformance.adapter.wire import Json
from lychgate_conformance.blackbox.checker import Reading
from lychgate_conformance.blackbox.examination import CrashFailure, Examination
from lychgate_conformance.blackbox.explain import crash_state_lines, explain, problem
from lychgate_conformance.blackbox.explorer import Explorer
from lychgate_conformance.blackbox.fault_runner import Faulted, Setup
from lychgate_conformance.blackbox.script import Answered, ScriptHistory
from lychgate_conformance.oracle.tasks import TooMany
from lychgate_conformance.powercut.fix import file_systems
from lychgate_conformance.powercut.models import PORTABLE
from lychgate_conformance.verdict import THROUGH, Inconclusive, cause_at, effect_of

_NOT_THE_TASK = frozenset(("refused", "bad_option", "unsupported", "Refused", "ConfigError"))
_LOCKED = frozenset(("lock_timeout", "locked", "DeadTasksLockTimeout"))


@dataclass(frozen=True, slots=True)
class FaultFailure:
    """Describes a promise that the store has broken after an injected error."""

    faulted: Faulted
    problem: str
    failure: CrashFailure | None = None
    """If the failure needs a power cut, this crash state shows it."""

    @property
    def effect(self) -> str:
        return effect_of(self.problem)

    @property
    def guarantee(self) -> str:
        """Return the guarantee that this failure breaks if it also happens when no call fails."""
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
            here = "   <- the injected error" if place == self.faulted.struck else ""
            lines.append(f"  {it.word}   {answer(it)}{here}")
        left = self.faulted.left
        if not isinstance(left, Path):
            lines += [
                f"crash state {left.digest()[:16]}:",
                *(f"  {it}" for it in crash_state_lines(left)),
            ]
        return "\n".join(lines)


def answer(answered: Answered) -> str:
    """Describe the result of a word: ok, died, or the error that it raised."""
    if answered.reply is None:
        return "died"
    return "ok" if answered.error is None else _said(answered.error)


def _said(error: Json) -> str:
    definite = {True: "nothing happened", False: "it may have happened", None: "nobody knows"}
    return f"raised {error['type']}: {error['text'][:120]} ({definite[error['definite']]})"


def failures(explorer: Explorer, setup: Setup, found: Faulted) -> Iterator[FaultFailure]:
    """Yield what is wrong with the run itself or, if nothing is, with each of its crash states."""
    history = found.script.history(found.answered, explorer.target.capabilities, setup.states)
    try:
        if text := _live_problem(found, history):
            yield FaultFailure(found, text)
        elif (failure := _left(explorer, found, history)) is not None:
            yield FaultFailure(found, problem(failure), failure)
        elif found.recorded is not None:
            crashes = _crashes(explorer, found)
            for it in crashes.failures(crashes.timeline, crashes.bounds.states_max, explorer.tally):
                yield FaultFailure(found, f"and then the power is cut: {problem(it)}", it)
    except TooMany as error:
        raise Inconclusive(f"{found.fault}: {error}") from error


def _crashes(explorer: Explorer, found: Faulted) -> Examination:
    assert found.recorded is not None, "only a recorded run has crash states"
    since = min(found.struck, len(found.recorded.history.answered))
    return explorer.examine(found.script, found.recorded, boot=1, since=since)


def with_file_systems(explorer: Explorer, broken: FaultFailure) -> FaultFailure:
    """Add the file-system models under which a power cut after the same error does harm."""
    if broken.failure is None or not broken.failure.host_crash:
        return broken
    names = [explorer.bounds.model.name]
    if explorer.bounds.model == PORTABLE:
        crashes = _crashes(explorer, broken.faulted)
        names += file_systems(crashes.replay, crashes.moments, crashes.is_bad)
    return replace(broken, failure=replace(broken.failure, file_systems=tuple(names)))


def judge(explorer: Explorer, setup: Setup, found: Faulted) -> FaultFailure | None:
    """Return the first failure of a run, or None if there is none."""
    return next(failures(explorer, setup, found), None)


def _live_problem(found: Faulted, history: ScriptHistory) -> str:
    """Return what is wrong with the results themselves, or "" if nothing is."""
    if found.end:
        return f"the adapter ended after the error: {found.end}"
    for place, it in enumerate(found.answered):
        if it.word.worker != 1 and (it.reply is None or it.error is not None):
            return f"then another process could not go on: {it.word} {answer(it)}"
        if it.error is None:
            continue
        names = {*it.error["bases"], it.error["code"]}
        if not _NOT_THE_TASK.isdisjoint(names):
            return f"an I/O error is reported as an invalid task or option: {it.word} {answer(it)}"
        if place >= found.over and not _LOCKED.isdisjoint(names):
            return f"a lock was left taken: {it.word} {answer(it)}"
        if place >= found.over and it.word.kind == "open":
            return f"after the error had gone, the store could not be opened: {answer(it)}"
    last = [it for it in found.answered[found.over :] if it.word.worker == 1][-1:]
    if isinstance(found.left, Path) and any(it.error is not None for it in last):
        return f"the store stays broken after a disconnect: {last[0].word} {answer(last[0])}"
    violation = history.contradiction()
    if violation is None:
        return ""
    if (liar := _liar(history)) is not None:
        return f"an error says that nothing happened, and something did: {liar.word} {answer(liar)}"
    return f"its results cannot be explained: {violation}"


def _liar(history: ScriptHistory) -> Answered | None:
    """Return the word whose error says that nothing happened, if doubting it explains the run."""
    for place, it in enumerate(history.answered):
        if it.error is not None and it.error["definite"]:
            doubted = replace(it, reply={"error": {**it.error, "definite": None}})
            answered = [*history.answered[:place], doubted, *history.answered[place + 1 :]]
            if replace(history, answered=answered).contradiction() is None:
                return it
    return None


def _left(explorer: Explorer, found: Faulted, history: ScriptHistory) -> CrashFailure | None:
    """Return what is wrong with the store that the run has left, without a power cut."""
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
