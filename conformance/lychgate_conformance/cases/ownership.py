"""These cases of level 1 test which process owns a task, and who adopts it after a kill (W2).

They apply if `pending_tasks` returns the tasks that the process owns (`pending_scope=owned_all`).
"""

from __future__ import annotations

from lychgate_conformance.cases.support.disk_files import is_wal
from lychgate_conformance.cases.support.processes import open_all, open_at_once, started
from lychgate_conformance.cases.tasks import YEAR_9999
from lychgate_conformance.harness.assertions import expect, expect_ids, expect_tasks
from lychgate_conformance.harness.case import CaseGroup
from lychgate_conformance.harness.context import Context, ProcessWorker

case = CaseGroup("stores, multi_process, survives_process_kill, pending_scope=owned_all")


@case("L1-OWN-001", "a running process keeps its tasks to itself", "W2, W7")
def living_owner(context: Context) -> None:
    _, (a, b) = open_all(context, 2)
    first = a.add_task("a", publish_at=YEAR_9999)
    second = b.add_task("b", publish_at=YEAR_9999)
    third = context.worker().open()
    expect_ids("a's tasks", a.pending_ids(), [first])
    expect_ids("b's tasks", b.pending_ids(), [second])
    expect_ids("the newcomer's tasks", third.pending_ids(), [])


@case("L1-OWN-002", "a new process adopts the tasks of dead processes only", "W2")
def orphan_is_taken_over(context: Context) -> None:
    (_, dying), (living, dead) = open_all(context, 2)
    mine = living.add_task("living", publish_at=YEAR_9999)
    orphans = [dead.add_task({"n": n}, publish_at=YEAR_9999) for n in range(5)]
    dying.kill()
    newcomer = context.worker().open()
    expect_ids("the newcomer's tasks", newcomer.pending_ids(), orphans)
    expect_ids("the running process's tasks", living.pending_ids(), [mine])


@case("L1-OWN-003", "adopted tasks survive further kills", "W5, W2")
def taken_over_again(context: Context) -> None:
    ids: list[str] = []
    for n in range(4):
        worker = context.worker()
        store = worker.open()
        expect_ids("pending tasks", store.pending_ids(), ids)
        ids.append(store.add_task({"n": n}, publish_at=YEAR_9999))
        worker.kill()
    expect_ids("pending tasks", context.worker().open().pending_ids(), ids)


@case(
    "L1-OWN-004",
    "removed tasks do not come back when a process adopts the others",
    "W5, W7",
    "caller_ids",
)
def removed_stays_removed(context: Context) -> None:
    workers, stores = open_all(context, 2)
    for n, store in enumerate(stores):
        for k in range(6):
            store.add_task("t", publish_at=YEAR_9999, task_id=f"t{n}{k}")
        for k in range(3):
            store.remove_task(f"t{n}{k}")
    for worker in workers:
        worker.kill()
    wanted = [f"t{n}{k}" for n in range(2) for k in range(3, 6)]
    for _ in range(3):
        worker = context.worker()
        expect_ids("pending tasks", worker.open().pending_ids(), wanted)
        worker.kill()


@case(
    "L1-OWN-005",
    "removing a task does not affect another process's task with the same id",
    "W12",
    "caller_ids",
)
def same_id_in_two(context: Context) -> None:
    (first, second), (a, b) = open_all(context, 2)
    a.add_task("a's", publish_at=YEAR_9999, task_id="job")
    b.add_task("b's", publish_at=YEAR_9999, task_id="job")
    b.remove_task("job")
    second.kill()
    first.kill()
    expect_tasks(context.worker().open(), {"job": "a's"})


@case(
    "L1-OWN-006", "processes that open and close leave a running process's files alone", "W11, W2"
)
def others_come_and_go(context: Context, worker: ProcessWorker) -> None:
    store = worker.open()
    ids = [store.add_task("first", publish_at=YEAR_9999)]
    for n in range(3):
        ids.append(store.add_task({"n": n}, publish_at=YEAR_9999))
        # The owner makes no call after the last visitor.
        expect_ids("pending tasks", store.pending_ids(), ids)
        other = context.worker()
        visitor = other.open()
        visitor.remove_task(visitor.add_task("passing"))
        if n == 1:
            other.kill()
        else:
            visitor.close()
            other.exit()
    worker.kill()
    expect_ids("pending tasks after a kill", context.worker().open().pending_ids(), ids)


@case(
    "L1-OWN-007",
    "if several processes open at once, exactly one adopts each orphaned task",
    "W2, W11, W5",
)
def orphans_are_shared(context: Context) -> None:
    workers, stores = open_all(context, 4)
    ids = [store.add_task("t", publish_at=YEAR_9999) for store in stores for _ in range(5)]
    newcomers = started(context, 3)
    for worker in workers:
        worker.kill()
    stores = open_at_once(newcomers)
    stores.append(context.worker().open())  # This one comes too late to adopt anything.
    found = [task_id for store in stores for task_id in store.pending_ids()]
    expect_ids("tasks of all newcomers", found, ids)


@case(
    "L1-OWN-008",
    "the WAL files of dead processes are deleted after their adoption",
    "W11, W5",
    "disk_layout",
)
def files_are_cleared(context: Context) -> None:
    workers, stores = open_all(context, 3)
    ids = [store.add_task("t", publish_at=YEAR_9999) for store in stores]
    for worker in workers:
        worker.kill()
    store = context.worker().open()
    expect_ids("pending tasks", store.pending_ids(), ids)
    files = [it.name for it in context.path.iterdir() if is_wal(it.name)]
    expect(len(files) <= 1, f"{len(files)} WAL files are left after three were adopted")
