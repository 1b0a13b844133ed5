"""The driver for threads: it performs the steps of a program.

asyncio, the simulator, the state-graph tests and the queue have drivers of their own. All of them
move a program on with `Execution`.

Rules of this file
  * A driver performs one op, sends its result (or throws its error) into the program, and repeats.
  * Trace events come from drivers and from nowhere else.
  * An interrupt (Ctrl-C, a signal handler that raises) enters the program at the step in hand, so
    that its clean-up runs. If the step has failed as well, its error is the `__cause__`.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine
from typing import Any, Generic, TypeVar

from lychgate.delivery.programs.fs import Fs
from lychgate.delivery.programs.op import Op, Program

S = TypeVar("S")
R = TypeVar("R")


class Execution(Generic[S, R]):
    """A program that somebody drives. It stands before `step`, or has returned `result`."""

    step: S
    result: R

    def __init__(self, program: Coroutine[S, Any, R]) -> None:
        self.program = program

    def resume(self, value: object = None, error: BaseException | None = None) -> bool:
        """Give the program the result of its step, or the error; False if it has returned.

        The first call begins the program. What the program raises comes out of here, and `step`
        is then the last one that it took.
        """
        try:
            self.step = self.program.send(value) if error is None else self.program.throw(error)
            return True
        except StopIteration as stop:
            self.result = stop.value
            return False

    def close(self) -> None:
        """Drop the program where it stands, as a crash does: it takes no further step."""
        self.program.close()


Observer = Callable[[Op[Any], object, BaseException | None], None]
"""Called after every step with the op, its result and its error: a trace."""


def run(
    program: Program[R],
    fs: Fs,
    observe: Observer | None = None,
    error: BaseException | None = None,
) -> R:
    """Drive a program to its end in this thread; `error` is thrown into it first.

    This loop does by itself what `Execution.resume` does: another function call would make every
    step a tenth slower.
    """
    value: object = None
    while True:
        try:
            while True:
                op = program.send(value) if error is None else program.throw(error)
                try:
                    value, error = op.perform(fs), None
                except BaseException as raised:
                    value, error = None, raised
                if observe is not None:
                    observe(op, value, error)
        except StopIteration as stop:
            result: R = stop.value
            return result
        except BaseException as raised:
            if inspect.getcoroutinestate(program) != inspect.CORO_SUSPENDED:
                raise  # it comes out of the program
            raised.__cause__ = error or raised.__cause__
            error = raised  # an interrupt between two steps
