"""These cases of level 1 kill a process between two calls, or at a random moment within one.

SIGKILL loses nothing that the kernel has. So every acknowledged change must be there afterwards,
and an interrupted change must be there whole or not at all (W3, W8, D17).
"""

from __future__ import annotations

import os
from collections.abc import Callable

from lychgate_conformance.adapter.wire import ErrorText
from lychgate_conformance.cases.dead_tasks import fill
from lychgate_conformance.cases.sequence import random_call
from lychgate_conformance.cases.support.processes import all_right, dead_calls, kill_within, started
from lychgate_conformance.cases.tasks import YEAR_9999
from lychgate_conformance.harness.assertions import expect, expect_equal, expect_ids, expect_order
from lychgate_conformance.harness.case import BATCH_S, CaseGroup
from lychgate_conformance.harness.context import Context, ProcessWorker
from lychgate_conformance.harness.store import Store, StoreCall
from lychgate_conformance.oracle.task_history import History

case = CaseGroup("stores, survives_process_kill")


def successor(context: Context) -> Store:
    """Open the store in a new process."""
    return context.worker().open()


@case("L1-KILL-001", "acknowledged tasks survive a kill", "W3, W8")
def tasks_outlive(context: Context, worker: ProcessWorker) -> None:
    store = worker.open(fsync_frequency=BATCH_S)
    ids = [store.add_task({"n": n}, publish_at=YEAR_9999) for n in range(20)]
    worker.kill()
    expect_ids("pending tasks", successor(context).pending_ids(), ids)


@case("L1-KILL-002", "acknowledged dead tasks survive a kill, in their order", "D17")
def dead_tasks_outlive(context: Context, worker: ProcessWorker) -> None:
    store = worker.open()
    ids = fill(store, 10)
    worker.kill()
    listed = successor(context).dead_ids()
    expect_ids("dead tasks", listed, ids)
    if context.capabilities.list_order == "file":
        expect_order("dead tasks", listed, ids)


@case("L1-KILL-003", "acknowledged removals survive a kill", "D17, W3")
def removals_outlive(context: Context, worker: ProcessWorker) -> None:
    store = worker.open(fsync_frequency=BATCH_S)
    dead = fill(store, 6)
    tasks = [store.add_task(n, publish_at=YEAR_9999) for n in range(6)]
    expect_equal("the count", store.remove_dead_tasks(dead[:3]), 3)
    for task_id in tasks[:3]:
        store.remove_task(task_id)
    worker.kill()
    again = successor(context)
    expect_ids("dead tasks", again.dead_ids(), dead[3:])
    expect_ids("pending tasks", again.pending_ids(), tasks[3:])


def kill_somewhere(context: Context, worker: ProcessWorker, calls: list[StoreCall]) -> list[object]:
    """Kill a worker after a random number of replies. Return the results, which must be good."""
    return all_right(calls, kill_within(worker, calls, context.rng.randrange(1, len(calls) - 1)))


@case(
    "L1-KILL-004",
    "a kill during add_task keeps all acknowledged tasks, and at most one more",
    "W3, W8",
    "caller_ids",
)
def killed_while_adding_tasks(context: Context) -> None:
    for attempt in range(3):
        worker = context.worker()
        store = worker.open(context.path / str(attempt))
        payload = "x" * 20_000
        calls = [
            store.call("add_task", payload, publish_at=YEAR_9999, task_id=f"t{n}")
            for n in range(200)
        ]
        replies = kill_somewhere(context, worker, calls)
        waiting = context.worker().open(context.path / str(attempt)).pending_tasks()
        ids = sorted((it.task_id for it in waiting), key=lambda it: int(it[1:]))
        acknowledged = [f"t{n}" for n in range(len(replies))]
        if ids != [*acknowledged, f"t{len(replies)}"]:
            expect_ids("pending tasks", ids, acknowledged)
        expect(all(it.task == payload for it in waiting), "a task came back changed")


@case(
    "L1-KILL-005",
    "a kill during add_dead_task keeps all acknowledged ones, and at most one more",
    "D17, D10",
)
def killed_while_adding_dead(context: Context) -> None:
    for attempt in range(3):
        worker = context.worker()
        store = worker.open(context.path / str(attempt))
        calls = dead_calls(store, "d", 60)
        replies = kill_somewhere(context, worker, calls)
        again = context.worker().open(context.path / str(attempt))
        ids = again.dead_ids()
        acknowledged = [f"d-{n}" for n in range(len(replies))]
        if set(ids) != {*acknowledged, f"d-{len(replies)}"}:
            expect_ids("dead tasks", ids, acknowledged)
        again.add_dead_task("next")
        expect_ids("dead tasks after one more", again.dead_ids(), [*ids, "next"])


@case(
    "L1-KILL-006",
    "a kill during remove_dead_tasks removes all of its ids or none",
    "D17, D18",
)
def killed_while_removing_dead(context: Context) -> None:
    history = History(context.capabilities)
    store = successor(context)
    history.begin(0)
    history.make(0, store, *dead_calls(store, "d", 40))
    for number in range(1, 4):
        worker = context.worker()
        store = worker.open()
        history.begin(number)
        some = [f"d-{n}" for n in range(40)]
        context.rng.shuffle(some)
        calls = [store.call("remove_dead_tasks", some[n : n + 2]) for n in range(0, 24, 2)]
        history.killed(number, calls, kill_within(worker, calls, context.rng.randrange(8)))
    look_and_judge(context, history)


def look_and_judge(context: Context, history: History) -> None:
    """Read the whole store in a new process, and judge the history."""
    store = successor(context)
    history.begin(9)
    listing = store.call("list_dead_tasks", limit=None, offset=0)
    history.make(9, store, listing, store.call("pending_tasks"))
    history.judge()


def handoff(store: Store, count: int) -> list[StoreCall]:
    """Return calls that add each task as a dead task, and then remove the pending one (U3)."""
    calls = []
    error = ErrorText("gave up")
    for n in range(count):
        calls += [
            store.call("add_dead_task", f"t{n}", {"n": n}, error, "shop.Ship", 20),
            store.call("remove_task", f"t{n}"),
        ]
    return calls


@case(
    "L1-KILL-007",
    "after a kill during the handoff, every task is pending or dead",
    "U3, D17",
    "caller_ids",
)
def killed_in_handoff(context: Context) -> None:
    for attempt in range(3):
        worker = context.worker()
        store = worker.open(context.path / str(attempt))
        for n in range(30):
            store.add_task({"n": n}, publish_at=YEAR_9999, task_id=f"t{n}")
        calls = handoff(store, 30)
        kill_somewhere(context, worker, calls)
        again = context.worker().open(context.path / str(attempt))
        dead, waiting = again.dead_ids(), again.pending_ids()
        lost = {f"t{n}" for n in range(30)} - {*dead, *waiting}
        expect(not lost, f"lost between the two stores: {sorted(lost)}")
        both = {*dead} & {*waiting}
        expect(len(both) <= 1, f"removals that were acknowledged are undone: {sorted(both)}")


@case(
    "L1-KILL-008",
    "after a kill while dead tasks are requeued, every task is pending or dead",
    "U4, D17",
    "caller_ids",
)
def killed_in_retry(context: Context, worker: ProcessWorker) -> None:
    store = worker.open()
    ids = fill(store, 20)
    calls: list[StoreCall] = []
    for task_id in ids:
        calls.append(
            store.call("add_task", {"again": task_id}, publish_at=None, task_id=f"new-{task_id}")
        )
        if store.offers("sync"):
            calls.append(store.call("sync"))
        calls.append(store.call("remove_dead_tasks", [task_id]))
    kill_somewhere(context, worker, calls)
    again = successor(context)
    dead, waiting = again.dead_ids(), again.pending_ids()
    lost = [it for it in ids if it not in dead and f"new-{it}" not in waiting]
    expect(not lost, f"lost between the two stores: {lost}")


@case(
    "L1-KILL-009",
    "random calls return the specified results across kills",
    "D17, W3, W5, W6, W7",
    "caller_ids, not pending_scope=due_unclaimed",
)
def killed_again_and_again(context: Context) -> None:
    history = History(context.capabilities)
    for number in range(6):
        worker = context.worker()
        store = worker.open()
        history.begin(number)
        calls = [random_call(store, context.rng) for _ in range(60)]
        history.killed(number, calls, kill_within(worker, calls, context.rng.randrange(50)))
    look_and_judge(context, history)


@case(
    "L1-KILL-010",
    "a killed process leaves no lock that blocks the others",
    "D13, D14",
    "multi_process",
)
def no_lock_is_left(context: Context) -> None:
    mine = successor(context)
    mine.add_dead_task("before")
    known = {"before"}
    for attempt in range(4):
        worker = context.worker()
        calls = dead_calls(worker.open(), f"k{attempt}", 30)
        replies = kill_within(worker, calls, 1 + context.rng.randrange(20))
        mine.add_dead_task(f"after-{attempt}")
        known |= {f"after-{attempt}", *(f"k{attempt}-{n}" for n in range(len(replies)))}
        lost = known - {*mine.dead_ids()}
        expect(not lost, f"lost: {sorted(lost)}")


@case("L1-KILL-011", "repeated kills while the store opens lose nothing", "W2, W5, D9")
def killed_while_opening(context: Context, worker: ProcessWorker) -> None:
    store = worker.open()
    tasks = [store.add_task({"n": n, "pad": "x" * 2000}, publish_at=YEAR_9999) for n in range(150)]
    dead = fill(store, 5)
    worker.kill()
    for attempt in range(6):
        (opener,) = started(context, 1)
        kill_opening(context, opener, attempt % 2 == 0, opener.begin_open)
    again = successor(context)
    expect_ids("pending tasks", again.pending_ids(), tasks)
    expect_ids("dead tasks", again.dead_ids(), dead)


def kill_opening(
    context: Context, worker: ProcessWorker, at_once: bool, begin: Callable[[], object]
) -> None:
    """Kill a process while it opens the store, as soon as a file changes or a little later."""
    before = files_of(context)
    begin()
    while files_of(context) == before and not worker.process.has_reply():
        context.clock.left()
    if not at_once:
        context.wait(context.rng.random() * 0.005)
    worker.kill()


def files_of(context: Context) -> list[tuple[str, int, int, int]]:
    """Return the name, inode, size and time of each file, so that any change shows."""
    found = []
    for entry in os.scandir(context.path):
        try:
            status = entry.stat(follow_symlinks=False)
        except FileNotFoundError:  # The file was removed after the listing.
            continue
        found.append((entry.name, status.st_ino, status.st_size, status.st_mtime_ns))
    return sorted(found)


@case(
    "L1-KILL-012",
    "if two processes are killed at once, the tasks of both survive",
    "W2, W5, D17",
    "multi_process",
)
def two_are_killed(context: Context) -> None:
    workers = context.workers(2)
    tasks: list[str] = []
    for n, worker in enumerate(workers):
        store = worker.open()
        tasks += [store.add_task({"n": n}, publish_at=YEAR_9999) for _ in range(10)]
        store.add_dead_task(f"dead-{n}")
    for worker in workers:
        worker.kill()
    again = successor(context)
    expect_ids("pending tasks", again.pending_ids(), tasks)
    expect_ids("dead tasks", again.dead_ids(), ["dead-0", "dead-1"])
