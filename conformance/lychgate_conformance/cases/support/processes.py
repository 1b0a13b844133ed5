"""These helpers run several processes at once, and kill them during their calls."""

from __future__ import annotations

from collections.abc import Sequence

from lychgate_conformance.adapter.wire import ErrorText, Json
from lychgate_conformance.cases.tasks import YEAR_9999
from lychgate_conformance.harness.assertions import expect_ids
from lychgate_conformance.harness.context import Context, ProcessWorker
from lychgate_conformance.harness.store import Store, StoreCall, value_of


def open_all(context: Context, count: int) -> tuple[list[ProcessWorker], list[Store]]:
    """Start `count` processes, and open the store in each."""
    workers = context.workers(count)
    return workers, [worker.open() for worker in workers]


def race(
    workers: Sequence[ProcessWorker], plans: Sequence[Sequence[StoreCall]]
) -> list[list[Json]]:
    """Let all workers make their calls at once, and return the replies of each."""
    for round_of in range(max(map(len, plans))):
        for worker, plan in zip(workers, plans, strict=True):
            if round_of < len(plan):
                worker.send(plan[round_of])
    return [[worker.take() for _ in plan] for worker, plan in zip(workers, plans, strict=True)]


def kill_within(worker: ProcessWorker, calls: Sequence[StoreCall], after: int) -> list[Json]:
    """Send calls, and kill the process after `after` replies. Return all replies it wrote."""
    for call in calls:
        worker.send(call)
    return [*(worker.take() for _ in range(after)), *worker.kill()]


def open_at_once(workers: Sequence[ProcessWorker]) -> list[Store]:
    """Let all workers open the store at the same time."""
    stores = [worker.begin_open() for worker in workers]
    for worker in workers:
        worker.end_open()
    return stores


def started(context: Context, count: int) -> list[ProcessWorker]:
    """Start processes, and let them open another store, so that their imports are done."""
    workers = context.workers(count)
    for worker in workers:
        worker.open(context.root / "elsewhere")
    return workers


def task_calls(store: Store, count: int) -> list[StoreCall]:
    """Return calls that add delayed tasks without ids."""
    return [store.call("add_task", {"n": n}, publish_at=YEAR_9999) for n in range(count)]


def dead_calls(store: Store, mark: str, count: int) -> list[StoreCall]:
    """Return calls that add dead tasks, each with its own id."""
    error = ErrorText("out of stock")
    return [
        store.call("add_dead_task", f"{mark}-{n}", {"n": n}, error, "shop.Ship", 1)
        for n in range(count)
    ]


def all_right(calls: Sequence[StoreCall], replies: Sequence[Json]) -> list[object]:
    """Return the results of the calls. Raise CallError if a reply is an error."""
    return [value_of(call, reply) for call, reply in zip(calls, replies, strict=False)]


def results(plans: Sequence[Sequence[StoreCall]], replies: Sequence[Sequence[Json]]) -> list[str]:
    """Return the results of several plans as one list of strings."""
    return [str(it) for pair in zip(plans, replies, strict=True) for it in all_right(*pair)]


def expect_all_added(
    stores: Sequence[Store], plans: Sequence[Sequence[StoreCall]], replies: Sequence[Sequence[Json]]
) -> None:
    """Check that no call of add_dead_task raised, and that each store lists exactly those."""
    results(plans, replies)
    wanted = [str(call.args[0]) for plan in plans for call in plan]
    for store in stores:
        expect_ids("dead tasks", store.dead_ids(), wanted)
