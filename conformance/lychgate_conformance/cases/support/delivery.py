"""The cases for delivery queues share these helpers."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from lychgate_conformance.adapter.wire import Json
from lychgate_conformance.harness.context import Context
from lychgate_conformance.harness.delivery_queue import (
    LEASE_MS,
    LeasedItem,
    OpenQueue,
    ShownItem,
    result_of,
)
from lychgate_conformance.harness.store import StoreCall
from lychgate_conformance.oracle.delivery import QueueCall, QueueViolation, Span, outcomes
from lychgate_conformance.oracle.delivery_history import did_of
from lychgate_conformance.verdict import Failed

REASONS = ("no such address", "refused by the receiver", "")


def again(queue: OpenQueue, claimed: LeasedItem) -> LeasedItem:
    """Retry a claimed item at once, and return the next claim."""
    if (said := queue.retry(claimed.seq, claimed.receipt)) != "OK":
        raise Failed(f"retry of a claimed item returned {said}")
    return queue.take()


def put_and_take(queue: OpenQueue, payload: bytes = b"x", lease_ms: int = LEASE_MS) -> LeasedItem:
    """Enqueue an item, and claim the next one."""
    queue.put(payload)
    return queue.take(lease_ms)


def put_some(queue: OpenQueue, count: int) -> list[int]:
    """Enqueue items with different payloads, and return their numbers."""
    return [queue.put(b"%d" % n) for n in range(count)]


def only(queue: OpenQueue) -> ShownItem:
    """Return the only item of the queue. Raise Failed if it has more or none."""
    items = queue.items()
    if len(items) != 1:
        raise Failed(f"items shows {len(items)} items, expected one")
    return items[0]


def standing(queue: OpenQueue) -> list[tuple[int, str, int, str | None, bytes]]:
    """Return every item with all its fields but the time."""
    return [(it.seq, it.state, it.attempts, it.reason, it.payload) for it in queue.items()]


def bytes_below(path: Path) -> int:
    """Return the total size of the files below a directory."""
    return sum(it.stat().st_size for it in path.rglob("*") if it.is_file())


class Consumer:
    """Makes random calls and records their history. It knows only what a real consumer would."""

    def __init__(self, context: Context) -> None:
        self._capabilities = context.capabilities
        self._history: list[QueueCall | None] = []
        self._choose = context.rng.randrange
        self._made = 0
        self.claims: list[LeasedItem] = []
        """This holds every claim so far, so that calls can also use old receipts."""

    def call(self, queue: OpenQueue) -> StoreCall:
        """Choose the next call."""
        self._made += 1
        kind = self._choose(10)
        if kind < 3:
            return queue.call("enqueue", b"%d:" % self._made + bytes(self._choose(60)))
        if kind < 6 or not self.claims:
            return queue.call("claim", self._length())
        claimed = self.claims[-1 - self._choose(min(4, len(self.claims)))]
        receipt = claimed.receipt if self._choose(4) else None
        if kind == 6:
            return queue.call("ack", claimed.seq, receipt)
        if kind == 7:
            return queue.call("retry", claimed.seq, receipt, self._length() - 1_000)
        if kind == 8 or not queue.offers("items"):
            reason = REASONS[self._choose(len(REASONS))]
            return queue.call("quarantine", claimed.seq, receipt, reason)
        return queue.call("items")

    def work(self, queue: OpenQueue, count: int) -> None:
        """Make `count` random calls."""
        for _ in range(count):
            result = self._make(queue, self.call(queue))
            if isinstance(result, LeasedItem):
                self.claims.append(result)

    def look(self, queue: OpenQueue) -> None:
        if queue.offers("items"):
            self._make(queue, queue.call("items"))

    def _make(self, queue: OpenQueue, call: StoreCall) -> object:
        before = queue.now_ms
        reply = queue.ask(call)
        self.note([call], [reply], (before, queue.now_ms))
        return result_of(call, reply)

    def note(self, calls: Sequence[StoreCall], replies: Sequence[Json], when: Span) -> None:
        """Record calls. The first without a reply may have happened, and later ones have not."""
        self._history += [did_of(*it, when) for it in zip(calls, [*replies, None], strict=False)]

    def judge(self) -> None:
        """Raise Failed if no correct queue could have given the recorded results."""
        found = outcomes(filter(None, self._history), self._capabilities)
        if isinstance(found, QueueViolation):
            raise Failed(str(found))

    def _length(self) -> int:
        return (1_000, 60_000, LEASE_MS)[self._choose(3)]
