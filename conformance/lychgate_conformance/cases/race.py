"""In these cases of level 1, several processes use one store at once."""

from __future__ import annotations

import fcntl

from lychgate_conformance.adapter.wire import Json
from lychgate_conformance.cases.dead_tasks import fill
from lychgate_conformance.cases.files import work
from lychgate_conformance.cases.sequence import random_call
from lychgate_conformance.cases.support.disk_files import data_file, lock_file
from lychgate_conformance.cases.support.processes import (
    all_right,
    dead_calls,
    expect_all_added,
    open_all,
    open_at_once,
    race,
    results,
    started,
    task_calls,
)
from lychgate_conformance.cases.tasks import YEAR_9999
from lychgate_conformance.harness.assertions import expect, expect_equal, expect_ids
from lychgate_conformance.harness.case import CaseGroup
from lychgate_conformance.harness.context import Context, ProcessWorker
from lychgate_conformance.harness.store import CallError, Store, StoreCall, value_of
from lychgate_conformance.oracle.task_history import History

case = CaseGroup("stores, multi_process")
lock_case = CaseGroup("stores, disk_layout")


@case("L1-RACE-001", "dead tasks that processes add at once are each listed once", "D13, D17, D31")
def adds_at_once(context: Context) -> None:
    workers, stores = open_all(context, 3)
    plans = [dead_calls(store, f"w{n}", 25) for n, store in enumerate(stores)]
    expect_all_added(stores, plans, race(workers, plans))


@case(
    "L1-RACE-002",
    "concurrent adds and removals fit one serial order",
    "D13, D12, D17, D31",
)
def adds_and_removes(context: Context) -> None:
    history = History(context.capabilities)
    workers, (store, other) = open_all(context, 2)
    history.make(0, store, *dead_calls(store, "d", 20))
    adds = dead_calls(store, "e", 30)
    removes = []
    for n in range(20):
        removes.append(other.call("remove_dead_tasks", [f"d-{n}", f"e-{n}"]))
        removes.append(other.call("list_dead_tasks", limit=None, offset=0))
    added, removed = race(workers, [adds, removes])
    history.did_all(0, adds, added)
    history.did_all(1, removes, removed)
    history.make(0, store, store.call("list_dead_tasks", limit=None, offset=0))
    history.judge()


def random_race(context: Context, processes: int, count: int, dead_only: bool) -> None:
    """Make `count` random calls in each process at once, and let the oracle judge them."""
    history = History(context.capabilities)
    workers, stores = open_all(context, processes)
    for number in range(processes):
        history.begin(number)
    plans = [[random_call(it, context.rng, dead_only) for _ in range(count)] for it in stores]
    for number, replies in enumerate(race(workers, plans)):
        history.did_all(number, plans[number], replies)
    history.judge()


@case(
    "L1-RACE-003", "reads during concurrent writes are whole, and fit one serial order", "D16, D31"
)
def reads_among_writes(context: Context) -> None:
    random_race(context, processes=3, count=30, dead_only=True)


@case("L1-RACE-004", "if two processes remove the same dead task, exactly one finds it", "D12, D13")
def one_remover_finds_it(context: Context) -> None:
    workers, stores = open_all(context, 2)
    ids = fill(stores[0], 12)
    plans = [[store.call("remove_dead_tasks", [it]) for it in ids] for store in stores]
    raced = race(workers, plans)
    first, second = (all_right(plan, replies) for plan, replies in zip(plans, raced, strict=True))
    for task_id, pair in zip(ids, zip(first, second, strict=True), strict=True):
        expect(sorted(map(str, pair)) == ["0", "1"], f"the two removals of {task_id} found {pair}")
    expect_equal("dead tasks", stores[0].dead_ids(), [])


@case("L1-RACE-005", "processes that open a new store at once can all use it", "D9, W2")
def opening_at_once(context: Context) -> None:
    workers = started(context, 4)
    stores = open_at_once(workers)
    plans = [dead_calls(store, f"w{n}", 3) for n, store in enumerate(stores)]
    expect_all_added(stores[:1], plans, race(workers, plans))


@case(
    "L1-RACE-006",
    "tasks that processes add at once are all pending afterwards",
    "W2, W4",
    "survives_restart",
)
def tasks_at_once(context: Context) -> None:
    workers, stores = open_all(context, 3)
    plans = [task_calls(store, 60) for store in stores]
    ids = results(plans, race(workers, plans))
    expect_equal("distinct ids of 180 tasks", len(set(ids)), 180)
    for worker in workers:
        worker.exit()
    expect_ids("pending tasks", context.worker().open().pending_ids(), ids)


@case(
    "L1-RACE-007",
    "processes that open, work and close at once lose nothing",
    "W11, W2, W5",
    "survives_restart",
)
def coming_and_going(context: Context) -> None:
    workers = context.workers(3)
    kept: list[str] = []
    for _ in range(4):
        stores = open_at_once(workers)
        plans = [task_calls(store, 1) for store in stores]
        kept += results(plans, race(workers, plans))
        for store in stores:
            store.close()
    for worker in workers:
        worker.exit()
    expect_ids("pending tasks", context.worker().open().pending_ids(), kept)


@case("L1-RACE-008", "each process sees the changes of another at once", "D13, D20")
def seen_at_once(context: Context) -> None:
    _, (a, b) = open_all(context, 2)
    there: list[str] = []

    def both_see() -> None:
        expect_ids("a sees", a.dead_ids(), there)
        expect_ids("b sees", b.dead_ids(), there)

    for n in range(2):
        for store, other in ((a, b), (b, a)):
            store.add_dead_task(f"first-{n}")
            store.add_dead_task(f"second-{n}")
            there += [f"first-{n}", f"second-{n}"]
            both_see()
            expect_equal("the count", other.remove_dead_tasks([f"first-{n}"]), 1)
            there.remove(f"first-{n}")
            both_see()
            expect(store.find_dead_task(f"first-{n}") is None, "a removed record is found")
            other.add_dead_task(f"third-{n}")
            there.append(f"third-{n}")
            both_see()
            store.remove_dead_tasks([f"second-{n}", f"third-{n}"])
            there.clear()
            both_see()
    a.add_dead_task("last")
    expect_ids("a newcomer sees", context.worker().open().dead_ids(), ["last"])


@case(
    "L1-RACE-009",
    "concurrent random calls of several processes fit one serial order",
    "D31, D13, W2, W12",
    "caller_ids, not pending_scope=due_unclaimed",
)
def everything_at_once(context: Context) -> None:
    random_race(context, processes=2, count=60, dead_only=False)


@case("L1-ID-001", "concurrent processes generate different ids", "W4")
def ids_differ(context: Context) -> None:
    workers, stores = open_all(context, 3)
    plans = [[store.call("add_task", n, publish_at=None) for n in range(50)] for store in stores]
    expect_equal("distinct ids of 150 tasks", len(set(results(plans, race(workers, plans)))), 150)


@lock_case(
    "L1-LOCK-001",
    "a call that cannot get the lock raises TimeoutError, and changes nothing",
    "D14, D15",
)
def lock_time_out(context: Context, store: Store) -> None:
    task_id = store.add_task("t", publish_at=YEAR_9999)
    store.add_dead_task("before")
    content = data_file(context).read_bytes()
    workers, stores = open_all(context, 3)
    with lock_file(context).open("rb+") as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        calls = [
            stores[0].call("list_dead_tasks", limit=None, offset=0),
            stores[1].call("remove_dead_tasks", ["before"]),
            dead_calls(stores[2], "during", 1)[0],
        ]
        for call, (reply,) in zip(calls, race(workers, [[it] for it in calls]), strict=True):
            expect_time_out(call, reply)
        expect(
            data_file(context).read_bytes() == content, "a call that timed out changed the store"
        )
    for n, other in enumerate(stores):
        other.add_dead_task(f"after-{n}")
    expect_ids("dead tasks", store.dead_ids(), ["before", "after-0", "after-1", "after-2"])
    expect_ids("pending tasks", store.pending_ids(), [task_id])


def expect_time_out(call: StoreCall, reply: Json) -> None:
    try:
        value = value_of(call, reply)
    except CallError as error:
        expect(
            "TimeoutError" in error.bases,
            f"{call.method} raised {error.type_name}, not TimeoutError",
        )
        expect(error.definite is not False, f"the timeout of {call.method} is not definite")
    else:
        expect(False, f"{call.method} returned {value!r} while another held the lock")


@lock_case(
    "L1-LOCK-002",
    "if the lock file is deleted, all processes lock the same new one",
    "D24",
    "multi_process",
)
def lock_file_deleted(context: Context) -> None:
    workers, stores = open_all(context, 2)
    for n, store in enumerate(stores):
        store.add_dead_task(f"before-{n}")
    lock_file(context).unlink()
    plans = [dead_calls(store, f"w{n}", 15) for n, store in enumerate(stores)]
    plans[1].insert(7, stores[1].call("remove_dead_tasks", ["before-0"]))
    results(plans, race(workers, plans))
    wanted = [f"w{n}-{k}" for n in range(2) for k in range(15)]
    expect_ids("dead tasks", stores[0].dead_ids(), ["before-1", *wanted])
    expect(lock_file(context).exists(), "the lock file was not created again")


@lock_case("L1-LOCK-003", "a call waits for a lock that is held briefly", "D14, D13")
def lock_is_waited_for(context: Context, worker: ProcessWorker) -> None:
    store = worker.open()
    store.add_dead_task("before")
    call = dead_calls(store, "during", 1)[0]
    with lock_file(context).open("rb+") as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        worker.send(call)
        context.wait(0.2)
        expect(not worker.process.has_reply(), "add_dead_task did not wait for the lock")
    value_of(call, worker.take())
    expect_ids("dead tasks", store.dead_ids(), ["before", "during-0"])


@case(
    "L1-PFX-001",
    "stores with two prefixes stay apart when one process is killed",
    "D7, W2",
    "uses_path, survives_process_kill",
)
def prefixes_keep_apart(context: Context) -> None:
    first, second = context.workers(2)
    kept = {}
    for worker, prefix in ((first, "a-"), (second, "a-0-")):
        kept[prefix] = work(worker.open(prefix=prefix), prefix)
    first.kill()
    third = context.worker()
    other = third.open(prefix="a-0-")
    again = third.open(prefix="a-")
    expect_ids("pending tasks of a-", again.pending_ids(), [kept["a-"]])
    expect_ids("dead tasks of a-", again.dead_ids(), ["dead-a-"])
    expect_ids("dead tasks of a-0-", other.dead_ids(), ["dead-a-0-"])
    expect(kept["a-"] not in other.pending_ids(), "a-0- took a task of a-")
