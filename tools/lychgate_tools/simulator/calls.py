"""Facade calls as values: what a step of a workload is made of."""

from __future__ import annotations

from asyncio import CancelledError
from collections.abc import Generator
from dataclasses import dataclass

from lychgate.errors import LychgateError
from lychgate_tools.simulator.workload import WorkloadStep


class Violated(Exception):
    """The target violated a guarantee. `kind` names it."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.kind = text.partition(":")[0]


@dataclass(frozen=True, slots=True)
class FacadeCall:
    """One call of the facade. `args` are those that a queue gives, in the place of our own."""

    kind: str
    key: str = ""
    serial: int = 0
    handoff: bool = False
    args: tuple[object, ...] = ()


Calls = Generator[FacadeCall, object, None]
"""Yields calls, is sent their results or thrown their errors."""


def calls_of(step: WorkloadStep, serial: int) -> Calls:
    """The facade calls of a plain step; a call that fails ends the step."""
    if step.kind == "giveup":
        yield FacadeCall("add", step.key, serial)
        yield FacadeCall("done", step.key, handoff=True)
    elif step.kind == "retry":
        if (yield FacadeCall("find", step.key)) is not None:
            yield FacadeCall("task", f"{step.key}-again", serial)
            yield FacadeCall("sync")
            yield FacadeCall("remove", step.key, handoff=True)
    elif step.kind == "reopen":
        try:
            yield FacadeCall("close")
        except GeneratorExit:  # perhaps at exit, when the names below are gone
            raise
        except (LychgateError, CancelledError):
            pass  # closed all the same
        yield FacadeCall("open")
    else:
        yield FacadeCall(step.kind, step.key, serial)
