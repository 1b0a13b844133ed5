"""These cases of level 1 use threads or asyncio tasks, and several objects (D15, D31)."""

from __future__ import annotations

from collections.abc import Sequence

from lychgate_conformance.cases.sequence import random_call
from lychgate_conformance.cases.support.processes import (
    dead_calls,
    expect_all_added,
    results,
    task_calls,
)
from lychgate_conformance.harness.assertions import expect_equal, expect_ids
from lychgate_conformance.harness.case import CaseGroup
from lychgate_conformance.harness.context import Context
from lychgate_conformance.harness.store import Store
from lychgate_conformance.oracle.task_history import History

case = CaseGroup("stores, multi_thread")
random_case = CaseGroup("stores, multi_thread, caller_ids, not pending_scope=due_unclaimed")


@case("L1-THR-001", "dead tasks that threads add at once on one object are all listed", "D15, D31")
def adds_on_one_object(context: Context, store: Store) -> None:
    plans = [dead_calls(store, f"t{n}", 10) for n in range(4)]
    expect_all_added([store], plans, context.parallel(plans))


@case(
    "L1-THR-002",
    "dead tasks that threads add at once on several objects are all listed",
    "D15, D31",
)
def adds_on_several_objects(context: Context) -> None:
    stores = [context.open() for _ in range(3)]
    plans = [dead_calls(store, f"t{n}", 10) for n, store in enumerate(stores)]
    expect_all_added(stores, plans, context.parallel(plans))


@case("L1-THR-003", "tasks that threads add at once get different ids, and are all kept", "D31, W4")
def tasks_at_once(context: Context, store: Store) -> None:
    plans = [task_calls(store, 30) for _ in range(4)]
    ids = results(plans, context.parallel(plans))
    expect_equal("distinct ids of 120 tasks", len(set(ids)), 120)
    expect_ids("pending tasks", store.pending_ids(), ids)


@random_case(
    "L1-THR-004",
    "random calls of threads on one object fit one serial order",
    "D15, D31, D12",
)
def random_on_one_object(context: Context) -> None:
    random_threads(context, [context.open()] * 3)


@random_case(
    "L1-THR-005",
    "random calls of threads on several objects fit one serial order",
    "D15, D31, D12, W2",
)
def random_on_several_objects(context: Context) -> None:
    random_threads(context, [context.open() for _ in range(3)])


def random_threads(context: Context, stores: Sequence[Store]) -> None:
    """Make random calls in one thread for each entry of `stores`. Entries may be the same."""
    history = History(context.capabilities)
    workers = [store.handle for store in stores]
    for number in sorted(set(workers)):
        history.begin(number)
    plans = [[random_call(store, context.rng) for _ in range(25)] for store in stores]
    replied = context.parallel(plans)
    for number, plan, replies in zip(workers, plans, replied, strict=True):
        history.did_all(number, plan, replies)
    history.judge()
