"""A queue on a database, while claims and enqueues of one process meet (U13, Q4, Q5)."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable
from typing import Any
from unittest import mock

import pytest
from sql.database import ask, rows

from lychgate import Limits, Queue, Registry, Sql, SqlError, TaskCall, aio, current
from lychgate.testing import ManualClock

NEVER_S = 3600.0  # no claim comes by the clock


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


def test_a_task_for_another_release_that_cannot_be_given_back(url: str) -> None:
    """U12: after the error, the worker kept it and the rest of its batch until it stopped."""
    new, old, ran, clock = Registry(), Registry(), list[int](), ManualClock(time.time())
    unknown = new.task(name="unknown")(lambda: None)
    work = old.task(name="work")(new.task(name="work")(lambda: ran.append(1)))
    with Queue(Sql(url), registry=new) as web:
        left, _ = web.enqueue_many([TaskCall(unknown), TaskCall(work)])
    with Queue(sql := Sql(url), registry=old, clock=clock) as queue:
        give_back, errors = sql.add_task, [SqlError("retry", "08006", "no server", "wait", True)]

        def fail_once(*args: Any) -> None:
            if errors:
                raise errors.pop()
            give_back(*args)
            owners.append(rows(url)[left][0])
            queue.stop()

        def claim() -> object:
            clock.move(1)
            return real_claim()

        owners, real_claim = list[object](), sql.pending_tasks
        with mock.patch.multiple(sql, add_task=fail_once, pending_tasks=claim):
            queue.run(signals=False)
    assert ran == [1] and owners == [None]
