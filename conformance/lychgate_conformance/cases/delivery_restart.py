"""These cases of level 1 restart and kill a delivery queue, and test the lock on its directory."""

from __future__ import annotations

from collections.abc import Callable

from lychgate_conformance.cases.kill import kill_opening
from lychgate_conformance.cases.support.delivery import (
    Consumer,
    only,
    put_and_take,
    put_some,
    standing,
)
from lychgate_conformance.cases.support.processes import kill_within
from lychgate_conformance.harness.assertions import expect, expect_equal, rejected
from lychgate_conformance.harness.case import CaseGroup
from lychgate_conformance.harness.context import Context, ProcessWorker
from lychgate_conformance.harness.delivery_queue import BEGIN_MS, LEASE_MS, OpenQueue
from lychgate_conformance.verdict import Failed, NotSupported

case = CaseGroup("", profile="delivery")
restart_case = CaseGroup("survives_restart", profile="delivery")
kill_case = CaseGroup("survives_process_kill", profile="delivery")


def of_every_kind(queue: OpenQueue) -> None:
    """Leave items that are available, leased, delayed, quarantined and acked."""
    for n in range(6):
        queue.put(b"%d" % n * (n + 1))
    claims = [queue.take() for _ in range(5)]
    queue.ack(claims[0].seq, claims[0].receipt)
    queue.quarantine(claims[1].seq, "no such address", claims[1].receipt)
    queue.retry(claims[2].seq, claims[2].receipt, LEASE_MS)
    queue.retry(claims[3].seq, claims[3].receipt)


@restart_case("L1-QOPEN-001", "items in every state survive closing and a restart", "L4, L5, L7")
def outlives_closing(context: Context) -> None:
    first = context.worker()
    queue = first.open_queue()
    of_every_kind(queue)
    before = queue.items()
    queue.close()
    first.exit()
    again = context.worker().open_queue()
    expect_equal("items after a restart are those before", again.items() == before, True)
    again.close()
    third = context.worker().open_queue()
    expect_equal("items after a second restart are the same", third.items() == before, True)


@restart_case("L1-QOPEN-002", "items in every state survive an exit without closing", "L4, L5, L7")
def outlives_an_exit(context: Context) -> None:
    outlive(context, ProcessWorker.exit, "an exit")


def outlive(context: Context, ends: Callable[[ProcessWorker], object], how: str) -> None:
    """End a worker with `ends`, and check that the next worker finds the items unchanged."""
    worker = context.worker()
    queue = worker.open_queue()
    of_every_kind(queue)
    before = queue.items()
    ends(worker)
    again = context.worker().open_queue()
    expect_equal(f"items after {how} are those before", again.items() == before, True)


@restart_case("L1-QOPEN-003", "item numbers are not reused after an empty queue restarts", "L7")
def numbers_after_a_restart(context: Context) -> None:
    given: list[int] = []
    for _ in range(4):
        worker = context.worker()
        queue = worker.open_queue()
        given.append(queue.put(b"x"))
        claimed = queue.take()
        expect_equal("the item claimed", claimed.seq, given[-1])
        expect_equal("ack", queue.ack(claimed.seq, claimed.receipt), "OK")
        queue.close()
        worker.exit()
    expect(given == sorted(set(given)), f"the numbers given are {given}")


@restart_case("L1-QOPEN-004", "a claim from before a restart can be finished after it", "L5")
def finished_later(context: Context, worker: ProcessWorker) -> None:
    queue = worker.open_queue()
    put_some(queue, 3)
    claims = [queue.take() for _ in range(3)]
    worker.exit()
    again = context.worker().open_queue()
    said = [
        again.ack(claims[0].seq, claims[0].receipt),
        again.retry(claims[1].seq, claims[1].receipt),
        again.quarantine(claims[2].seq, "no", claims[2].receipt),
    ]
    expect_equal("the results", said, ["OK", "OK", "OK"])
    expect_equal("what is left", [it.state for it in again.items()], ["available", "quarantined"])


@restart_case(
    "L1-QOPEN-005", "a consumer can still ack if its lease expired during a restart", "L5, L11"
)
def ran_out_meanwhile(context: Context, worker: ProcessWorker) -> None:
    queue = worker.open_queue()
    claimed = put_and_take(queue, lease_ms=queue.short_ms)
    queue.pass_time(queue.short_ms)
    worker.exit()
    again = context.worker().open_queue(now_ms=BEGIN_MS + queue.short_ms)
    expect_equal("its state", only(again).state, "available")
    expect_equal("ack", again.ack(claimed.seq, claimed.receipt), "OK")


@restart_case("L1-QOPEN-006", "a lease survives a restart, and expires on time", "L5, L7")
def lease_lasts(context: Context, worker: ProcessWorker) -> None:
    queue = worker.open_queue()
    seq = queue.put(b"x")
    claimed = queue.take(2 * queue.short_ms)
    queue.pass_time(queue.short_ms // 2)
    worker.exit()
    again = context.worker().open_queue(now_ms=BEGIN_MS + queue.short_ms // 2)
    expect_equal("claim within the lease", again.claim(), None)
    expect_equal("the end of the lease", only(again).until_ms, claimed.until_ms)
    again.pass_time(2 * queue.short_ms)
    expect_equal("the item claimed after it", again.take().seq, seq)
    expect_equal("attempts", only(again).attempts, 2 * (context.capabilities.attempts == "claims"))


@restart_case("L1-QOPEN-007", "an old receipt is still rejected after a restart", "L5", "receipts")
def old_receipt(context: Context, worker: ProcessWorker) -> None:
    queue = worker.open_queue()
    late = put_and_take(queue)
    queue.retry(late.seq, late.receipt)
    new = queue.take()
    worker.exit()
    again = context.worker().open_queue()
    expect_equal("an ack with the old receipt", again.ack(late.seq, late.receipt), "CLAIM_LOST")
    expect_equal("an ack with the new receipt", again.ack(new.seq, new.receipt), "OK")


@restart_case(
    "L1-QOPEN-008",
    "random calls on a queue return the specified results across restarts",
    "L4, L5, L7, L8",
)
def many_processes(context: Context) -> None:
    consumer = Consumer(context)
    for _ in range(5):
        worker = context.worker()
        queue = worker.open_queue()
        consumer.look(queue)
        consumer.work(queue, 40)
        worker.exit()
    consumer.judge()


@case("L1-QOPEN-009", "recover changes no item, and keeps every claim", "L11")
def recover_in_place(queue: OpenQueue) -> None:
    if not queue.offers("recover"):
        raise NotSupported("the queue has no recover()")
    of_every_kind(queue)
    claimed = queue.take()
    before = queue.items()
    queue.recover()
    expect_equal("items are the same", queue.items() == before, True)
    expect_equal("ack of a claim", queue.ack(claimed.seq, claimed.receipt), "OK")


# --- the lock ---------------------------------------------------------------------------------


def locked_out(worker: ProcessWorker | Context) -> None:
    """Check that opening the queue fails with the definite error `locked`."""
    if (error := rejected(worker.open_queue)) is None:
        raise Failed("a second instance was let into the directory")
    expect_equal("the error of a second opening", error.code, "locked")
    expect(error.definite is not False, "the rejection says that something may have happened")


@case("L1-QLOCK-001", "a second process is locked out, and the first goes on", "L3", "exclusive")
def second_process(context: Context) -> None:
    queue = context.worker().open_queue()
    queue.put(b"before")
    locked_out(context.worker())
    expect(queue.put(b"after") > 0, "the first cannot go on")
    expect_equal("its items", [it.payload for it in queue.items()], [b"before", b"after"])


@case("L1-QLOCK-002", "a second opening in one process is locked out", "L3", "exclusive")
def second_opening(context: Context, queue: OpenQueue) -> None:
    queue.put(b"x")
    locked_out(context)
    expect_equal("what is claimed", queue.take().payload, b"x")


@restart_case(
    "L1-QLOCK-003",
    "a close, an exit and a kill each release the lock",
    "L3",
    "exclusive, survives_process_kill",
)
def lock_goes(context: Context) -> None:
    for n, end in enumerate(("close", "exit", "kill")):
        worker = context.worker()
        queue = worker.open_queue()
        queue.put(b"%d" % n)
        {"close": queue.close, "exit": worker.exit, "kill": worker.kill}[end]()
    last = context.worker().open_queue()
    expect_equal("the items", [it.payload for it in last.items()], [b"0", b"1", b"2"])


@case(
    "L1-QLOCK-004", "if several processes open the queue at once, one succeeds", "L3", "exclusive"
)
def at_once(context: Context) -> None:
    for attempt in range(3):
        workers = context.workers(3)
        path = context.root / str(attempt)
        for worker in workers:
            worker.open_queue(context.root / f"elsewhere-{worker.process.pid}-{attempt}")
        for worker in workers:
            worker.begin_queue(path)
        errors = [rejected(worker.end_open) for worker in workers]
        for error in filter(None, errors):
            expect_equal("the error of a process that was locked out", error.code, "locked")
        expect_equal("processes that opened the queue", errors.count(None), 1)


@case("L1-QLOCK-005", "a locked-out process changes nothing", "L3", "exclusive, uses_path")
def locked_out_changes_nothing(context: Context) -> None:
    queue = context.worker().open_queue()
    of_every_kind(queue)
    before = _contents(context), standing(queue)
    locked_out(context.worker())
    expect(_contents(context) == before[0], "its files were changed by a locked-out process")
    expect(standing(queue) == before[1], "its items were changed by a locked-out process")


def _contents(context: Context) -> dict[str, bytes]:
    return {it.name: it.read_bytes() for it in context.path.rglob("*") if it.is_file()}


# --- kills ------------------------------------------------------------------------------------


@kill_case("L1-QKILL-001", "acknowledged items survive a kill", "L2, L4")
def items_outlive(context: Context, worker: ProcessWorker) -> None:
    queue = worker.open_queue()
    seqs = put_some(queue, 20)
    worker.kill()
    again = context.worker().open_queue()
    expect_equal("the items", [it.seq for it in again.items()], seqs)
    expect(again.put(b"next") > max(seqs), "a number is given a second time")


@kill_case(
    "L1-QKILL-002", "acknowledged claims, acks, retries and quarantines survive a kill", "L2, L5"
)
def ends_outlive(context: Context) -> None:
    outlive(context, ProcessWorker.kill, "a kill")


@kill_case(
    "L1-QKILL-003",
    "a kill during enqueue keeps all acknowledged items, and at most one more",
    "L2, L4",
)
def killed_while_enqueuing(context: Context) -> None:
    for attempt in range(3):
        path = context.root / str(attempt)
        worker = context.worker()
        queue = worker.open_queue(path)
        payloads = [b"%d:" % n + bytes(3000) for n in range(60)]
        calls = [queue.call("enqueue", payload) for payload in payloads]
        acked = len(kill_within(worker, calls, context.rng.randrange(1, 50)))
        shown = [it.payload for it in context.worker().open_queue(path).items()]
        good = payloads[:acked], payloads[: acked + 1]
        expect(shown in good, f"the {len(shown)} items do not match the {acked} acknowledged ones")


@kill_case(
    "L1-QKILL-004",
    "random calls on a queue return the specified results across kills",
    "L2, L4, L5, L7, L8",
)
def killed_again_and_again(context: Context) -> None:
    consumer = Consumer(context)
    for _ in range(6):
        worker = context.worker()
        queue = worker.open_queue()
        began = queue.now_ms
        consumer.look(queue)
        consumer.work(queue, 20)
        calls = [consumer.call(queue) for _ in range(30)]
        replies = kill_within(worker, calls, context.rng.randrange(25))
        consumer.note(calls, replies, (began, queue.now_ms))
    consumer.look(context.worker().open_queue())
    consumer.judge()


@kill_case("L1-QKILL-005", "repeated kills while the queue opens lose nothing", "L4, L10")
def killed_while_opening(context: Context, worker: ProcessWorker) -> None:
    queue = worker.open_queue()
    of_every_kind(queue)
    for n in range(60):
        queue.put(b"%d" % n + bytes(2000))
    before = queue.items()
    worker.kill()
    for attempt in range(6):
        opener = context.worker()
        opener.open_queue(context.root / f"elsewhere-{attempt}")
        kill_opening(context, opener, attempt % 2 == 0, opener.begin_queue)
    again = context.worker().open_queue()
    expect_equal("items after the kills are those before", again.items() == before, True)
