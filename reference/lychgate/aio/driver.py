"""The drivers for asyncio: of steps (see `programs/driver.py`), and of the queue
(`queue/driver.py`).

Rules of this file
  * Cancellation enters a program only while it waits for the disk. A call that a thread
    has begun is always waited for: its descriptor must not be closed under it.
  * A second cancellation does not disturb the clean-up after the first one, because some
    libraries cancel a task again in every round of the loop.
  * If an asyncio task is thrown away unfinished, the clean-up of its program still runs.
"""

from __future__ import annotations

import asyncio
from typing import TypeVar

from lychgate.aio.threads import in_thread
from lychgate.delivery.programs.driver import Execution, Observer, run
from lychgate.delivery.programs.fs import Fs
from lychgate.delivery.programs.op import Op, Program
from lychgate.errors import LychgateError

R = TypeVar("R")


async def drive(program: Program[R], fs: Fs, observe: Observer | None = None) -> R:
    """Drive a program to its end under asyncio.

    Only the ops that wait for the disk (fsyncs, in a thread) let other tasks run. Every
    other call is made in the loop, which it blocks for as long as the page cache takes.
    """
    execution = Execution(program)
    value: object = None
    error: BaseException | None = None
    is_cancelled = False
    while execution.resume(value, error):
        op, is_cancelled = execution.step, is_cancelled or isinstance(error, asyncio.CancelledError)
        value, error = None, None
        try:
            if op.waits_for_disk:
                value = await _in_thread(op, fs, is_cancelled)
            else:
                value = op.perform(fs)
        except GeneratorExit:
            # This task is thrown away, not cancelled. Nothing can be awaited any more, but the lock
            # must not stay taken for as long as the process lives.
            try:
                run(program, fs, observe, asyncio.CancelledError())
            except (asyncio.CancelledError, LychgateError):
                pass
            raise
        except BaseException as raised:
            error = raised
        if observe is not None:
            observe(op, value, error)
    return execution.result


async def _in_thread(op: Op[R], fs: Fs, is_cancelled: bool) -> R:
    call = in_thread(op.perform, fs)
    cancelled: asyncio.CancelledError | None = None
    while not call.done():
        try:
            await asyncio.wait([call])
        except asyncio.CancelledError as raised:
            cancelled = raised
    if cancelled is not None and not is_cancelled:
        raise cancelled from call.exception()
    return call.result()
