"""A queue on a database, while claims and enqueues of one process meet (U13, Q4, Q5)."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Any
from unittest import mock

import pytest

from lychgate import (
    ClaimLost,
    Limits,
    Queue,
    Refused,
    Registry,
    Sql,
    SqlError,
    TaskCall,
    aio,
    current,
)
from lychgate.queue import scheduler
from sql.conftest import MakeSql
from sql.database import ask, lose_next_answer, make_stale, rows, sweep

NEVER_S = 3600.0  # no claim comes by the clock


def once(sql: Sql, step: str, instead: Callable[[Callable[[], object]], object]) -> None:
    """Call `instead` in place of the next transaction of this step, which it gets as a function."""
    real, left = sql._pool.transact, [instead]

    def transact(name: str, work: Any, write: bool = True) -> object:
        commit = partial(real, name, work, write)
        return left.pop()(commit) if name == step and left else commit()

    setattr(sql._pool, "transact", transact)


def lose_answer(commit: Callable[[], object]) -> None:
    commit()
    raise SqlError("commit", "08006", "no answer", "wait", definite=False)


def fail(commit: Callable[[], object]) -> None:
    raise SqlError("begin", "08006", "no server", "wait", definite=True)


def test_a_repeated_enqueue_changes_nothing(url: str) -> None:
    """U13: it set the attempts back, so a planner could keep a failing task alive for ever."""
    tasks, ran = Registry(), list[str]()

    @tasks.task(name="work", retry_in={ValueError: 1e6})
    def work(word: str) -> None:
        ran.append(word)
        raise ValueError

    async def repeat() -> None:
        async with aio.Queue(await aio.Sql.open(url), registry=tasks) as queue:
            assert await queue.enqueue(work, "third", task_id="x") == "x"

    with Queue(Sql(url), registry=tasks) as queue:
        queue.enqueue(work, "first", task_id="x")
        queue.run(until_idle=True, signals=False)
        before = ask(url, "SELECT * FROM lychgate_tasks")
        assert queue.enqueue(work, "second", task_id="x") == "x"
        asyncio.run(repeat())
        assert ask(url, "SELECT * FROM lychgate_tasks") == before and ran == ["first"]


def test_an_enqueue_is_not_taken_for_a_retry(url: str) -> None:
    """U13, Q6: the queue has not seen the claim yet. The enqueue gave the task back to the table,
    so that a second worker could run it at the same time."""
    tasks, owners = Registry(), list[object]()
    work = tasks.task(name="work")(lambda: None)
    with Queue(sql := Sql(url), registry=tasks) as queue:
        claim = sql.pending_tasks

        def claim_and_enqueue() -> object:
            if (claimed := claim()) and not owners:
                queue.enqueue(work, task_id="x")
                owners.append(rows(url)["x"][0])
            return claimed

        queue.enqueue(work, task_id="x")
        with mock.patch.object(sql, "pending_tasks", claim_and_enqueue):
            queue.run(until_idle=True, signals=False)
        assert len(owners) == 1 and owners != [None] and rows(url) == {}


ENQUEUES: dict[str, Callable[[Queue, Any], object]] = {
    "one": lambda queue, task: queue.enqueue(task),
    "with an id": lambda queue, task: queue.enqueue(task, task_id="x"),
    "many": lambda queue, task: queue.enqueue_many([TaskCall(task)]),
}


@pytest.mark.parametrize("how", ENQUEUES)
def test_a_worker_is_not_idle_after_its_own_enqueue(url: str, how: str) -> None:
    """Q4: the enqueue comes at the worst moment, when a claim has just found nothing."""
    tasks, ran = Registry(), list[int]()
    work = tasks.task(name="work")(lambda: ran.append(1))
    with Queue(sql := Sql(url, claim_interval=NEVER_S), registry=tasks) as queue:
        claim = sql.pending_tasks

        def claim_and_enqueue() -> object:
            claimed = claim()
            if patched.call_count == 1:
                ENQUEUES[how](queue, work)
            return claimed

        with mock.patch.object(sql, "pending_tasks", side_effect=claim_and_enqueue) as patched:
            queue.run(until_idle=True, signals=False)
    assert ran == [1]


def test_each_run_begins_with_a_claim(url: str) -> None:
    """U16: a test enqueues and runs, twice. The second run returned at once."""
    tasks, ran = Registry(), list[int]()
    work = tasks.task(name="work")(lambda number: ran.append(number))
    with Queue(Sql(url, claim_interval=NEVER_S), registry=tasks) as queue:
        for number in range(2):
            queue.enqueue(work, number)
            queue.run(until_idle=True, signals=False)
    assert ran == [0, 1]


@pytest.mark.parametrize("end", ["remove_task", "add_task", "add_dead_task"])
def test_a_task_that_is_claimed_again_before_its_last_run_is_forgotten(url: str, end: str) -> None:
    """Q5: the thread that ended the run is slow. The queue skipped the id as known, and the worker
    kept the task until it stopped."""
    tasks, attempts = Registry(), list[int]()
    has_ended, is_claimed, is_taken_in = (threading.Event() for _ in range(3))

    @tasks.task(name="work", retry_in={ValueError: 0.0, KeyError: None})
    def work() -> None:
        attempts.append(run.attempt if (run := current()) else 0)
        if len(attempts) == 2:
            queue.stop()
        elif end != "remove_task":
            raise ValueError if end == "add_task" else KeyError

    sql = Sql(url, claim_interval=0.01)
    real_end, real_claim = getattr(sql, end), sql.pending_tasks

    def end_slowly(*args: object) -> None:
        real_end(*args)
        if not has_ended.is_set():
            has_ended.set()
            if end != "add_task":
                web.enqueue(work, task_id="x")
            is_taken_in.wait(30)

    def claim() -> object:
        if is_claimed.is_set():
            is_taken_in.set()
        if (claimed := real_claim()) and has_ended.is_set():
            is_claimed.set()
        return claimed

    with Queue(sql, Limits(2), registry=tasks) as queue, Queue(Sql(url), registry=tasks) as web:
        web.enqueue(work, task_id="x")
        with mock.patch.multiple(sql, pending_tasks=claim), mock.patch.object(sql, end, end_slowly):
            (limit := threading.Timer(30, queue.stop)).start()
            queue.run(signals=False)
            limit.cancel()
    assert attempts == [1, 2 if end == "add_task" else 1] and rows(url) == {}


@pytest.mark.parametrize("fault", [lose_answer, fail])
def test_a_task_for_another_release_that_cannot_be_given_back(
    url: str, fault: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """U12: after the error, the worker kept it and the rest of its batch until it stopped."""
    monkeypatch.setattr(scheduler, "STORE_RETRY_S", 0.0)
    new, old, owners = Registry(), Registry(), list[object]()

    @new.task(name="work")
    @old.task(name="work")
    def work() -> None:
        deadline = time.monotonic() + 30
        while (owner := rows(url)[left][0]) and time.monotonic() < deadline:
            time.sleep(0.001)
        owners.append(owner)

    unknown = new.task(name="unknown")(lambda: None)
    with Queue(Sql(url), registry=new) as web:
        left, _ = web.enqueue_many([TaskCall(unknown), TaskCall(work)])
    with Queue(sql := Sql(url), registry=old) as queue:
        once(sql, "retry", fault)
        queue.run(until_idle=True, signals=False)
    assert owners == [None]


def test_until_idle_runs_a_due_retry(url: str) -> None:
    """U2: the last claim had found nothing, but it was older than the retry."""
    tasks, attempts, found_nothing = Registry(), list[int](), threading.Event()

    @tasks.task(name="work", retry_in={ValueError: 0.0})
    def work() -> None:
        attempts.append(1)
        if len(attempts) == 1 and found_nothing.wait(30):
            raise ValueError

    with Queue(sql := Sql(url, claim_interval=NEVER_S), registry=tasks) as queue:
        claim = sql.pending_tasks

        def claim_and_tell() -> object:
            if not (claimed := claim()):
                found_nothing.set()
            return claimed

        queue.enqueue(work)
        with mock.patch.object(sql, "pending_tasks", claim_and_tell):
            queue.run(until_idle=True, signals=False)
    assert len(attempts) == 2


@pytest.mark.parametrize("fault", [lose_answer, fail])
def test_a_retry_that_fails_runs_only_after_a_claim(
    url: str, fault: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Q6: it ran from memory while the table offered it to all other workers."""
    monkeypatch.setattr(scheduler, "STORE_RETRY_S", 0.0)
    tasks, seen = Registry(), list[object]()

    @tasks.task(name="work", retry_in={ValueError: 0.0})
    def work() -> None:
        seen.append((run.attempt if (run := current()) else 0, rows(url)["x"][0] is not None))
        if len(seen) == 1:
            raise ValueError
        queue.stop()

    with Queue(sql := Sql(url, claim_interval=0.01), Limits(1), registry=tasks) as queue:
        once(sql, "retry", fault)
        queue.enqueue(work, task_id="x")
        queue.run(signals=False)
    assert seen == [(1, True), (2, True)] and rows(url) == {}


def test_a_retry_that_the_store_rejects_is_dead_lettered(url: str) -> None:
    """D39: no repetition of the call would help."""
    tasks = Registry()
    work = tasks.task(name="work")(lambda: 1 / 0)
    with Queue(sql := Sql(url), registry=tasks) as queue:
        queue.enqueue(work, task_id="x")
        with mock.patch.object(sql, "add_task", side_effect=Refused("too large")):
            queue.run(until_idle=True, signals=False)
        assert [it.task_id for it in sql.list_dead_tasks()] == ["x"] and rows(url) == {}


@pytest.mark.parametrize("step", ["finish", "dead_letter"])
def test_a_late_error_of_an_old_run_ends_no_new_task(url: str, step: str) -> None:
    """U13: the id is claimed again before the queue hears of the error. The repeated call then
    removed the new task."""
    tasks, owed = Registry(), list[object]()
    is_claimed, is_taken_in = threading.Event(), threading.Event()

    @tasks.task(name="work", max_retries=0)
    def work(word: str) -> None:
        if word == "new":
            owed.append(dict(queue._core.owed))
            queue.stop()
        elif step == "dead_letter":
            raise ValueError

    sql = Sql(url, claim_interval=0.01)
    end = "remove_task" if step == "finish" else "add_dead_task"
    real_end, real_claim = getattr(sql, end), sql.pending_tasks

    def end_slowly(*args: object) -> None:
        try:
            real_end(*args)
        except SqlError:
            web.enqueue(work, "new", task_id="x")
            is_taken_in.wait(30)
            raise

    def claim() -> object:
        if is_claimed.is_set():
            is_taken_in.set()
        if "'new'" in str(claimed := real_claim()):
            is_claimed.set()
        return claimed

    with Queue(sql, Limits(2), registry=tasks) as queue, Queue(Sql(url), registry=tasks) as web:
        once(sql, step, lose_answer)
        web.enqueue(work, "old", task_id="x")
        with mock.patch.multiple(sql, pending_tasks=claim), mock.patch.object(sql, end, end_slowly):
            queue.run(signals=False)
    assert owed == [{}] and rows(url) == {}


def test_an_old_token_does_not_fit_a_new_task(make: MakeSql, url: str) -> None:
    """Q6, U13: a removal and the claim of a new task with that id both lose their answers."""
    worker = make()
    worker.add_task("old", None, "x")
    lose_next_answer(worker, after=True)
    with pytest.raises(SqlError):
        worker.remove_task("x")
    make().add_new_task("new", 1.0, "x")
    once(worker, "claim", lose_answer)
    with pytest.raises(SqlError):
        worker.pending_tasks()
    with pytest.raises(ClaimLost):
        worker.remove_task("x")
    assert worker.pending_tasks() == [("x", "new", 1.0)]


def test_an_old_run_does_not_end_a_new_task(make: MakeSql, url: str) -> None:
    """Q6, U13: a worker that was taken for dead took the new task for the one that it still ran."""
    slow, quick = make(), make()
    slow.add_task("old", None, "x")
    make_stale(url, slow)
    sweep(quick)
    assert quick.pending_tasks() == [("x", "old", None)]
    quick.remove_task("x")
    quick.add_new_task("new", 1.0, "x")
    sweep(slow)
    assert slow.pending_tasks() == [] and rows(url) == {"x": (None, 0)}
    with pytest.raises(ClaimLost):
        slow.remove_task("x")
    assert slow.pending_tasks() == [("x", "new", 1.0)]


def test_a_worker_owns_a_new_task_with_a_chosen_id(make: MakeSql, url: str) -> None:
    """Q4, U13: but no task that was stored before, and none while it holds an old one of the id."""
    worker, other = make(), make()
    assert worker.add_new_task("first", None, "x") and rows(url)["x"] == (worker._worker.name, 1)
    assert not worker.add_new_task("second", None, "x") and not other.add_new_task("", None, "x")
    assert not worker.add_new_task("later", 1.0, "y") and not worker.add_new_task("", None, "y")
    lose_next_answer(worker, after=True)
    with pytest.raises(SqlError):
        worker.remove_task("x")
    assert not worker.add_new_task("new", None, "x")
    lose_next_answer(other, after=True)
    with pytest.raises(SqlError):
        other.add_new_task("unsure", None, "z")
    assert {task for _, task, _ in other.pending_tasks()} == {"later", "new", "unsure"}


@pytest.mark.parametrize("step", ["add_task", "add_new_task"])
def test_a_cancelled_add_leaves_its_task_to_a_claim(make: MakeSql, step: str) -> None:
    """Q4, U18: the thread inserted the task for this worker, which never learnt its id."""
    worker, has_begun, is_cancelled = make(), threading.Event(), threading.Event()

    def slowly(commit: Callable[[], object]) -> object:
        has_begun.set()
        is_cancelled.wait(30)
        return commit()

    async def cancel() -> None:
        add = getattr(aio.Sql(worker), step)
        adding = asyncio.create_task(add("task", None, "x" if step == "add_new_task" else None))
        await asyncio.to_thread(has_begun.wait, 30)
        adding.cancel()
        await asyncio.wait([adding])
        is_cancelled.set()

    once(worker, step, slowly)
    asyncio.run(cancel())
    deadline = time.monotonic() + 30
    while not worker.pending_tasks():
        assert time.monotonic() < deadline


def test_a_claim_that_comes_after_the_stop_takes_nothing(make: MakeSql, url: str) -> None:
    """U9, U10: a cancelled `run` left a thread behind, whose claim made the process a worker."""
    worker = make()
    worker.add_task("task", 1.0)
    with worker._worker._ending():
        (claim := threading.Thread(target=worker.pending_tasks)).start()
        while not worker._worker._claiming:
            time.sleep(0.001)
        worker.set_running(False)
    claim.join()
    assert [owner for owner, _ in rows(url).values()] == [None]
