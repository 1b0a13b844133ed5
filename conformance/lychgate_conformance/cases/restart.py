"""In these cases of level 1, a process exits normally and another one goes on."""

from __future__ import annotations

from lychgate_conformance.cases.dead_tasks import fill
from lychgate_conformance.cases.sequence import random_call
from lychgate_conformance.cases.tasks import YEAR_9999
from lychgate_conformance.harness.assertions import (
    expect_equal,
    expect_ids,
    expect_order,
    expect_tasks,
)
from lychgate_conformance.harness.case import BATCH_S, CaseGroup
from lychgate_conformance.harness.context import Context, ProcessWorker
from lychgate_conformance.oracle.task_history import History

case = CaseGroup("stores, survives_restart")


@case("L1-OPEN-001", "a later process finds each pending task with its payload and time", "W2, W7")
def tasks_are_found(context: Context, worker: ProcessWorker) -> None:
    store = worker.open()
    added = {store.add_task({"n": n}, publish_at=YEAR_9999 + n / 4): n for n in range(20)}
    store.close()
    worker.exit()
    waiting = context.worker().open().pending_tasks()
    expect_ids("pending tasks", [it.task_id for it in waiting], added)
    for it in waiting:
        expect_equal("a task", it.task, {"n": added[it.task_id]})
        expect_equal("publish_at", it.publish_at, YEAR_9999 + added[it.task_id] / 4)


@case("L1-OPEN-002", "a later process finds the dead tasks as they were", "D17, D16")
def dead_tasks_are_found(context: Context, worker: ProcessWorker) -> None:
    store = worker.open()
    fill(store, 20)
    before = store.list_dead_tasks()
    store.close()
    worker.exit()
    after = context.worker().open().list_dead_tasks()
    expect_order("dead tasks", [it.task_id for it in after], [it.task_id for it in before])
    for now, then in zip(after, before, strict=True):
        expect_equal("a dead task", repr(now), repr(then))


@case("L1-OPEN-003", "what was removed does not come back in a later process", "D17, W7")
def removed_stays_removed(context: Context, worker: ProcessWorker) -> None:
    store = worker.open()
    dead = fill(store, 10)
    tasks = [store.add_task(n, publish_at=YEAR_9999) for n in range(10)]
    store.remove_dead_tasks(dead[::2])
    for task_id in tasks[::2]:
        store.remove_task(task_id)
    store.close()
    worker.exit()
    again = context.worker().open()
    expect_ids("dead tasks", again.dead_ids(), dead[1::2])
    expect_ids("pending tasks", again.pending_ids(), tasks[1::2])


@case("L1-OPEN-004", "a process that ends without closing loses nothing", "W8, W3")
def exit_without_close(context: Context, worker: ProcessWorker) -> None:
    store = worker.open(fsync_frequency=BATCH_S)
    tasks = [store.add_task(n, publish_at=YEAR_9999) for n in range(20)]
    store.remove_task(tasks[0])
    dead = fill(store, 5)
    worker.exit()
    again = context.worker().open()
    expect_ids("pending tasks", again.pending_ids(), tasks[1:])
    expect_ids("dead tasks", again.dead_ids(), dead)


@case("L1-OPEN-005", "many restarts neither lose nor duplicate a task", "W2, W5, W11")
def generations(context: Context) -> None:
    tasks: list[str] = []
    dead: list[str] = []
    for n in range(6):
        worker = context.worker()
        store = worker.open()
        expect_ids("pending tasks", store.pending_ids(), tasks)
        expect_ids("dead tasks", store.dead_ids(), dead)
        tasks += [store.add_task(n, publish_at=YEAR_9999) for _ in range(3)]
        store.remove_task(tasks.pop(0))
        store.add_dead_task(f"dead-{n}")
        dead.append(f"dead-{n}")
        if n % 2:
            store.close()
        worker.exit()
    expect_ids("pending tasks", context.worker().open().pending_ids(), tasks)


@case(
    "L1-OPEN-006",
    "a later process may retry and remove what an earlier one added",
    "U2, W10, W12",
    "caller_ids",
)
def later_process_goes_on(context: Context) -> None:
    first = context.worker()
    store = first.open()
    for task_id in ("retried", "removed", "kept"):
        store.add_task("first", publish_at=YEAR_9999, task_id=task_id)
    first.exit()
    second = context.worker()
    store = second.open()
    store.add_task("second", publish_at=YEAR_9999, task_id="retried")
    store.remove_task("removed")
    second.exit()
    expect_tasks(context.worker().open(), {"retried": "second", "kept": "first"})


@case("L1-OPEN-007", "text of any kind survives a restart", "D25, W1", "caller_ids, any_text")
def text_outlives(context: Context) -> None:
    ids = ["a:b", "%", "two\nlines", "\0", "\ud83d", "日本", "x" * 3000]
    first = context.worker()
    store = first.open()
    for task_id in ids:
        store.add_task({"id": task_id}, publish_at=YEAR_9999, task_id=task_id)
        store.add_dead_task(task_id, {"id": task_id})
    first.exit()
    again = context.worker().open()
    expect_tasks(again, {task_id: {"id": task_id} for task_id in ids})
    expect_ids("dead tasks", again.dead_ids(), ids)
    for dead in again.list_dead_tasks():
        expect_equal("a context", dead.context, {"id": dead.task_id})


@case(
    "L1-OPEN-008",
    "random calls return the specified results across restarts",
    "D2, D12, D17, D26, W2, W7",
    "caller_ids, not pending_scope=due_unclaimed",
)
def random_generations(context: Context) -> None:
    history = History(context.capabilities)
    for number in range(4):
        worker = context.worker()
        store = worker.open()
        history.begin(number)
        history.make(number, store, *(random_call(store, context.rng) for _ in range(40)))
        worker.exit()
        history.end(number)
    history.judge()


@case(
    "L1-OPEN-009",
    "no task is lost if the clock of one process is a day behind",
    "D17, W2, W4",
)
def clock_behind(context: Context) -> None:
    tasks: list[str] = []
    for worker in (context.worker(), context.worker_behind(), context.worker()):
        store = worker.open()
        store.add_dead_task(f"dead-{len(tasks)}")
        tasks.append(store.add_task({"n": len(tasks)}, publish_at=YEAR_9999))
        store.close()
        worker.exit()
    again = context.worker().open()
    expect_ids("pending tasks", again.pending_ids(), tasks)
    expect_ids("dead tasks", again.dead_ids(), ["dead-0", "dead-1", "dead-2"])
