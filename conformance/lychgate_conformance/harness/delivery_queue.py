"""A case calls a delivery queue through `OpenQueue`, in whichever process it runs (L1, L15).

Each method checks the shape of its result. Ordinary outcomes such as FULL and CLAIM_LOST are
returned, whereas an error of the queue raises `CallError`. A queue with the feature `clock` gets
its time from the suite. For any other queue, the suite has to sleep.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from functools import partial
from types import NoneType

from lychgate_conformance.adapter.wire import Json, decode, short
from lychgate_conformance.harness.store import Asked, OpenBackend, StoreCall, field_of, value_of
from lychgate_conformance.verdict import Failed

BEGIN_MS = 1_800_000_000_000
"""A clock that the suite sets shows this time when a case begins."""
LEASE_MS = 3_600_000
"""No case lasts as long as this lease or delay."""

FINISHED = ("OK", "ALREADY_DONE", "NOT_FOUND", "NOT_CLAIMED", "CLAIM_LOST")
STATES = ("available", "leased", "delayed", "quarantined")


@dataclass(frozen=True, slots=True)
class LeasedItem:
    """A consumer holds this item under a lease."""

    seq: int
    payload: bytes
    receipt: int | None
    until_ms: int


@dataclass(frozen=True, slots=True)
class ShownItem:
    """The queue lists this item, which is not acked yet."""

    seq: int
    state: str
    attempts: int
    until_ms: int
    reason: str | None
    payload: bytes


class OpenQueue(OpenBackend):
    """This has the methods of one open queue."""

    def __init__(self, worker: Asked, handle: int, now_ms: int | None) -> None:
        super().__init__(worker, handle)
        self._now_ms = now_ms

    def make(self, call: StoreCall) -> object:
        return result_of(call, self.ask(call))

    # --- the calls of the profile ---------------------------------------------------------------

    def enqueue(self, payload: bytes) -> int | str:
        """Return the number of the new item, or FULL or TOO_LARGE if the queue rejects it."""
        result = self.make(self.call("enqueue", payload))
        assert isinstance(result, (int, str))
        return result

    def put(self, payload: bytes) -> int:
        """Enqueue an item, and fail the case if the queue rejects it."""
        result = self.enqueue(payload)
        if isinstance(result, str):
            raise Failed(f"enqueue of {len(payload)} bytes returned {result}")
        return result

    def claim(self, lease_ms: int = LEASE_MS) -> LeasedItem | None:
        """Claim the next item. Return None if no item is available now."""
        claimed = self.make(self.call("claim", lease_ms))
        assert claimed is None or isinstance(claimed, LeasedItem)
        return claimed

    def take(self, lease_ms: int = LEASE_MS) -> LeasedItem:
        """Claim the next item, and fail the case if there is none."""
        claimed = self.claim(lease_ms)
        if claimed is None:
            raise Failed("claim returned EMPTY, although an item is available")
        return claimed

    def ack(self, seq: int, receipt: int | None = None) -> str:
        return str(self.make(self.call("ack", seq, receipt)))

    def retry(self, seq: int, receipt: int | None = None, delay_ms: int = 0) -> str:
        return str(self.make(self.call("retry", seq, receipt, delay_ms)))

    def quarantine(self, seq: int, reason: str, receipt: int | None = None) -> str:
        return str(self.make(self.call("quarantine", seq, receipt, reason)))

    def items(self) -> list[ShownItem]:
        """Return every item that is not acked."""
        found = self.make(self.call("items"))
        assert isinstance(found, list)
        return found

    def recover(self) -> None:
        self.make(self.call("recover"))

    # --- time ---------------------------------------------------------------------------------

    @property
    def sets_time(self) -> bool:
        """Tell whether the suite sets the clock of the queue, so that it need not sleep."""
        return self._now_ms is not None

    @property
    def short_ms(self) -> int:
        """Return a lease that `pass_time` can outlast, but that does not expire by accident."""
        return 60_000 if self._now_ms is not None else 1_500

    @property
    def now_ms(self) -> int:
        """Return the time of the queue, which is the system's unless the suite sets it."""
        return time.time_ns() // 1_000_000 if self._now_ms is None else self._now_ms

    def pass_time(self, length_ms: int) -> None:
        """Advance the clock of the queue. If it has none, sleep a little longer than that."""
        if self._now_ms is None:
            time.sleep(length_ms / 1000 + 0.02)
            return
        self._now_ms += length_ms
        self.make(self.call("clock", self._now_ms))


# --- shapes of results ------------------------------------------------------------------------


def result_of(call: StoreCall, reply: Json) -> object:
    """Return the result of a call, with its shape checked. Raise CallError for an error."""
    value = value_of(call, reply)
    match call.method:
        case "enqueue":
            return _enqueued(value)
        case "claim":
            return _claimed(value)
        case "ack" | "retry":
            return _word(call.method, value, FINISHED)
        case "quarantine":  # A queue may reject a long reason.
            return _word(call.method, value, (*FINISHED, "TOO_LARGE"))
        case "items":
            return items_of(value)
        case _:
            return None


def _word(method: str, value: Json, words: tuple[str, ...]) -> str:
    result = value.get("result") if isinstance(value, dict) else None
    if result not in words:
        raise Failed(f"{method} returned {short(decode(value))}, not one of {', '.join(words)}")
    return str(result)


def _enqueued(value: Json) -> int | str:
    result = _word("enqueue", value, ("OK", "FULL", "TOO_LARGE"))
    return field_of("enqueue returned", value, "seq", int) if result == "OK" else result


def _claimed(value: Json) -> LeasedItem | None:
    if _word("claim", value, ("OK", "EMPTY")) == "EMPTY":
        return None
    field = partial(field_of, "claim returned", value)
    receipt, until_ms = field("receipt", int, NoneType), field("lease_until_ms", int)
    return LeasedItem(field("seq", int), field("payload", bytes), receipt, until_ms)


def items_of(value: Json) -> list[ShownItem]:
    """Convert the reply to `items`. Raise Failed if it is not a list."""
    if not isinstance(value, list):
        raise Failed(f"items returned {short(decode(value))} instead of a list")
    return [_item(it) for it in value]


def _item(value: Json) -> ShownItem:
    state = value.get("state") if isinstance(value, dict) else None
    if state not in STATES:
        raise Failed(f"items has {short(decode(value))}; a state is one of {', '.join(STATES)}")
    field = partial(field_of, "items returned", value)
    seq, attempts, until_ms = (field(it, int) for it in ("seq", "attempts", "until_ms"))
    reason = field("reason", str, NoneType)
    return ShownItem(seq, str(state), attempts, until_ms, reason, field("payload", bytes))
