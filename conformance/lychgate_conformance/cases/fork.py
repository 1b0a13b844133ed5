"""These cases of level 1 use a backend that was opened before a fork (D23, W13)."""

from __future__ import annotations

import os
from collections.abc import Callable

from lychgate_conformance.cases.support.processes import dead_calls, results, task_calls
from lychgate_conformance.cases.tasks import YEAR_9999
from lychgate_conformance.harness.assertions import expect_equal, expect_ids
from lychgate_conformance.harness.case import CaseGroup
from lychgate_conformance.harness.context import Context, ProcessWorker
from lychgate_conformance.harness.store import Store
from lychgate_conformance.oracle.task_history import History
from lychgate_conformance.verdict import NotMeasured

case = CaseGroup("stores, fork_safe, multi_process")
kill_case = CaseGroup("stores, fork_safe, multi_process, survives_process_kill")


def parent(context: Context) -> tuple[ProcessWorker, Store]:
    """Start a process that can fork, and open and use the store in it."""
    if not hasattr(os, "fork"):
        raise NotMeasured("this system has no fork")
    worker = context.worker()
    store = worker.open()
    store.add_dead_task("before")
    return worker, store


@case("L1-FORK-001", "dead tasks of parent and child are all kept", "D23, W13")
def dead_tasks_of_both(context: Context) -> None:
    worker, store = parent(context)
    theirs, mine = dead_calls(store, "child", 15), dead_calls(store, "parent", 15)
    results([theirs, mine], worker.fork(theirs, mine))
    wanted = ["before", *(f"child-{n}" for n in range(15)), *(f"parent-{n}" for n in range(15))]
    expect_ids("dead tasks", store.dead_ids(), wanted)


@case(
    "L1-FORK-002",
    "the tasks of parent and child are all pending after both have ended",
    "W13, W2",
    "survives_restart",
)
def tasks_of_both(context: Context) -> None:
    worker, store = parent(context)
    ids = [store.add_task({"n": 0}, publish_at=YEAR_9999)]
    plan = task_calls(store, 20)
    ids += results([plan, plan], worker.fork(plan, plan))
    worker.exit()
    expect_ids("pending tasks", context.worker().open().pending_ids(), ids)


@case("L1-FORK-003", "parent and child generate different ids", "W4, W13")
def ids_of_both(context: Context) -> None:
    worker, store = parent(context)
    store.add_task("before")
    plan = [store.call("add_task", n, publish_at=None) for n in range(40)]
    ids = results([plan, plan], worker.fork(plan, plan))
    expect_equal("distinct ids of 80 tasks", len(set(ids)), 80)


@kill_case(
    "L1-FORK-004",
    "a child that ends does not release or delete its parent's tasks",
    "W13, W11",
    "pending_scope=owned_all",
)
def child_ends(context: Context) -> None:
    worker, store = parent(context)
    mine = [store.add_task("mine", publish_at=YEAR_9999)]
    close = [store.call("close")] if store.offers("close") else []
    worker.fork([store.call("pending_tasks"), *close])
    visitor = context.worker()
    expect_ids("a visitor's tasks", visitor.open().pending_ids(), [])
    visitor.kill()
    mine.append(store.add_task("mine too", publish_at=YEAR_9999))
    expect_ids("the parent's tasks", store.pending_ids(), mine)
    worker.kill()
    expect_ids("pending tasks", context.worker().open().pending_ids(), mine)


@kill_case("L1-FORK-005", "an idle child does not keep its dead parent's tasks locked", "W13, D23")
def idle_child(context: Context) -> None:
    holds_nothing_back(context, lambda worker: worker.fork([], linger=True))


@kill_case("L1-FORK-006", "a spawned program does not keep its dead parent's tasks locked", "D23")
def bystander(context: Context) -> None:
    holds_nothing_back(context, ProcessWorker.start_bystander)


def holds_nothing_back(context: Context, start: Callable[[ProcessWorker], object]) -> None:
    worker, store = parent(context)
    task_id = store.add_task("t", publish_at=YEAR_9999)
    start(worker)
    worker.kill()
    again = context.worker().open()
    expect_ids("pending tasks", again.pending_ids(), [task_id])
    again.add_dead_task("after")
    expect_ids("dead tasks", again.dead_ids(), ["before", "after"])


@case(
    "L1-FORK-007",
    "concurrent calls of parent and child on dead tasks fit one serial order",
    "D23, D15",
)
def both_at_once(context: Context) -> None:
    worker, store = parent(context)
    history = History(context.capabilities)
    expect_equal("the count", store.remove_dead_tasks(["before"]), 1)
    history.make(0, store, *dead_calls(store, "d", 20))
    adds = dead_calls(store, "e", 20)
    removes = []
    for n in range(20):
        removes.append(store.call("remove_dead_tasks", [f"d-{n}", f"e-{n}"]))
        removes.append(store.call("list_dead_tasks", limit=3, offset=n))
    theirs, mine = worker.fork(removes, adds)
    history.did_all(0, adds, mine)
    history.did_all(1, removes, theirs)
    history.make(0, store, store.call("list_dead_tasks", limit=None, offset=0))
    history.judge()


@case("L1-FORK-008", "a child keeps working while its parent closes the store", "D23, W13")
def parent_closes(context: Context) -> None:
    wanted = []
    # With one of these delays, the close hits a call of the child.
    for first in (0, 1, 2, 4, 8, 16):
        worker, store = parent(context)
        theirs = dead_calls(store, f"child-{first}", 30)
        mine = dead_calls(store, f"parent-{first}", first)
        if store.offers("close"):
            mine.append(store.call("close"))
        results([theirs, mine], worker.fork(theirs, mine))
        worker.exit()
        wanted += ["before", *(f"child-{first}-{n}" for n in range(30))]
        wanted += [f"parent-{first}-{n}" for n in range(first)]
    expect_ids("dead tasks", context.worker().open().dead_ids(), wanted)
