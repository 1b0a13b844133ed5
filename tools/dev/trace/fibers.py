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
from collections.abc import Callable
from functools import partial
from itertools import islice
from random import Random
from typing import Any, TextIO

from dev.trace.recorder import SLEEP_S, TraceRecorder, outcome_of
from lychgate.aio.driver import drive
from lychgate.delivery.programs.driver import Observer
from lychgate.delivery.programs.op import Op
from lychgate.delivery.programs.os_fs import OsFs
from lychgate.delivery.programs.steps import Sleep
from lychgate.disk import turns

_WORKER = "w1"


def record(out: TextIO, seed: int, calls: int, kind: type[TraceRecorder], fibers: int = 4) -> int:
    """Let the fibers make `calls` calls each and write the trace; how many steps it has."""
    source = f"asyncio on real files, seed {seed}, {fibers} fibers of {calls} calls"
    fs, chance = OsFs(), Random(seed)

    async def one(fiber: str, op: str, record: str) -> None:
        observe: Observer = partial(recorder.step, _WORKER, fiber)
        call = partial(recorder.call, _WORKER, fiber, op, record)
        if kind.module == "DeadTasks" and op != kind.first:
            observe = _from_its_turn(observe, call)
        else:
            call()
        outcome = await drive(outcome_of(kind.program(store, op, record)), fs, observe)
        recorder.returned(_WORKER, fiber, op, record, outcome)

    async def caller(fiber: str) -> None:
        for op, record in islice(kind.calls(chance, fiber), calls):
            await one(fiber, op, record)
            await asyncio.sleep(chance.random() * SLEEP_S)

    async def process() -> None:
        await one("f1", kind.first, "")
        await asyncio.gather(*(caller(f"f{number}") for number in range(1, fibers + 1)))
        if kind.last:
            await one("f1", kind.last, "")

    with kind.on_real_files(out, source) as (recorder, directory):
        store = kind.store(directory, fs)
        if kind.restarts:
            recorder.event("Restart", _WORKER)
        try:
            asyncio.run(process())
        finally:
            fs.close_all()
    return recorder.steps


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
