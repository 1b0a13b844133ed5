"""Effects of the queue's programs, and who makes them.

Rules of this file
  * An effect is a `Call` on the backend or the `Run` of a task. A program awaits it; a driver makes
    it and sends its result, or throws its error, into the program.
  * The thread queue and the asyncio queue drive the same programs, and so do tests, which put a
    crash between any two effects by dropping the program there.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable, Coroutine, Generator
from dataclasses import dataclass
from typing import Any, TypeVar

from lychgate.backend import Call
from lychgate.delivery.programs.driver import Execution
from lychgate.queue.job import Item, arguments
from lychgate.queue.task import Current, running

R = TypeVar("R")


@dataclass(slots=True)
class Run:
    """Run a task. Its result is what the task raised, None if it ended well; never an error."""

    item: Item

    def __await__(self) -> Generator[Run, Any, BaseException | None]:
        outcome: BaseException | None = yield self
        return outcome


Effect = Call[Any] | Run
Program = Coroutine[Effect, Any, R]


def drive(program: Program[R], perform: Callable[[Effect], object]) -> R:
    """Drive a program to its end in this thread."""
    execution = Execution(program)
    value: object = None
    error: BaseException | None = None
    while execution.resume(value, error):
        value, error = None, None
        try:
            value = perform(execution.step)
        except BaseException as raised:
            error = raised
    return execution.result


def run_here(item: Item) -> BaseException | None:
    """Run a task in this thread: what it raised, whatever that is (U9)."""
    token = running.set(Current(item.task_id, item.job.attempts, item.job.retry_of))
    try:
        args, kwargs = arguments(item.job.args, item.job.kwargs)
        result = item.spec.call(*args, **kwargs)
        if inspect.iscoroutine(result):
            asyncio.run(result)
    except BaseException as error:
        return error
    finally:
        running.reset(token)
    return None
