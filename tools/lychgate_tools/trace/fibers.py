"""Traces on real files: one process, several fibers under asyncio.

The fibers are driven by the engine's own asyncio driver. All of them run in one thread, and the
observer is called there at once after the step, so that the order of the events is the order of
the steps. The one exception are fsyncs, which wait in a thread of their own: their event stands
where they have ended. No step of another fiber can tell where in between an fsync takes effect.

Calls on the dead-task store take turns, in order. Lock.tla has no order: there, a new call may
overtake one that waits. So a call's event stands where its turn begins, and no wait is shown.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any, TextIO

from lychgate import DeadTasksLockTimeout, StorageError
from lychgate.aio.driver import drive
from lychgate.core.driver import Observer
from lychgate.core.op import Op
from lychgate.core.os_fs import OsFs
from lychgate.core.steps import Sleep
from lychgate.disk import turns

from lychgate_tools.trace.format import TraceWriter
from lychgate_tools.trace.real_stores import SLEEP_S, SUBJECTS, Caller, RecordedStore, settings
from lychgate_tools.trace.recorder import TraceRecorder, outcome_of
from lychgate_tools.trace.wal_observer import FileLabels

_WORKER = "w1"


def record(out: TextIO, seed: int, calls: int, subject: str = "dead", fibers: int = 4) -> int:
    """Let the fibers make `calls` calls each and write the trace; how many steps it has."""
    what = SUBJECTS[subject]
    source = f"asyncio on real files, seed {seed}, {fibers} fibers of {calls} calls"
    with tempfile.TemporaryDirectory(prefix="lychgate-trace-") as directory, settings():
        fs = OsFs()
        observer = what.observer(directory, fs.boot, FileLabels())
        recorder = TraceRecorder(
            TraceWriter(out, what.module, source, what.constants, observer.seen()), observer
        )
        run = _TasksRun(what, recorder, what.programs(directory, fs), fs, Random(seed))
        try:
            asyncio.run(run.all(calls, fibers))
        finally:
            fs.close_all()
        return recorder.steps


class _TasksRun:
    def __init__(
        self,
        subject: RecordedStore,
        recorder: TraceRecorder,
        programs: Any,
        fs: OsFs,
        chance: Random,
    ) -> None:
        self._subject = subject
        self._recorder = recorder
        self._programs = programs
        self._fs = fs
        self._chance = chance

    async def all(self, calls: int, fibers: int) -> None:
        if self._subject.restarts:
            self._recorder.world("Restart", _WORKER)
        await self._one("f1", self._subject.first, "")
        names = [f"f{number}" for number in range(1, fibers + 1)]
        await asyncio.gather(*(self._fiber(name, calls) for name in names))
        if self._subject.last:
            await self._one("f1", self._subject.last, "")

    async def _fiber(self, fiber: str, calls: int) -> None:
        caller: Caller = self._subject.caller(self._chance, fiber)
        for _ in range(calls):
            op, record = caller.next()
            caller.ended(op, record, await self._one(fiber, op, record))
            await asyncio.sleep(self._chance.random() * SLEEP_S)

    async def _one(self, fiber: str, op: str, record: str) -> str:
        observe = self._recorder.observer(_WORKER, fiber)
        call = partial(self._recorder.call, _WORKER, fiber, op, record)
        if self._subject.module == "DeadTasks" and op != self._subject.first:
            observe = _from_its_turn(observe, call)
        else:
            call()
        error: BaseException | None = None
        program = self._subject.program(self._programs, op, record)
        try:
            await drive(program, self._fs, observe)
        except (StorageError, DeadTasksLockTimeout) as raised:
            error = raised
        outcome = outcome_of(error)
        self._recorder.returned(_WORKER, fiber, op, record, outcome)
        return outcome


def _from_its_turn(observe: Observer, call: Callable[[], None]) -> Observer:
    """`observe`, after `call` at the first step that is no wait for a turn. That step takes the
    lock, which changes nothing that an event shows."""
    began = False

    def observed(op: Op[Any], result: object, error: BaseException | None) -> None:
        nonlocal began
        if isinstance(op, Sleep) and op.seconds == turns.NAP_S:
            return
        if not began:
            began = True
            call()
        observe(op, result, error)

    return observed
