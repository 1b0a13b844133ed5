"""These cases of level 0 make long random sequences of calls, which the oracle judges."""

from __future__ import annotations

import random

from lychgate_conformance.adapter.wire import ErrorText
from lychgate_conformance.harness.case import CaseGroup
from lychgate_conformance.harness.context import Context
from lychgate_conformance.harness.store import Store, StoreCall
from lychgate_conformance.oracle.task_history import History
from lychgate_conformance.verdict import NotSupported

case = CaseGroup("stores, caller_ids, not pending_scope=due_unclaimed")

IDS = [f"job-{n}" for n in range(6)]


def random_call(store: Store, rng: random.Random, dead_only: bool = False) -> StoreCall:
    """Return a random call that the store offers. The ids are few, so that calls collide."""

    def call(method: str, *args: object, **kwargs: object) -> StoreCall:
        return StoreCall(store.handle, method, args, tuple(kwargs.items()))

    task_id = rng.choice(IDS)
    some = rng.sample(IDS, rng.randint(0, 3))
    n = rng.randrange(1000)
    calls = [
        call("add_dead_task", task_id, {"n": n}, ErrorText(f"e{n}"), "shop.Ship", n),
        call("add_dead_task", task_id, [n], ErrorText("", "foreign"), "shop.Bill", 1),
        call("remove_dead_tasks", some),
        call("find_dead_task", task_id),
        call("list_dead_tasks", limit=None, offset=0),
        call("list_dead_tasks", limit=rng.randint(0, 4), offset=rng.randint(0, 4)),
    ]
    if not dead_only:
        later = float(2_000_000_000 + n)
        calls += [
            call("add_task", {"n": n}, publish_at=None, task_id=task_id),
            call("add_task", [n], publish_at=later, task_id=task_id),
            call("remove_task", task_id),
            call("remove_task", task_id),
            call("pending_tasks"),
        ]
    calls = [it for it in calls if store.offers(it.method)]
    if not calls:
        raise NotSupported("not supported: the backend keeps no dead tasks")
    return rng.choice(calls)


def run_sequence(context: Context, count: int, objects: int, reopen: float) -> None:
    """Make `count` random calls on several objects. `reopen` is the chance of a reopening."""
    history = History(context.capabilities)
    stores = []
    for worker in range(objects):
        stores.append(context.open())
        history.begin(worker)
    for _ in range(count):
        worker = context.rng.randrange(objects)
        if context.rng.random() < reopen:
            stores[worker].close()
            history.end(worker)
            stores[worker] = context.open()
            history.begin(worker)
        history.make(worker, stores[worker], random_call(stores[worker], context.rng))
    history.judge()


# fmt: off
case.add("L0-SEQ-001", "random calls return the specified results",
         "D2, D12, D16, D26, W7", run_sequence, 300, objects=1, reopen=0.0)
case.add("L0-SEQ-002", "random calls return the specified results across reopenings",
         "D2, D17, W2, W7", run_sequence, 250, objects=1, reopen=0.1, needs="survives_restart")
case.add("L0-SEQ-003", "random calls on several objects return the specified results",
         "D31, D13, W2, W12", run_sequence, 250, objects=3, reopen=0.05,
         needs="survives_restart, multi_thread")
# fmt: on
