"""Programs of the engine that are taken step by step, so that anything may happen in between."""

from __future__ import annotations

from asyncio import CancelledError
from typing import Any

from lychgate.delivery.programs.driver import Execution, Observer
from lychgate.delivery.programs.fs import Fs
from lychgate.delivery.programs.op import Op, Program
from lychgate.errors import LychgateError
from lychgate_tools.simulator.fs import SimFs


class SteppedCall(Execution[Op[Any], Any]):
    """A call of a backend that has begun, with its `name` and the record that it is about.

    Once it `is_over`, `result` is what it returned or raised.
    """

    def __init__(self, program: Program[Any], name: str = "", record: str = "") -> None:
        super().__init__(program)
        self.name, self.record = name, record
        self.is_over = not self.resume()

    def resume(self, value: object = None, error: BaseException | None = None) -> bool:
        try:
            self.is_over = not super().resume(value, error)
        except (LychgateError, CancelledError) as raised:
            self.is_over, self.result = True, raised
        return not self.is_over

    def take_step(self, fs: Fs, observe: Observer | None = None) -> bool:
        """Take the step that is next; False if the call is over."""
        value, error = perform(self.step, fs)
        if observe is not None:
            observe(self.step, value, error)
        return self.resume(value, error)


def perform(op: Op[Any], fs: Fs) -> tuple[object, BaseException | None]:
    """Take one step: its result, and the error that the program gets instead."""
    value: object = None
    error: BaseException | None = None
    try:
        value = op.perform(fs)
    except (OSError, CancelledError) as raised:
        error = raised
    if isinstance(fs, SimFs) and fs.is_cancelled:
        cause, error = error, CancelledError()
        error.__cause__ = cause if isinstance(cause, OSError) else None  # as in the drivers
    return value, error


def kill(fs: SimFs, *programs: Execution[Any, Any] | None) -> None:
    """A process is gone: none of its programs takes another step."""
    fs.kill()
    for program in filter(None, programs):
        program.close()
