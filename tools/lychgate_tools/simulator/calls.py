"""Turns each step of a workload into calls of the backend's public methods (its facade)."""

from __future__ import annotations

from asyncio import CancelledError
from collections.abc import Generator
from dataclasses import dataclass

from lychgate.core.handoff import give_up
from lychgate.errors import LychgateError
from lychgate_tools.simulator.workload import WorkloadStep


class Violated(Exception):
    """The target violated a guarantee. `kind` names it."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.kind = text.partition(":")[0]


@dataclass(frozen=True, slots=True)
class FacadeCall:
    """Holds one call of a public method of the backend."""

    kind: str
    key: str = ""
    serial: int = 0
    handoff: bool = False


Calls = Generator[FacadeCall, object, None]
"""Such a generator yields calls. The run sends it each result, or throws each error into it."""


class _Handoff:
    """Notes the calls that the core's handoff makes, so that a run can make them in that order."""

    def __init__(self) -> None:
        self.calls: list[FacadeCall] = []

    def add_dead_task(
        self, task_id: str, context: object, error: object, task_class: str, attempts: int
    ) -> None:
        self.calls.append(FacadeCall("add", task_id, attempts))

    def remove_task(self, task_id: str) -> None:
        self.calls.append(FacadeCall("done", task_id, handoff=True))


def calls_of(step: WorkloadStep, serial: int) -> Calls:
    """Yield the calls of one step. A call that fails ends the step."""
    if step.kind == "giveup":
        handoff = _Handoff()
        give_up(handoff, step.key, None, None, "", serial)
        yield from (call for call in handoff.calls)  # A list could not be sent the results.
    elif step.kind == "retry":
        if (yield FacadeCall("find", step.key)) is not None:
            yield FacadeCall("task", f"{step.key}-again", serial)
            yield FacadeCall("sync")
            yield FacadeCall("remove", step.key, handoff=True)
    elif step.kind == "reopen":
        try:
            yield FacadeCall("close")
        except GeneratorExit:  # At interpreter exit, the names below may be gone already.
            raise
        except (LychgateError, CancelledError):
            pass  # The backend is closed even if `close` fails.
        yield FacadeCall("open")
    else:
        yield FacadeCall(step.kind, step.key, serial)
