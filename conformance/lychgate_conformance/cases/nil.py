"""These cases of level 0 test a backend that accepts everything and stores nothing (D4)."""

from __future__ import annotations

from lychgate_conformance.cases.tasks import YEAR_9999
from lychgate_conformance.harness.assertions import expect, expect_equal
from lychgate_conformance.harness.case import CaseGroup
from lychgate_conformance.harness.context import Context
from lychgate_conformance.harness.store import Store

case = CaseGroup("not stores")


@case("L0-NIL-001", "any option is accepted", "D4")
def any_option(context: Context) -> None:
    store = context.open(colour="blue", claim_interval=-1, fsync_policy=None)
    expect_equal("pending tasks", store.pending_ids(), [])


@case("L0-NIL-002", "a task is accepted and gets an id, but is not kept", "D4")
def tasks_are_dropped(store: Store) -> None:
    first = store.add_task({"n": 1})
    second = store.add_task({"n": 2}, publish_at=YEAR_9999)
    expect(first != second, "two tasks got the same id")
    expect_equal("the caller's id", store.add_task("t", task_id="job"), "job")
    expect_equal("pending tasks", store.pending_ids(), [])


@case("L0-NIL-003", "a dead task is accepted and neither listed nor found", "D4")
def dead_tasks_are_dropped(store: Store) -> None:
    store.add_dead_task("job", {"n": 1})
    expect_equal("dead tasks", store.dead_ids(), [])
    expect_equal("a page of dead tasks", store.list_dead_tasks(10, 0), [])
    expect(store.find_dead_task("job") is None, "a dropped dead task is found")


@case("L0-NIL-004", "removals find nothing, and do not fail", "D4")
def removals_find_nothing(store: Store) -> None:
    task_id = store.add_task("t")
    store.remove_task(task_id)
    store.remove_task("unknown")
    store.add_dead_task("job")
    expect_equal("the count", store.remove_dead_tasks(["job", "unknown"]), 0)


@case("L0-NIL-005", "no file is written", "D4")
def nothing_is_written(context: Context, store: Store) -> None:
    store.add_task("t")
    store.add_dead_task("job")
    store.close()
    left = sorted(it.name for it in context.root.rglob("*"))
    expect_equal("files", left, [])


@case("L0-NIL-006", "the optional methods do nothing", "D4, D2")
def the_rest_does_nothing(context: Context, store: Store) -> None:
    for method, args in (("tick", (0.0,)), ("sync", ()), ("stats", ()), ("close", ())):
        if store.offers(method):
            store.optional(method, *args)
    expect_equal("pending tasks", context.open().pending_ids(), [])
