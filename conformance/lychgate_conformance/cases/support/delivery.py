"""Shared by the cases for delivery queues."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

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
from lychgate_conformance.protocol.wire import Json
from lychgate_conformance.verdict import Failed

REASONS = ("no such address", "refused by the receiver", "")


def again(queue: OpenQueue, claimed: LeasedItem) -> LeasedItem:
    """The same item claimed a second time, after its first claim was given back."""
    if (said := queue.retry(claimed.seq, claimed.receipt)) != "OK":
        raise Failed(f"retry of a claimed item returned {said}")
    return queue.take()


def put_and_take(queue: OpenQueue, payload: bytes = b"x", lease_ms: int = LEASE_MS) -> LeasedItem:
    """Enqueues an item, and claims the next one."""
    queue.put(payload)
    return queue.take(lease_ms)


def put_some(queue: OpenQueue, count: int) -> list[int]:
    """Enqueues items with different payloads; their numbers."""
    return [queue.put(b"%d" % n) for n in range(count)]


def only(queue: OpenQueue) -> ShownItem:
    """The one item that there is."""
    items = queue.items()
    if len(items) != 1:
        raise Failed(f"items shows {len(items)} items, and there is one")
    return items[0]


def standing(queue: OpenQueue) -> list[tuple[int, str, int, str | None, bytes]]:
    """Every item with all of it but its time."""
    return [(it.seq, it.state, it.attempts, it.reason, it.payload) for it in queue.items()]


def bytes_below(path: Path) -> int:
    """The sizes of all files below a directory, added up."""
    return sum(it.stat().st_size for it in path.rglob("*") if it.is_file())


class Consumer:
    """Makes random calls, and keeps their history; knows of the queue what a consumer would."""

    def __init__(self, context: Context) -> None:
        self._claimed = context.capabilities
        self._history: list[QueueCall | None] = []
        self._choose = context.rng.randrange
        self._made = 0
        self.claims: list[LeasedItem] = []
        """Every claim that was ever given, old ones included."""

    def call(self, queue: OpenQueue) -> StoreCall:
        """The next call."""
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
        """Makes so many calls."""
        for _ in range(count):
            answer = self._make(queue, self.call(queue))
            if isinstance(answer, LeasedItem):
                self.claims.append(answer)

    def look(self, queue: OpenQueue) -> None:
        if queue.offers("items"):
            self._make(queue, queue.call("items"))

    def _make(self, queue: OpenQueue, call: StoreCall) -> object:
        before = queue.now_ms
        reply = queue.ask(call)
        self.note([call], [reply], (before, queue.now_ms))
        return result_of(call, reply)

    def note(self, calls: Sequence[StoreCall], replies: Sequence[Json], when: Span) -> None:
        """The first call without a reply may have happened, those after it have not."""
        self._history += [did_of(*it, when) for it in zip(calls, [*replies, None], strict=False)]

    def judge(self) -> None:
        """Failed when what was seen cannot have happened."""
        if isinstance(
            found := outcomes(filter(None, self._history), self._claimed), QueueViolation
        ):
            raise Failed(str(found))

    def _length(self) -> int:
        return (1_000, 60_000, LEASE_MS)[self._choose(3)]
