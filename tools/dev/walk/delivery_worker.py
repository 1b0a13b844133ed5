"""One process with its delivery queue, and the call that is under way in it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from unittest import mock

from dev.walk.delivery_cells import payload_of
from lychgate.delivery.errors import Result
from lychgate.delivery.format import State
from lychgate.delivery.limits import EMPTY, Capacity, Fill
from lychgate.delivery.operations import DeliveryPrograms
from lychgate.delivery.programs.op import Program
from lychgate.delivery.results import Claimed, Enqueued
from lychgate.delivery.state import ItemIndex
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.starts import PATH
from lychgate_tools.simulator.stepped import SteppedCall

Change = tuple[int, str]
"""A number, and the state that its item goes over to."""


class UnlimitedQueue(DeliveryPrograms):
    """The engine, with everything admitted: that an admitted item finds room is DeliverySpace's."""

    def _recount(self) -> None:
        self._worst, self._stale = EMPTY, False

    def _admitted(self, size: int) -> Fill | None:
        return EMPTY


class DeliveryCall(SteppedCall):
    """One call, between two steps. `change` is None for one that changes no item."""

    def __init__(self, program: Program[Any], name: str, change: Change | None) -> None:
        super().__init__(program, name)
        self.change = change

    def has_wrong_result(self) -> bool:
        """Whether a change returned anything but success, or success with another item."""
        if self.change is None or isinstance(self.result, Exception):
            return False
        sequence: int | None = self.change[0]
        number = sequence
        if isinstance(self.result, Enqueued):
            number = self.result.sequence
        elif isinstance(self.result, Claimed) and self.result.claim is not None:
            number = self.result.claim.sequence
        return result_of(self.result) is not Result.OK or number != sequence


def result_of(answer: object) -> object:
    """The Result in an answer."""
    return getattr(answer, "result", answer)


class DeliveryWorker:
    """A process that runs. `queue` is None where it has no instance: none yet, or none any more."""

    def __init__(self, fs: SimFs, limits: Capacity) -> None:
        self.fs = fs
        self._limits = limits
        self.queue: UnlimitedQueue | None = None
        self.call: DeliveryCall | None = None

    # --- calls ----------------------------------------------------------------------------------

    def open(self) -> None:
        self.queue = UnlimitedQueue(PATH, self._limits, self.fs)
        self._begin("open", None, self.queue.open())

    def begin(self, entry: str) -> None:
        """Begin a call that changes no item."""
        queue = self._instance()
        programs: dict[str, Callable[[], Program[Any]]] = {
            "recover": queue.recover,
            "compact": lambda: queue._in_turn(queue._compact),
            "close": queue.close,
        }
        self._begin(entry, None, programs[entry]())

    def begin_change(self, change: Change) -> object:
        """Begin the call that makes a change; its answer if it takes no step."""
        s, t = change
        queue = self._instance()
        item = queue._index.items.get(s)
        chosen = None if item is None or item.state is State.QUARANTINED else item
        with mock.patch.object(ItemIndex, "choose", return_value=chosen):
            if s > queue._index.high:
                return self._begin("enqueue", change, queue.enqueue(payload_of(s)))
            if t == "c":
                return self._begin("claim", change, queue.claim(1))
            if t == "p":
                return self._begin("retry", change, queue.retry(s, 0, None))
            if t == "-":
                return self._begin("ack", change, queue.ack(s, None))
            return self._begin("quarantine", change, queue.quarantine(s, t, None))

    def _instance(self) -> UnlimitedQueue:
        assert self.queue is not None, "there is an instance"
        return self.queue

    def _begin(self, entry: str, change: Change | None, program: Program[Any]) -> object:
        assert self.call is None, "one call at a time"
        call = DeliveryCall(program, entry, change)
        if call.is_over:
            return call.result
        self.call = call
        return None

    def abandon(self) -> None:
        """Take a call away before its next step, and with it what it has left in memory."""
        if self.call is not None:
            self.call.close()
            queue = self._instance()
            queue._poisoned = queue._closed = False
            self.call = None

    # --- steps ----------------------------------------------------------------------------------

    def take_step(self) -> DeliveryCall | None:
        """Take the step that is next; the call, if that was its end."""
        assert self.call is not None
        return self._after(self.call, self.call.take_step(self.fs))

    def resume(self, result: object, error: OSError | None) -> DeliveryCall | None:
        """Give the call its step's result; the call, if that was its end."""
        assert self.call is not None
        return self._after(self.call, self.call.resume(result, error))

    def _after(self, call: DeliveryCall, goes_on: bool) -> DeliveryCall | None:
        if goes_on:
            return None
        self.call = None
        if call.name == "open" and isinstance(call.result, Exception):
            self.queue = None
        return call
