"""Plays schedules (see `schedule`) with real workers, and judges the results.

A worker may wait for a lock that the paused worker holds. It is left waiting until the paused
worker has gone on. After that, every word must finish in time, or the backend fails. A lock
time-out is a valid result while worker 1 is paused, and shortly afterwards.

At the end each worker adds a task, lists what it sees, and closes the store. A new process then
lists, adds and lists again. One order of all calls must explain all results (`oracle/tasks.py`).
A server may still execute a request shortly after the worker that sent it was killed.

A *word* is one operation of a script, such as `task:a` (see `dialect`).
"""

from __future__ import annotations

import shutil
import time
from dataclasses import dataclass, replace
from pathlib import Path

from lychgate_conformance.adapter.wire import Json
from lychgate_conformance.blackbox.dialect import SILENT, Word, call_of, offered, parse_words
from lychgate_conformance.blackbox.pause import TracedWorkers, waits
from lychgate_conformance.blackbox.schedule import Played, Schedule
from lychgate_conformance.blackbox.script import Answered, Script, answer_of
from lychgate_conformance.harness.store import CallError, StoreCall
from lychgate_conformance.oracle import tasks as oracle
from lychgate_conformance.oracle.task_history import operation_of, result_of
from lychgate_conformance.oracle.tasks import Did, Fate, Rules
from lychgate_conformance.powercut.recording import snapshot
from lychgate_conformance.verdict import Failed, Inconclusive

PATIENCE_S = 0.1
"""During a pause, we wait this long for a worker that neither sleeps nor replies."""
END_S = 20.0
"""Every word must finish within this time once no worker is paused."""
STILL_S = 0.1
"""A client of a server counts as blocked after it has slept this long, because it also sleeps
during a normal request. We wait ten times `PATIENCE_S` for such a client."""
LATE_S = 1.0
"""A server may execute a request this long after the worker that sent it was killed."""
GRACE_S = 1.0
"""A lock time-out is excused for this long after worker 1 has finished its word."""
READER = 9
_HANDLES = 9000


class ScheduleRunner(TracedWorkers):
    """Plays schedules on one target. It reuses its workers until a schedule shows a problem."""

    def play(self, schedule: Schedule, fresh: bool = False) -> Played:
        """Play one schedule in a directory of its own. With `fresh`, start new workers first."""
        if fresh:
            self.drop_all()
        world = self.world()
        played = Played(schedule)
        try:
            _Play(self, world, played).run()
        except Failed as error:
            played.problem = played.problem or str(error)
        finally:
            if played.problem:
                played.crash_state = None if self.remote else snapshot(world)
                self.drop_all()
            shutil.rmtree(world, ignore_errors=True)
        return played


@dataclass(slots=True)
class _Asked:
    """Describes a word that was sent and has no reply yet."""

    word: Word
    call: StoreCall | None
    begun: int


class _Play:
    """Holds the state of one schedule while it is played."""

    def __init__(self, runner: ScheduleRunner, world: Path, played: Played) -> None:
        self._runner = runner
        self._world = world
        self._played = played
        self._handle = runner.made % _HANDLES + 1
        self._dids: list[Did] = []
        self._open: list[int] = []
        self._words = 0
        self._waiting: dict[int, _Asked] = {}
        self._later: list[Word] = []
        self._ended: int | None = None  # This is when worker 1 finished its word, or was killed.
        schedule = played.schedule
        opens = [it for group in schedule.during for it in group if it.kind == "open"]
        self._contested = schedule.word.kind == "open" and bool(opens)

    def run(self) -> None:
        schedule = self._played.schedule
        for word in schedule.before:
            self._do(word)
        first = self._paused(schedule)
        if first is not None:
            self._say("    -- worker 1 resumes and finishes its operation")
            self._answer(first)
        self._ended = time.monotonic_ns()
        for asked in self._waiting.values():
            self._answer(asked)
        for word in (*self._later, *schedule.after):
            self._do(word)
        for worker in list(self._open):
            self._leave(worker, f"task:last{worker} list pending")
        self._leave(READER, "open list pending dead:later list")  # This worker is new to the store.
        self._judge()

    # --- words --------------------------------------------------------------------------------

    def _do(self, word: Word) -> None:
        self._answer(self._send(word))

    def _send(self, word: Word) -> _Asked:
        self._words += 1
        call: StoreCall | None = None
        if word.kind == "open":
            frequency = self._played.schedule.frequency
            request = Script((), frequency).opening(self._handle, self._world)
        else:
            call = call_of(word, self._words, self._handle)
            request = call.request()
        asked = _Asked(word, call, time.monotonic_ns())
        self._runner.host(word.worker).send(request)
        return asked

    def _answer(self, asked: _Asked) -> None:
        """Wait for the reply to a word, and add it to the history."""
        word = asked.word
        host = self._runner.host(word.worker)
        try:
            reply = host.take(min(self._runner.left(), END_S))
        except Inconclusive:
            if self._runner.left() < 1.0:
                raise
            raise Failed(f"{word} does not end, although no worker is paused any more") from None
        self._did(asked, reply)

    def _did(self, asked: _Asked, reply: Json) -> None:
        word, call = asked.word, asked.call
        begun, ended = reply["t"]
        try:
            value = answer_of(call, reply)
        except CallError as error:
            self._say(f"{word}   raised {error}")
            late = self._ended is not None and ended > self._ended + GRACE_S * 1e9
            if "TimeoutError" not in error.bases or error.definite is False or late:
                raise Failed(f"{word}: {error}") from error
            return
        if word.kind == "open":
            self._open.append(word.worker)
        elif word.kind == "close":
            self._open.remove(word.worker)
        alone = not (self._contested and self._ended is None and self._played.stops)
        if (operation := Answered(word, call, reply, alone=alone).operation()) is not None:
            self._dids.append(Did(word.worker, operation, begun, ended, result=result_of(value)))
        self._say(f"{word}{_shown(word, value)}")

    def _say(self, text: str) -> None:
        self._played.lines.append(text)

    # --- while worker 1 is paused ---------------------------------------------------------------

    def _paused(self, schedule: Schedule) -> _Asked | None:
        """Play all pauses. Return the unfinished word of worker 1, or None if it was killed."""
        runner, tracer = self._runner, self._runner.tracer
        host = runner.host(1)
        tracer.arm(schedule.stops)
        first = self._send(schedule.word)
        self._say(f"{schedule.word}   (begun by worker 1)")
        shown = 0
        for number, group in enumerate(schedule.during):
            stop = tracer.wait(host, runner.left())
            if stop is None:
                break
            self._played.stops.append(stop)
            calls = [it.replace(f"{self._world.name}/", "") for it in stop.calls]
            for text in calls[shown:-1]:
                self._say(f"    {text}")
            self._say(f"    -- worker 1 is paused before {calls[-1]}")
            shown = len(calls) - 1
            for word in group:
                self._meanwhile(word)
            if schedule.killed and number == len(schedule.during) - 1:
                self._kill(first)
                return None
            tracer.go()
        tracer.arm(())
        return first

    def _meanwhile(self, word: Word) -> None:
        if word.worker in self._waiting:
            self._later.append(word)
            return
        asked = self._send(word)
        host = self._runner.host(word.worker)
        if waits(host, *((10 * PATIENCE_S, STILL_S) if self._runner.remote else (PATIENCE_S,))):
            self._say(f"{word}   (waits)")
            self._waiting[word.worker] = asked
            self._played.waited += 1
        else:
            self._answer(asked)

    def _kill(self, first: _Asked) -> None:
        self._runner.kill_held(END_S)
        now = time.monotonic_ns()
        self._say("    -- worker 1 is killed")
        kind = first.word.kind
        if kind == "open":
            opening = oracle.Begin(not self._contested)
            self._dids.append(Did(1, opening, first.begun, now, Fate.MAYBE))
        elif kind not in ("close", *SILENT):
            assert first.call is not None
            late = now + int(LATE_S * 1e9) if self._runner.remote else now
            self._dids.append(Did(1, operation_of(first.call), first.begun, late, Fate.MAYBE))
        left = first.begun if kind == "close" else now  # A close may have released tasks early.
        self._dids.append(Did(1, oracle.End(), left, now))
        if 1 in self._open:
            self._open.remove(1)

    # --- the end --------------------------------------------------------------------------------

    def _leave(self, worker: int, words: str) -> None:
        """Let a worker do its last words and close the store. Without `close`, end the worker."""
        for word in offered(parse_words(words), self._runner.target.methods):
            self._do(replace(word, worker=worker))
        if "close" in self._runner.target.methods:
            self._do(Word(worker, "close"))
        else:
            self._open.remove(worker)
            self._runner.drop(worker)
            now = time.monotonic_ns()
            self._dids.append(Did(worker, oracle.End(), now, now))

    def _judge(self) -> None:
        found = oracle.outcomes(self._dids, Rules.of(self._runner.target.capabilities))
        if isinstance(found, oracle.Violation):
            raise Failed(f"no order of the calls explains what was seen: {found}")


def _shown(word: Word, value: object) -> str:
    """Return the result of a word as text, or "" if the result tells nothing."""
    result = result_of(value)
    if word.kind == "drop":
        return f" = {result}"
    if word.kind not in ("list", "pending"):
        return ""
    assert isinstance(result, tuple)
    ids = [it[0] if isinstance(it, tuple) else it.task_id for it in result]
    return f" = {ids}"
