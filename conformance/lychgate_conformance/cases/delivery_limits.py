"""These cases of level 0 test the limits of a delivery queue, and how it reclaims space."""

from __future__ import annotations

from typing import Any

from lychgate_conformance.blackbox.delivery_checker import bytes_max, is_log
from lychgate_conformance.cases.support.delivery import (
    again,
    bytes_below,
    only,
    put_and_take,
    put_some,
    standing,
)
from lychgate_conformance.harness.assertions import expect, expect_equal, rejected
from lychgate_conformance.harness.case import CaseGroup
from lychgate_conformance.harness.context import Context
from lychgate_conformance.harness.delivery_queue import OpenQueue

case = CaseGroup("", profile="delivery")

SMALL: dict[str, Any] = {
    "items_max": 40,
    "payload_bytes_max": 200,
    "segment_bytes": 1_500,
    "segments_max": 3,
}
"""With these limits, a few dozen calls fill the queue."""
REASON_BYTES_MAX = 4096


@case("L0-QROOM-001", "enqueue returns FULL at the limit of items", "L6", "limits")
def too_many(context: Context) -> None:
    queue = context.open_queue(items_max=3)
    seqs = put_some(queue, 3)
    expect_equal("the fourth", queue.enqueue(b"fourth"), "FULL")
    expect_equal("the items", [it.seq for it in queue.items()], seqs)
    claimed = queue.take()
    queue.ack(claimed.seq, claimed.receipt)
    seq = queue.put(b"fifth")
    expect(seq > max(seqs), f"the next item has the number {seq}")
    if context.capabilities.dense_numbers:
        expect_equal("the next number: a rejection uses none", seq, max(seqs) + 1)


@case("L0-QROOM-002", "a payload over its limit is rejected, and takes no room", "L6", "limits")
def too_large(context: Context) -> None:
    queue = context.open_queue(payload_bytes_max=100)
    first = queue.put(b"x" * 100)
    expect_equal("101 bytes", queue.enqueue(b"x" * 101), "TOO_LARGE")
    expect_equal("the item", only(queue).seq, first)
    second = queue.put(b"y")
    if context.capabilities.dense_numbers:
        expect_equal("the next number: a rejection uses none", second, first + 1)


@case("L0-QROOM-003", "a reason that is too long is cut, and not rejected", "L8", "limits")
def long_reason(context: Context) -> None:
    queue = context.open_queue(payload_bytes_max=100)
    for text in ("r" * 500, "é" * 99):
        claimed = put_and_take(queue)
        expect_equal("quarantine", queue.quarantine(claimed.seq, text, claimed.receipt), "OK")
        kept = queue.items()[-1].reason or ""
        expect(text.startswith(kept), "the reason kept is not the beginning of the one given")
        size = len(kept.encode())
        expect(98 <= size <= 100, f"{size} bytes of the reason are kept; the budget is 100")
    queue = context.open_queue(context.root / "large", payload_bytes_max=10_000)
    claimed = put_and_take(queue)
    queue.quarantine(claimed.seq, "r" * 9_000, claimed.receipt)
    expect_equal("bytes kept of 9000", len(only(queue).reason or ""), REASON_BYTES_MAX)


@case(
    "L0-QROOM-004",
    "acked items do not stay in the files for ever",
    "L7",
    "reclaims_space, uses_path",
)
def acked_is_reclaimed(context: Context) -> None:
    limits = SMALL if context.capabilities.limits else {}
    queue = context.open_queue(**limits)
    kept = queue.put(b"kept")
    first = queue.take()
    queue.quarantine(first.seq, "kept", first.receipt)
    for _ in range(150):
        claimed = put_and_take(queue, bytes(200))
        expect_equal("ack", queue.ack(claimed.seq, claimed.receipt), "OK")
    expect_equal("what is left", only(queue).seq, kept)
    size = bytes_below(context.path)
    expect(size < 40_000, f"one item is left, but the files have {size} bytes")


@case(
    "L0-QROOM-005",
    "the history of retries does not stay in the files for ever",
    "L7",
    "reclaims_space, uses_path",
)
def retries_are_reclaimed(context: Context) -> None:
    limits = SMALL if context.capabilities.limits else {}
    queue = context.open_queue(**limits)
    queue.put(b"other")
    claimed = put_and_take(queue, bytes(150))
    for _ in range(250):
        claimed = again(queue, claimed)
    expect_equal(
        "attempts", queue.items()[0].attempts, 250 + (context.capabilities.attempts == "claims")
    )
    size = bytes_below(context.path)
    expect(size < 40_000, f"two items are left, but the files have {size} bytes")


def fill(queue: OpenQueue, size: int) -> list[int]:
    """Enqueue items until the queue is full, and return their numbers."""
    seqs: list[int] = []
    while isinstance(seq := queue.enqueue(bytes(size)), int) and len(seqs) < 1000:
        seqs.append(seq)
    expect_equal("the result of the last enqueue", seq, "FULL")
    return seqs


@case(
    "L0-QROOM-006",
    "even a full queue can claim, retry and quarantine every item",
    "L9",
    "limits",
)
def ends_have_room(context: Context) -> None:
    for size in (1, 60, 200):
        queue = context.open_queue(context.root / str(size), **SMALL)
        seqs = fill(queue, size)
        for seq in seqs:
            claimed = queue.take()
            for _ in range(3):
                claimed = again(queue, claimed)
            said = queue.quarantine(claimed.seq, "r" * 200, claimed.receipt)
            expect_equal(f"quarantine of item {seq}", said, "OK")
        kept = [(it.state, it.reason) for it in queue.items()]
        expect(kept == [("quarantined", "r" * 200)] * len(seqs), "a reason or an item is lost")
        queue.close()


@case("L0-QROOM-007", "the log files stay within their size limit", "L12", "disk_bound, uses_path")
def disk_bound(context: Context) -> None:
    queue = context.open_queue(**SMALL)
    bound = bytes_max(SMALL)
    for n in range(300):
        queue.enqueue(bytes(n % 200))
        claimed = queue.claim()
        if claimed is not None:
            end = n % 7
            if end == 0:
                queue.quarantine(claimed.seq, "r" * (n % 200), claimed.receipt)
            elif end < 4:
                queue.ack(claimed.seq, claimed.receipt)
            else:
                queue.retry(claimed.seq, claimed.receipt)
        size = sum(it.stat().st_size for it in context.path.rglob("*") if is_log(it.name))
        expect(size <= bound, f"{size} bytes of log and manifests; the bound is {bound}")


@case(
    "L0-QROOM-008", "a full queue keeps its items, and works again after acks", "L6, L9", "limits"
)
def goes_on(context: Context) -> None:
    queue = context.open_queue(**SMALL)
    seqs = fill(queue, 100)
    before = standing(queue)
    expect_equal("an enqueue", queue.enqueue(bytes(100)), "FULL")
    expect(standing(queue) == before, "a rejected enqueue has changed the queue")
    for seq in seqs:
        claimed = queue.take()
        expect_equal(f"ack of item {seq}", queue.ack(claimed.seq, claimed.receipt), "OK")
    expect_equal("items", queue.items(), [])
    expect(queue.put(bytes(100)) > max(seqs), "a number is given a second time")


@case(
    "L0-QROOM-009", "limits that are too small for the stored items are rejected", "L12", "limits"
)
def smaller_limits(context: Context) -> None:
    queue = context.open_queue(**SMALL)
    seqs = fill(queue, 100)
    before = standing(queue)
    queue.close()
    less = {**SMALL, "segments_max": 1, "segment_bytes": 400}
    error = rejected(lambda: context.open_queue(**less))
    expect(error is not None, f"{len(seqs)} items were opened under limits that cannot hold them")
    expect(error is not None and error.definite is not False, f"the rejection: {error}")
    expect(standing(context.open_queue(**SMALL)) == before, "the rejected open changed the queue")
