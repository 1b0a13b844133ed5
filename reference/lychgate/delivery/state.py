"""Computes the items of a delivery queue from its records. It does no I/O.

Recovery and the running queue both change the index through `apply`, so a recovery finds exactly
the state that the last instance had. `apply` replaces an item by a new object, because other
threads may be looking at the old one.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from heapq import heappop, heappush
from typing import NamedTuple

from lychgate.delivery.format import (
    OVERHEAD_BYTES,
    Bad,
    ItemBody,
    Kind,
    Place,
    Record,
    State,
    parse_claim,
    parse_item,
    parse_retry,
)
from lychgate.delivery.limits import Capacity, holds, item_size, worst_size

STALE_MAX = 1000
"""The heaps are rebuilt when they have this many entries, besides four for each item."""


@dataclass(slots=True)
class LiveItem:
    """One item. Its payload stays on the disk, in the record at `place`.

    `until_ms` and `length_ms` describe its lease if it is claimed, and its delay if it is pending.
    """

    sequence: int
    state: State
    attempts: int
    until_ms: int
    length_ms: int
    reason: bytes
    place: Place
    record_bytes: int
    payload_bytes: int

    @property
    def size(self) -> int:
        """Return the size of the record that a compaction would write for this item."""
        return item_size(self.payload_bytes, len(self.reason))

    def worst(self, limits: Capacity) -> int:
        """Return the bytes that the queue reserves for this item, whatever happens to it."""
        quarantined = self.state is State.QUARANTINED
        return worst_size(limits, self.payload_bytes, len(self.reason), quarantined)

    def available(self, now_ms: int) -> bool:
        """Return True if the item can be claimed."""
        if self.state is State.QUARANTINED:
            return False
        return not holds(self.until_ms, self.length_ms, now_ms)


class Move(NamedTuple):
    """The place and the size of an item's record in a new generation."""

    sequence: int
    place: Place
    record_bytes: int


class ItemIndex:
    """The items of a queue, and the highest sequence number that was ever used."""

    def __init__(self, high: int = 0) -> None:
        self.items: dict[int, LiveItem] = {}
        self.high = high
        self.events = 0  # This counts the records of the generation.

        # Two heaps spare `choose` a scan. An item waits in `_timed` as (until_ms, sequence), and
        # its number moves to `_ready` at that time. A change keeps the item's old entries,
        # so `choose` checks each entry against `items`.
        self._ready: list[int] = []
        self._timed: list[tuple[int, int]] = []
        self._latest_ms = 0  # This is the latest time at which we chose, or a lease or delay began.

    # --- applying records ---------------------------------------------------------------------

    def apply(self, record: Record) -> Bad | None:
        """Apply one record. If it cannot follow the earlier ones, return what is wrong with it."""
        wrong = self._apply(record)
        if wrong:
            return Bad(record.place.offset, wrong)
        self.events = record.event
        return None

    def _apply(self, record: Record) -> str:
        """Apply a record and return "", or else return why it cannot follow the earlier ones."""
        if record.event != self.events + 1:
            return f"event {record.event} where event {self.events + 1} belongs"
        if record.kind is Kind.ITEM:
            return self._add(record)

        item = self.items.get(record.sequence)
        if item is None or item.state is State.QUARANTINED:
            return f"an event about item {record.sequence}, which is not there to change"
        if record.kind is Kind.CLAIM:
            return self._claim(item, record.body)

        # A retry, a quarantine and an ack each end a claim.
        if item.state is not State.CLAIMED:
            return f"an event about item {record.sequence}, which is not claimed"
        if record.kind is Kind.RETRY:
            return self._retry(item, record.body)
        if record.kind is Kind.QUARANTINE:
            self.items[item.sequence] = replace(item, state=State.QUARANTINED, reason=record.body)
            return ""

        assert record.kind is Kind.ACK
        if record.body:
            return "an ack with a body"
        del self.items[item.sequence]
        return ""

    def _add(self, record: Record) -> str:
        """Add the item of a record and return "", or else return what is wrong with the record."""
        body = parse_item(record.body)
        if body is None:
            return "an item whose body cannot be parsed"

        last = next(reversed(self.items), 0)  # The items are in the order of their numbers.
        if record.sequence <= last or not record.sequence:
            return f"item {record.sequence} after item {last}"

        item = _item(record, body)
        self.high = max(self.high, item.sequence)
        self._put(item)
        return ""

    def _claim(self, item: LiveItem, body: bytes) -> str:
        """Give an item the lease in a record's body and return "", or else say what is wrong."""
        claim = parse_claim(body)
        if claim is None or claim.attempt != item.attempts + 1:
            return f"a claim of item {item.sequence} that does not follow its last one"

        claimed = replace(
            item,
            state=State.CLAIMED,
            attempts=claim.attempt,
            until_ms=claim.until_ms,
            length_ms=claim.length_ms,
        )
        self._put(claimed)
        return ""

    def _retry(self, item: LiveItem, body: bytes) -> str:
        retry = parse_retry(body)
        if retry is None:
            return "a retry whose body cannot be parsed"
        until_ms, length_ms = retry
        self._put(replace(item, state=State.PENDING, until_ms=until_ms, length_ms=length_ms))
        return ""

    def moved(self, moves: list[Move]) -> None:
        """Note the place and the size of each item's record in a new generation."""
        for sequence, place, size in moves:
            item = self.items[sequence]
            item.place, item.record_bytes = place, size
        self.events = len(moves)

    # --- choosing -----------------------------------------------------------------------------

    def _put(self, item: LiveItem) -> None:
        """Add or replace an item, and note when its lease or delay ends."""
        self.items[item.sequence] = item
        heappush(self._timed, (item.until_ms, item.sequence))
        began_ms = item.until_ms - item.length_ms
        self._latest_ms = max(self._latest_ms, began_ms)

        # The item's older entries stay in the heaps, until too many have piled up.
        if len(self._timed) + len(self._ready) > 4 * len(self.items) + STALE_MAX:
            self._rebuild_heaps()

    def _rebuild_heaps(self) -> None:
        """Rebuild the heaps without stale entries, so that memory depends only on the items."""
        self._timed = sorted((item.until_ms, item.sequence) for item in self.items.values())
        self._ready = []
        begins = (item.until_ms - item.length_ms for item in self.items.values())
        self._latest_ms = max(begins, default=0)

    def choose(self, now_ms: int) -> LiveItem | None:
        """Return the item with the lowest number among those that can be claimed, or None.

        `_timed` is a heap of (until_ms, sequence). At that time, the number moves to `_ready`.
        """
        if now_ms < self._latest_ms:  # The clock was set back, so we check every lease again.
            self._rebuild_heaps()
            self._ready = [item.sequence for item in self.items.values() if item.available(now_ms)]
        self._latest_ms = now_ms

        while self._timed:
            until_ms, sequence = self._timed[0]
            if until_ms > now_ms:
                break
            # We push before we pop, so that no interrupt loses the item.
            heappush(self._ready, sequence)
            heappop(self._timed)

        while self._ready:
            item = self.items.get(self._ready[0])
            if item is not None and item.available(now_ms):
                return item
            heappop(self._ready)  # The entry is stale. The item has a newer one, or is gone.
        return None

    # --- numbers ------------------------------------------------------------------------------

    def snapshot(self) -> list[LiveItem]:
        """Return all items. Any thread may call this, because `list` copies them atomically."""
        return list(self.items.values())

    def counts(self, now_ms: int) -> dict[str, int]:
        """Return how many items are in each state."""
        items = self.snapshot()
        found = {f"items_{state}": 0 for state in ("available", "leased", "delayed", "quarantined")}
        for item in items:
            if item.state is State.QUARANTINED:
                found["items_quarantined"] += 1
            elif item.available(now_ms):
                found["items_available"] += 1
            elif item.state is State.CLAIMED:
                found["items_leased"] += 1
            else:
                found["items_delayed"] += 1
        return {"items": len(items), **found}


def _item(record: Record, body: ItemBody) -> LiveItem:
    """Return what memory keeps of an item: its state, and where to find its payload."""
    return LiveItem(
        record.sequence,
        body.state,
        body.attempts,
        body.until_ms,
        body.length_ms,
        body.reason,
        record.place,
        record_bytes=record.size,
        payload_bytes=len(body.payload),
    )


def record_size(body: int) -> int:
    """Return the size of a record whose body has this many bytes."""
    return OVERHEAD_BYTES + body
