"""What becomes of a task: retry, give-up, dead at once (U2, U3, U6, U7)."""

from __future__ import annotations

import asyncio
import math
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from engine.queue_doubles import Broken, FakeClock, MemoryStore, Recorder
from engine.queue_rig import JOB, MakeRig, backend, clock, make_rig, quiet, run_until_idle, tasks
from lychgate import Disk, Limits, Queue, Sql, aio
from lychgate.errors import Refused
from lychgate.queue.errors import NotRetriable
from lychgate.queue.job import found, from_json
from lychgate.queue.task import Registry, Task, current
from lychgate.records import Undecodable
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply


def _fails() -> None:
    raise ValueError


# --- retries (U2) --------------------------------------------------------------------------------


def test_a_failure_is_stored_under_the_same_id(
    make_rig: MakeRig, backend: Recorder, tasks: Registry, clock: FakeClock
) -> None:
    """U2: attempt**4 + 10 + draw * attempt seconds later, same id, attempts counted."""
    runs: list[object] = []

    @tasks.task
    def work() -> None:
        runs.append(current())
        raise OSError("no")

    rig = make_rig()
    task_id = rig.enqueue(work)
    run_until_idle(rig)
    value, due = backend.live()[task_id]
    assert (due, value["attempts"], value["running"]) == (1000.0 + 1 + 10 + 7, 1, False)
    clock.time = due
    run_until_idle(rig)
    value, due = backend.live()[task_id]
    assert (due, value["attempts"]) == (1018.0 + 16 + 10 + 14 * 2, 2), "the draws are 7 and 14"
    assert [getattr(run, "attempt") for run in runs] == [1, 2]


def test_max_retries_and_give_up(
    make_rig: MakeRig, backend: Recorder, tasks: Registry, clock: FakeClock
) -> None:
    """U2, U3: after max_retries retries the task is dead, with its error and its arguments."""

    @tasks.task(max_retries=2, retry_in={OSError: 1.0})
    def work(number: int) -> None:
        raise OSError("no")

    rig = make_rig()
    task_id = rig.enqueue(work, 5)
    for _ in range(5):
        run_until_idle(rig)
        clock.time += 1
    assert backend.calls[-2:] == ["add_dead_task", "remove_task"]
    (dead,) = backend.list_dead_tasks()
    assert (dead.task_id, dead.attempts, dead.error_class) == (task_id, 3, "OSError")
    assert dead.context["args"] == [5]
    assert backend.live() == {}


def test_a_class_may_stop_retries(make_rig: MakeRig, backend: Recorder, tasks: Registry) -> None:
    """U2, U9: a class with its policy; None for an exception means dead at once."""

    class Work(Task, registry=tasks):
        retry_in = {LookupError: None}

        def run(self, key: str) -> None:
            raise KeyError(key)

    rig = make_rig()
    rig.enqueue(Work, "k")
    run_until_idle(rig)
    (dead,) = backend.list_dead_tasks()
    assert (dead.error_class, dead.attempts) == ("KeyError", 1)


def test_a_retry_that_cannot_be_stored_is_kept_in_memory(
    make_rig: MakeRig, backend: Recorder, tasks: Registry, clock: FakeClock
) -> None:
    """U2, F2: the store keeps the task as counted, memory keeps the retry."""
    runs: list[int] = []

    @tasks.task(retry_in={ValueError: 5.0})
    def work() -> None:
        runs.append(1)
        backend.faults["add_task"].append(Broken())
        if len(runs) == 1:
            raise ValueError

    rig = make_rig()
    rig.enqueue(work)
    run_until_idle(rig)
    assert len(runs) == 1 and len(backend.live()) == 1
    backend.faults.clear()
    clock.time += 5
    run_until_idle(rig)
    assert len(runs) == 2 and backend.live() == {}


# --- give-up (U3) --------------------------------------------------------------------------------


def test_dead_lettering_that_fails_is_tried_again(
    make_rig: MakeRig, backend: Recorder, tasks: Registry, clock: FakeClock
) -> None:
    """U3, D14: the add raised, so the live task stays: this process tries again, or the next one
    runs it again."""
    runs: list[int] = []

    @tasks.task(max_retries=0)
    def work() -> None:
        runs.append(1)
        raise ValueError

    rig = make_rig()
    rig.enqueue(work)
    backend.faults["add_dead_task"].append(Broken())
    run_until_idle(rig)
    assert len(runs) == 1 and len(backend.live()) == 1 and backend.list_dead_tasks() == []
    backend.faults["add_dead_task"].append(Broken())
    for _ in range(2):
        clock.time += 5
        run_until_idle(rig)
    assert len(runs) == 1 and backend.live() == {} and len(backend.list_dead_tasks()) == 1
    rig.enqueue(work)
    backend.faults["add_dead_task"].append(Broken())
    run_until_idle(rig)
    run_until_idle(make_rig())
    assert len(runs) == 3 and backend.live() == {} and len(backend.list_dead_tasks()) == 2


@pytest.mark.parametrize("stops", [True, False], ids=["stop", "idle"])
@pytest.mark.parametrize("failing", ["add_task", "add_dead_task"])
def test_a_failed_call_does_not_turn_a_graceful_end_into_a_crash(
    tmp_path: Path, failing: str, stops: bool
) -> None:
    """U7: the store could not be told how the run ended. After three such deployments, the task
    was dead-lettered with WorkerDied in place of its own error."""
    disk, tasks = Disk(tmp_path), Registry()
    queue = Queue(disk, registry=tasks)

    def fail_once(*args: object) -> None:
        delattr(disk, failing)
        raise Broken()

    @tasks.task(max_retries=int(failing == "add_task"))
    def work() -> None:
        setattr(disk, failing, fail_once)
        if stops:
            queue.stop()
        raise KeyError

    with queue:
        queue.enqueue(work)
        queue.run(until_idle=True, signals=False)
    with Disk(tmp_path) as again:
        ((_, value, due),) = again.pending_tasks()
    job = found(from_json(value))
    assert (job.attempts, job.crashes, due is not None) == (1, 0, failing == "add_task")


def test_a_close_stores_the_end_of_a_run(
    make_rig: MakeRig, backend: Recorder, tasks: Registry
) -> None:
    """U7: with a backend that knows no roles, and a run that nobody has stopped."""
    rig = make_rig()
    task_id = rig.enqueue(tasks.task(max_retries=0)(_fails))
    backend.faults["add_dead_task"].append(Broken())
    run_until_idle(rig)
    rig.close()
    assert backend.live()[task_id][0]["running"] is False


def test_a_close_gives_up_on_a_store_that_fails(
    make_rig: MakeRig, backend: Recorder, tasks: Registry
) -> None:
    """U9: each call might wait for a time-out of 30 s."""
    rig, work = make_rig(), tasks.task(_fails)
    for _ in range(10):
        rig.enqueue(work)
    backend.faults["add_task"].extend(Broken() for _ in range(20))
    run_until_idle(rig)
    before = backend.calls.count("add_task")
    rig.close()
    assert backend.calls.count("add_task") == before + 1


@pytest.mark.parametrize("failing", ["remove_task", "add_dead_task"])
def test_an_id_is_taken_until_the_store_knows_its_end(
    make_rig: MakeRig, backend: Recorder, tasks: Registry, clock: FakeClock, failing: str
) -> None:
    """U13: the repeated call would remove the new task, although the store has acknowledged it."""
    rig, work = make_rig(), tasks.task(max_retries=0)(_fails)
    rig.enqueue(work, task_id="x")
    backend.faults[failing].append(Broken())
    run_until_idle(rig)
    stored = backend.live()
    rig.enqueue(work, task_id="x", delay=60)
    assert backend.live() == stored
    clock.time += 5
    run_until_idle(rig)
    rig.enqueue(work, task_id="x", delay=60)
    assert backend.live()["x"][1] == clock.time + 60


def test_no_failure_holds_up_the_repetition_of_another_call(
    make_rig: MakeRig, backend: Recorder, tasks: Registry, clock: FakeClock
) -> None:
    """U3: the first call fails again, and a new one fails in between."""
    rig, work = make_rig(concurrency=1), tasks.task(max_retries=0)(_fails)
    backend.faults["add_dead_task"].extend(Broken() for _ in range(4))
    for task_id, seconds in ("a", 0), ("b", 4), ("c", 1):
        rig.enqueue(work, task_id=task_id)
        run_until_idle(rig)
        clock.time += seconds
    for _ in range(2):
        run_until_idle(rig)
        clock.time += 5
    assert [dead.task_id for dead in backend.list_dead_tasks()] == ["b", "c", "a"]


def test_a_removal_gets_a_last_try_before_the_tasks_are_handed_over(
    tmp_path: Path, tasks: Registry
) -> None:
    """U7: a task that had ended well ran again, and counted a death."""
    with Queue(disk := Disk(tmp_path), registry=tasks) as queue:
        queue.enqueue(tasks.task(name="work")(lambda: None))
        ends = [Broken(), mock.DEFAULT]
        with mock.patch.object(disk, "remove_task", wraps=disk.remove_task, side_effect=ends):
            queue.run(until_idle=True, signals=False)
        assert queue.depth().waiting == 0


def test_a_call_that_fails_after_the_grace_time_is_not_repeated(
    tmp_path: Path, tasks: Registry
) -> None:
    """U9, U13: other workers have the task by then, and its id may belong to a new one."""
    queue = Queue(disk := Disk(tmp_path), Limits(grace=0), registry=tasks)
    has_stopped, threads = threading.Event(), list[threading.Thread]()

    def late(*args: object) -> None:
        threads.append(threading.current_thread())
        queue.stop()
        has_stopped.wait(30)
        raise Broken()

    with queue, mock.patch.object(disk, "add_dead_task", late):
        queue.enqueue(tasks.task(max_retries=0)(_fails), task_id="x")
        queue.run(signals=False)
        has_stopped.set()
        threads[0].join(30)
        with Disk(tmp_path) as other:
            other.remove_task("x")
        queue.enqueue(_fails, task_id="x", delay=60)
    with Disk(tmp_path) as other:
        assert [due is not None for _, _, due in other.pending_tasks()] == [True]


def test_an_id_is_taken_while_a_start_dead_letters_its_task(
    tmp_path: Path, tasks: Registry
) -> None:
    """U13: the removal that follows would hit the new task."""
    queue, taken = Queue(disk := Disk(tmp_path), registry=tasks), list[bool]()
    disk.add_task("no job", task_id="x")
    with queue, mock.patch.object(disk, "add_dead_task") as add:
        add.side_effect = lambda *_: taken.append(queue._core.knows("x"))
        queue.run(until_idle=True, signals=False)
        assert taken == [True] and not queue._core.knows("x")


def test_sql_dead_letters_with_one_call(tmp_path: Path, tasks: Registry) -> None:
    """Q7, U13: another process uses the id again as soon as the transaction has freed it."""
    url = f"sqlite:///{tmp_path}/tasks.db"
    apply(driver_of(url, str))
    with Queue(sql := Sql(url), registry=tasks) as queue, Sql(url) as other:
        move = sql.add_dead_task

        def move_and_add(*args: Any) -> None:
            move(*args)
            other.add_task("new", 4e9, "x")

        queue.enqueue(tasks.task(max_retries=0)(_fails), task_id="x")
        with mock.patch.object(sql, "add_dead_task", move_and_add):
            queue.run(until_idle=True, signals=False)
        assert queue.depth().waiting == 1


def test_a_queue_that_owes_nothing_sleeps(tmp_path: Path, tasks: Registry) -> None:
    """U9: after a failed dead-lettering and the end of `run`, the next `run` took a whole core."""
    with Queue(disk := Disk(tmp_path), registry=tasks) as queue:
        queue.enqueue(tasks.task(max_retries=0)(_fails))
        with mock.patch.object(disk, "add_dead_task", side_effect=Broken):
            queue.run(until_idle=True, signals=False)
        queue._core.tick_at = math.inf
        assert queue._core.seconds_to_turn() == math.inf


def test_an_interrupt_at_the_end_of_a_run_blocks_no_enqueue(
    tmp_path: Path, tasks: Registry
) -> None:
    """U10: the queue stayed in its change of roles, for which an enqueue waits without a limit."""
    work = tasks.task(_fails)
    with Queue(disk := Disk(tmp_path), registry=tasks) as queue:
        with mock.patch.object(disk, "set_running", side_effect=[None, KeyboardInterrupt]):
            with pytest.raises(KeyboardInterrupt):
                queue.run(until_idle=True, signals=False)
        assert not queue._core.changing_role
        with mock.patch.object(disk, "set_running") as told:
            queue.enqueue(work)
        told.assert_called_once_with(False)

    async def under_asyncio() -> None:
        ends = [None, asyncio.CancelledError, asyncio.CancelledError]
        async with aio.Queue(disk := await aio.Disk.open(tmp_path / "aio")) as queue:
            with mock.patch.object(disk, "set_running", side_effect=ends):
                with pytest.raises(asyncio.CancelledError):
                    await queue.run(until_idle=True, signals=False)
            assert not queue._core.changing_role

    asyncio.run(under_asyncio())


def test_what_cannot_be_written_back_is_dead(
    make_rig: MakeRig, backend: Recorder, tasks: Registry
) -> None:
    """D39: a store whose codec reads more than it writes; the others run."""
    runs: list[str] = []

    @tasks.task(name="work")
    def work(word: str) -> None:
        runs.append(word)

    def strict(call: Callable[..., object]) -> Callable[..., object]:
        def checked(*args: object) -> object:
            if "odd" in repr(args) and "unstorable" not in repr(args):
                raise Refused("no such value")
            return call(*args)

        return checked

    rig = make_rig()
    backend.add_task(JOB | {"task": "work", "args": ["odd"]})
    rig.enqueue(work, "even")
    backend.inner.add_task = strict(backend.inner.add_task)
    backend.inner.add_dead_task = strict(backend.inner.add_dead_task)
    run_until_idle(rig)
    (dead,) = backend.list_dead_tasks()
    assert runs == ["even"] and backend.live() == {} and "odd" in repr(dead.context)


def test_a_failed_removal_is_owed(
    make_rig: MakeRig, backend: Recorder, tasks: Registry, clock: FakeClock
) -> None:
    """U3: what is done is removed later in the same process, and not run again."""
    runs: list[int] = []

    @tasks.task
    def work() -> None:
        runs.append(1)

    rig = make_rig()
    rig.enqueue(work)
    backend.faults["remove_task"] += [Broken(), Broken()]
    run_until_idle(rig)
    assert len(backend.live()) == 1 and rig.queue._core.backlog() == 1
    for _ in range(2):
        clock.time += 5
        run_until_idle(rig)
    assert runs == [1] and backend.live() == {} and rig.queue._core.backlog() == 0


# --- tasks that cannot be loaded, tasks that kill (U6, U7) ---------------------------------------


@pytest.mark.parametrize(
    "value",
    [
        JOB,
        Undecodable("json", b"\xff{"),
        None,
        [],
        {**JOB, "task": 1},
        {**JOB, "args": {}},
        {**JOB, "attempts": -1},
        {**JOB, "enqueued_at": 10**400},
        {**JOB, "running": True},
        {**JOB, "retry_of": 3},
    ],
    ids=repr,
)
def test_what_cannot_be_loaded_is_dead_as_it_was(
    make_rig: MakeRig, backend: Recorder, value: object
) -> None:
    """U6: unknown class or payload of any shape: kept raw, and gone from the live tasks."""
    task_id = backend.add_task(value)
    rig = make_rig(unloadable_timeout=0)
    run_until_idle(rig)
    (dead,) = backend.list_dead_tasks()
    assert (dead.task_id, dead.context, dead.error_class) == (task_id, value, "Unloadable")
    assert backend.live() == {}
    with pytest.raises(NotRetriable, match="cannot be run"):
        rig.retry_dead(task_id)
    assert rig.retry_all_dead() == {} and len(backend.list_dead_tasks()) == 1


@pytest.mark.parametrize("scope", ["owned_all", "due_unclaimed"])
def test_another_release_may_know_it(
    make_rig: MakeRig, tasks: Registry, clock: FakeClock, scope: str
) -> None:
    """U12: left with its due time, looked at again, dead after `unloadable_timeout` alone."""
    store = Recorder(MemoryStore(clock, scope))
    of_new_release, other_codec = JOB | {"task": "new"}, Undecodable("shop", b"?")
    store.add_task(of_new_release, clock.time + 1e6)
    store.add_task(other_codec, clock.time + 10)
    old = make_rig(over=store)
    for _ in range(20):
        run_until_idle(old)
        clock.time += 60
    assert store.list_dead_tasks() == [] and len(store.live()) == 2
    assert (of_new_release, 1000.0 + 1e6) in store.live().values()
    for _ in range(80):
        run_until_idle(old)
        clock.time += 60
    assert [dead.context for dead in store.list_dead_tasks()] == [other_codec]
    runs: list[int] = []
    tasks.task(name="new")(lambda: runs.append(1))
    clock.time += 1e6
    run_until_idle(old)
    assert runs == [1] and store.live() == {}


def test_a_run_is_counted_before_it_starts(
    make_rig: MakeRig, backend: Recorder, tasks: Registry
) -> None:
    """U7: the store says that the task runs while it does."""
    seen: list[Any] = []

    @tasks.task
    def work() -> None:
        ((value, _),) = backend.live().values()
        seen.append((value["attempts"], value["running"]))

    rig = make_rig()
    rig.enqueue(work)
    run_until_idle(rig)
    assert seen == [(1, True)]


def test_a_run_that_cannot_be_counted_waits(
    make_rig: MakeRig, backend: Recorder, tasks: Registry, clock: FakeClock
) -> None:
    """U7, F2: no run without its count; the task comes again when the store may have recovered."""
    runs: list[int] = []

    @tasks.task
    def work() -> None:
        runs.append(1)

    rig = make_rig()
    rig.enqueue(work)
    backend.faults["add_task"].append(Broken())
    run_until_idle(rig)
    assert runs == []
    clock.time += 5
    run_until_idle(rig)
    assert runs == [1] and backend.live() == {}


def test_a_task_that_kills_its_workers_is_dead_after_the_limit(
    make_rig: MakeRig, backend: Recorder, tasks: Registry
) -> None:
    """U7: found running at start, so its worker died; past the limit it is not run again."""

    @tasks.task(name="killer")
    def work() -> None:
        raise AssertionError("never run here")

    job = {**JOB, "task": "killer", "attempts": 3, "crashes": 2, "running": True}
    task_id = backend.add_task(job)
    run_until_idle(make_rig(crashes_max=3))
    (dead,) = backend.list_dead_tasks()
    assert (dead.task_id, dead.error_class, dead.attempts) == (task_id, "WorkerDied", 3)
    assert backend.live() == {}


def test_suspects_run_one_at_a_time(make_rig: MakeRig, backend: Recorder, tasks: Registry) -> None:
    """U7: the next death must count against one task, not against all that were under way."""
    together: list[int] = []
    now = [0]

    @tasks.task(name="suspect")
    async def work() -> None:
        now[0] += 1
        together.append(now[0])
        await asyncio.sleep(0.001)
        now[0] -= 1

    for _ in range(4):
        backend.add_task({**JOB, "task": "suspect", "attempts": 1, "running": True})
    run_until_idle(make_rig(crashes_max=3, concurrency=4))
    assert together == [1, 1, 1, 1] and backend.live() == {}
