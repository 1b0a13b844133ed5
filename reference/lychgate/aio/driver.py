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
import inspect
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import copy_context
from typing import TypeVar

from lychgate.aio.threads import in_thread
from lychgate.delivery.programs.driver import Execution, Observer, run
from lychgate.delivery.programs.fs import Fs
from lychgate.delivery.programs.op import Op, Program
from lychgate.errors import LychgateError
from lychgate.queue.driver import Effect, run_here
from lychgate.queue.driver import Program as QueueProgram
from lychgate.queue.job import Item, arguments
from lychgate.queue.task import Current, running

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


async def drive_async(
    program: QueueProgram[R], perform: Callable[[Effect], Awaitable[object]]
) -> R:
    """Drive a program of the queue to its end under asyncio."""
    execution = Execution(program)
    value: object = None
    error: BaseException | None = None
    while execution.resume(value, error):
        value, error = None, None
        try:
            value = await perform(execution.step)
        except GeneratorExit:
            raise  # thrown away, not cancelled
        except BaseException as raised:
            error = raised
    return execution.result


async def run_in_loop(item: Item) -> BaseException | None:
    """Run an `async def` task: what it raised. A cut is no outcome and goes through."""
    token = running.set(Current(item.task_id, item.job.attempts, item.job.retry_of))
    try:
        args, kwargs = arguments(item.job.args, item.job.kwargs)
        result = item.spec.call(*args, **kwargs)
        assert inspect.isawaitable(result), "an async def returns an awaitable"
        await result
    except GeneratorExit:
        raise
    except asyncio.CancelledError as error:
        this = asyncio.current_task()
        if this is not None and this.cancelling():
            raise
        return error  # the task's own doing
    except BaseException as error:
        return error
    finally:
        running.reset(token)
    return None


async def run_in_thread(item: Item) -> BaseException | None:
    """Run a plain function in a thread: what it raised. A cut leaves the thread behind."""
    loop = asyncio.get_running_loop()
    outcome: asyncio.Future[BaseException | None] = loop.create_future()

    def settle(raised: BaseException | None) -> None:
        if not outcome.done():
            outcome.set_result(raised)

    def work() -> None:
        raised = run_here(item)
        with suppress(RuntimeError):  # the loop has closed in the meantime
            loop.call_soon_threadsafe(settle, raised)

    context = copy_context()
    threading.Thread(target=context.run, args=(work,), name=item.task_id, daemon=True).start()
    return await outcome
