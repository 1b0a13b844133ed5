"""These cases of level 0 enqueue, claim, ack, retry and quarantine items of a delivery queue."""

from __future__ import annotations

from lychgate_conformance.cases.support.delivery import (
    Consumer,
    again,
    only,
    put_and_take,
    put_some,
    standing,
)
from lychgate_conformance.harness.assertions import expect, expect_equal
from lychgate_conformance.harness.case import CaseGroup
from lychgate_conformance.harness.context import Context
from lychgate_conformance.harness.delivery_queue import OpenQueue

case = CaseGroup("", profile="delivery")

ANY_BYTES = bytes(range(256)) + b"\r\n\0" + b"\xff" * 7


@case("L0-QPUT-001", "payloads of any bytes come back as they were", "L1, L2")
def payloads(queue: OpenQueue) -> None:
    sent = [ANY_BYTES, b"\0", b"{}\n", b"\x80" * 33, ANY_BYTES * 100]
    seqs = [queue.put(payload) for payload in sent]
    expect_equal("the payloads shown", [it.payload for it in queue.items()], sent)
    claimed = sorted((queue.take() for _ in sent), key=lambda it: it.seq)
    expect_equal("the numbers claimed", [it.seq for it in claimed], seqs)
    expect_equal("the payloads claimed", [it.payload for it in claimed], sent)


@case("L0-QPUT-002", "a new queue is empty", "L1, L15")
def empty(queue: OpenQueue) -> None:
    expect_equal("items", queue.items(), [])
    expect_equal("claim", queue.claim(), None)


@case("L0-QPUT-003", "item numbers rise, and are not reused after an ack", "L7")
def numbers_rise(queue: OpenQueue) -> None:
    given: list[int] = []
    for n in range(12):
        given.append(queue.put(b"%d" % n))
        while n % 3 == 2 and (claimed := queue.claim()) is not None:
            expect_equal("ack", queue.ack(claimed.seq, claimed.receipt), "OK")
    expect(given == sorted(set(given)) and given[0] > 0, f"the numbers given are {given}")


@case("L0-QPUT-004", "item numbers have no gaps", "L6", "dense_numbers")
def numbers_are_dense(queue: OpenQueue) -> None:
    first = queue.put(b"first")
    claimed = queue.take()
    queue.ack(claimed.seq, claimed.receipt)
    expect_equal("the numbers", [queue.put(b"x") for _ in range(3)], [first + n for n in (1, 2, 3)])


@case("L0-QPUT-005", "the queue keeps all its files in its directory", "L10", "uses_path")
def files(context: Context, queue: OpenQueue) -> None:
    queue.put(b"x")
    there = sorted(it.name for it in context.root.iterdir())
    expect_equal("the entries next to its directory", there, [context.path.name])
    expect(any(context.path.iterdir()), "its directory is empty, although it holds an item")


@case("L0-QPUT-006", "enqueuing the same payload twice makes two items", "L1")
def twice(queue: OpenQueue) -> None:
    first, second = queue.put(b"same"), queue.put(b"same")
    expect(first != second, f"both have the number {first}")
    claimed = queue.take()
    expect_equal("ack", queue.ack(claimed.seq, claimed.receipt), "OK")
    expect_equal("the item that is left", only(queue).payload, b"same")


@case("L0-QPUT-007", "queues in two directories are independent", "L1, L3")
def two_queues(context: Context) -> None:
    one, other = (context.open_queue(context.root / name) for name in ("one", "other"))
    one.put(b"one")
    expect_equal("the items of the second queue", other.items(), [])
    other.put(b"other")
    expect_equal("the claim from the first queue", one.take().payload, b"one")
    expect_equal("the claim from the second queue", other.take().payload, b"other")


# --- claiming ---------------------------------------------------------------------------------


@case("L0-QCLAIM-001", "an item cannot be claimed again while its lease lasts", "L1, L5")
def leased(queue: OpenQueue) -> None:
    queue.put(b"x")
    queue.take(queue.short_ms)
    expect_equal("a second claim", queue.claim(), None)
    expect_equal("its state", only(queue).state, "leased")


@case(
    "L0-QCLAIM-002", "items are claimed in the order of their numbers", "L1", "claim_order=number"
)
def in_order(queue: OpenQueue) -> None:
    seqs = put_some(queue, 15)
    expect_equal("the order", [queue.take().seq for _ in seqs], seqs)


@case("L0-QCLAIM-003", "an item whose lease has expired can be claimed again", "L5")
def runs_out(queue: OpenQueue) -> None:
    seq = queue.put(b"x")
    queue.take(queue.short_ms)
    queue.pass_time(queue.short_ms)
    expect_equal("its state", only(queue).state, "available")
    claimed = queue.take()
    expect_equal("the item", (claimed.seq, claimed.payload), (seq, b"x"))


@case("L0-QCLAIM-004", "each claim has a receipt of its own", "L5", "receipts")
def receipts_differ(queue: OpenQueue) -> None:
    claimed = put_and_take(queue)
    seen = [claimed.receipt]
    for _ in range(4):
        claimed = again(queue, claimed)
        seen.append(claimed.receipt)
    expect(None not in seen and len(set(seen)) == 5, f"the receipts are {seen}")


@case(
    "L0-QCLAIM-005",
    "a retried item is claimed before later items",
    "L1",
    "claim_order=number",
)
def back_in_order(queue: OpenQueue) -> None:
    seqs = put_some(queue, 3)
    first, second = queue.take(), queue.take()
    expect_equal("retry", queue.retry(second.seq, second.receipt), "OK")
    expect_equal("retry", queue.retry(first.seq, first.receipt), "OK")
    expect_equal("the order", [queue.take().seq for _ in seqs], seqs)


@case("L0-QCLAIM-006", "a claim tells when its lease ends", "L5, L15")
def lease_ends(queue: OpenQueue) -> None:
    queue.put(b"x")
    before = queue.now_ms
    claimed = queue.take(90_000)
    late, early = claimed.until_ms - queue.now_ms, claimed.until_ms - before
    expect(late <= 90_000 <= early, f"a lease of 90000 ms ends {early} ms after the claim")
    expect_equal("what items shows", only(queue).until_ms, claimed.until_ms)


@case("L0-QCLAIM-007", "an item is not claimed before its delay is over", "L1, L15")
def delayed(queue: OpenQueue) -> None:
    seq = queue.put(b"x")
    claimed = queue.take()
    expect_equal("retry", queue.retry(seq, claimed.receipt, queue.short_ms), "OK")
    expect_equal("claim", queue.claim(), None)
    expect_equal("its state", only(queue).state, "delayed")
    queue.pass_time(queue.short_ms)
    expect_equal("the item claimed", queue.take().seq, seq)


@case("L0-QCLAIM-008", "attempts counts the claims of an item", "L5, L7", "attempts=claims")
def counted(queue: OpenQueue) -> None:
    queue.put(b"x")
    expect_equal("attempts before", only(queue).attempts, 0)
    claimed = queue.take()
    for count in (1, 2, 3):
        expect_equal("attempts", only(queue).attempts, count)
        claimed = again(queue, claimed)


@case("L0-QCLAIM-011", "attempts counts the retries of an item", "L5, L7", "attempts=retries")
def retries_counted(queue: OpenQueue) -> None:
    claimed = put_and_take(queue)
    for count in (0, 1, 2):
        expect_equal("attempts", only(queue).attempts, count)
        claimed = again(queue, claimed)


@case("L0-QCLAIM-009", "listing the items changes nothing", "L1")
def looking(queue: OpenQueue) -> None:
    put_some(queue, 3)
    queue.take()
    before = queue.items()
    expect_equal("items, looked at again", queue.items() == before, True)
    expect_equal(
        "items that can still be claimed",
        [bool(queue.claim()) for _ in range(3)],
        [True, True, False],
    )


@case("L0-QCLAIM-010", "a leased, delayed or quarantined item cannot be claimed", "L1, L8")
def nothing_left(queue: OpenQueue) -> None:
    put_some(queue, 3)
    queue.take()
    second, third = queue.take(), queue.take()
    queue.retry(second.seq, second.receipt, 600_000)
    queue.quarantine(third.seq, "no", third.receipt)
    expect_equal("claim", queue.claim(), None)
    states = sorted(it.state for it in queue.items())
    expect_equal("the states", states, ["delayed", "leased", "quarantined"])


# --- ending -----------------------------------------------------------------------------------


@case("L0-QEND-001", "an item that was acked is gone", "L1")
def acked(queue: OpenQueue) -> None:
    queue.put(b"one")
    claimed = put_and_take(queue, b"two", lease_ms=queue.short_ms)
    expect_equal("ack", queue.ack(claimed.seq, claimed.receipt), "OK")
    queue.pass_time(queue.short_ms)
    left = only(queue)
    expect(left.seq != claimed.seq, "items shows the item that was acked")
    expect_equal("what is claimed", queue.take().seq, left.seq)
    expect_equal("what is claimed after it", queue.claim(), None)


@case("L0-QEND-002", "a second ack returns ALREADY_DONE", "L1, L15")
def acked_twice(queue: OpenQueue) -> None:
    claimed = put_and_take(queue)
    expect_equal("ack", queue.ack(claimed.seq, claimed.receipt), "OK")
    expect_equal("ack again", queue.ack(claimed.seq, claimed.receipt), "ALREADY_DONE")
    expect_equal("retry", queue.retry(claimed.seq, claimed.receipt), "ALREADY_DONE")
    expect_equal("quarantine", queue.quarantine(claimed.seq, "no"), "ALREADY_DONE")
    expect_equal("items", queue.items(), [])


@case("L0-QEND-003", "a retried item keeps its payload", "L1, L7")
def given_back(queue: OpenQueue) -> None:
    claimed = put_and_take(queue, ANY_BYTES)
    expect_equal("retry", queue.retry(claimed.seq, claimed.receipt), "OK")
    expect_equal("its state", only(queue).state, "available")
    expect_equal("the payload", queue.take().payload, ANY_BYTES)


@case("L0-QEND-004", "a quarantined item keeps its payload and the reason", "L1, L8")
def set_aside(context: Context, queue: OpenQueue) -> None:
    seq = queue.put(ANY_BYTES)
    claimed = queue.take(queue.short_ms)
    said = queue.quarantine(seq, "no such address", claimed.receipt)
    expect_equal("quarantine", said, "OK")
    queue.pass_time(queue.short_ms)
    attempts = int(context.capabilities.attempts == "claims")
    wanted = [(seq, "quarantined", attempts, "no such address", ANY_BYTES)]
    expect_equal("the item", list(map(list, standing(queue))), list(map(list, wanted)))
    expect_equal("claim", queue.claim(), None)


@case("L0-QEND-005", "a second quarantine returns ALREADY_DONE, and keeps the first reason", "L8")
def first_reason(queue: OpenQueue) -> None:
    claimed = put_and_take(queue)
    queue.quarantine(claimed.seq, "first", claimed.receipt)
    said = queue.quarantine(claimed.seq, "second", claimed.receipt)
    expect_equal("the second", said, "ALREADY_DONE")
    expect_equal("the reason", only(queue).reason, "first")


@case("L0-QEND-006", "a quarantined item cannot be acked or retried", "L8")
def quarantine_is_no_ack(queue: OpenQueue) -> None:
    claimed = put_and_take(queue)
    queue.quarantine(claimed.seq, "no", claimed.receipt)
    expect_equal("ack", queue.ack(claimed.seq, claimed.receipt), "ALREADY_DONE")
    expect_equal("retry", queue.retry(claimed.seq, claimed.receipt), "ALREADY_DONE")
    expect_equal("its state", only(queue).state, "quarantined")


@case(
    "L0-QEND-007",
    "a call with an old receipt returns CLAIM_LOST, and changes nothing",
    "L5",
    "receipts",
)
def late_consumer(queue: OpenQueue) -> None:
    late = put_and_take(queue, lease_ms=queue.short_ms)
    queue.pass_time(queue.short_ms)
    new = queue.take()
    before = standing(queue)
    expect_equal("ack", queue.ack(late.seq, late.receipt), "CLAIM_LOST")
    expect_equal("retry", queue.retry(late.seq, late.receipt), "CLAIM_LOST")
    expect_equal("quarantine", queue.quarantine(late.seq, "no", late.receipt), "CLAIM_LOST")
    expect(standing(queue) == before, "a call with an old receipt has changed the item")
    expect_equal("the ack of the new claim", queue.ack(new.seq, new.receipt), "OK")


@case(
    "L0-QEND-008", "a consumer may finish after its lease, if no other has claimed the item", "L5"
)
def late_and_alone(queue: OpenQueue) -> None:
    for n, end in enumerate(("ack", "retry", "quarantine")):
        claimed = put_and_take(queue, b"%d" % n, lease_ms=queue.short_ms)
        queue.pass_time(queue.short_ms)
        said = {
            "ack": lambda: queue.ack(claimed.seq, claimed.receipt),
            "retry": lambda: queue.retry(claimed.seq, claimed.receipt, 600_000),
            "quarantine": lambda: queue.quarantine(claimed.seq, "late", claimed.receipt),
        }[end]()
        expect_equal(end, said, "OK")


@case("L0-QEND-009", "an unclaimed item cannot be acked, retried or quarantined", "L1, L15")
def not_claimed(queue: OpenQueue) -> None:
    seq = queue.put(b"x")
    said = {queue.ack(seq), queue.retry(seq), queue.quarantine(seq, "no")}
    expect_equal("the results", sorted(said), ["NOT_CLAIMED"])
    expect_equal("its state", only(queue).state, "available")


@case("L0-QEND-010", "an unknown item number returns NOT_FOUND", "L15")
def not_found(queue: OpenQueue) -> None:
    seq = queue.put(b"x")
    said = {queue.ack(seq + 7), queue.retry(seq + 7), queue.quarantine(seq + 7, "no")}
    expect_equal("the results", sorted(said), ["NOT_FOUND"])


@case("L0-QEND-011", "a reason may be any text", "L8")
def any_reason(queue: OpenQueue) -> None:
    reasons = ["", "two\nlines", "caf\u00e9 \U0001f4ee", '{"code": 550}']
    for reason in reasons:
        claimed = put_and_take(queue, reason.encode())
        expect_equal("quarantine", queue.quarantine(claimed.seq, reason, claimed.receipt), "OK")
    expect_equal("the reasons", [it.reason for it in queue.items()], reasons)


@case("L0-QEND-012", "ack, retry and quarantine also work without a receipt", "L5")
def no_receipt(queue: OpenQueue) -> None:
    seqs = put_some(queue, 3)
    for _ in seqs:
        queue.take()
    said = [queue.ack(seqs[0]), queue.retry(seqs[1]), queue.quarantine(seqs[2], "no")]
    expect_equal("the results", said, ["OK", "OK", "OK"])
    states = [it.state for it in queue.items()]
    expect_equal("what is left", states, ["available", "quarantined"])


# --- many calls -------------------------------------------------------------------------------


@case("L0-QSEQ-001", "random calls on a queue return the specified results", "L1, L5, L7, L8")
def random_calls(context: Context, queue: OpenQueue) -> None:
    consumer = Consumer(context)
    for _ in range(250):
        consumer.work(queue, 1)
        if queue.sets_time and context.rng.randrange(6) == 0:
            queue.pass_time(30_000)
    consumer.look(queue)
    consumer.judge()


@case(
    "L0-QSEQ-002",
    "random calls on a queue return the specified results across reopenings",
    "L4, L5, L7, L8",
)
def random_reopenings(context: Context, queue: OpenQueue) -> None:
    consumer = Consumer(context)
    for _ in range(10):
        consumer.work(queue, 12)
        queue = context.reopen_queue(queue)
        consumer.look(queue)
    consumer.judge()
