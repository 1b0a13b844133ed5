"""Test producers and workers on one database (U10), also with clocks that differ (U11)."""

from __future__ import annotations

import threading
import time

import pytest

from lychgate import Queue, Registry, Sql
from lychgate.clock import SystemClock
from model_tests.harness.database import ask, owners
from model_tests.sql.conftest import MakeSql


def _workers(url: str) -> int:
    ((found,),) = ask(url, "SELECT count(*) FROM lychgate_workers")
    return int(found)


def test_a_producer_keeps_nothing(url: str, make: MakeSql) -> None:
    """A producer has no row in the workers' table and owns no task, so a worker can claim at once.

    See requirements U10 and Q4.
    """
    with Sql(url) as web:
        now, due = web.add_task("now"), web.add_task("due", 1.0)
        web.tick(time.time())
        web.remove_task(web.add_task("taken back"))
        assert _workers(url) == 0
        assert owners(url) == {now: None, due: None}
        assert {it[0] for it in make().pending_tasks()} == {now, due}


def test_a_role_may_change(url: str, make: MakeSql) -> None:
    """A worker that becomes a producer gives its tasks back, and owns none from then on (U10)."""
    one, other = make(), make()
    held = one.add_task("held")
    assert other.pending_tasks() == []
    one.set_running(False)
    one.set_running(False)
    later = one.add_task("later")
    assert {it[0] for it in other.pending_tasks()} == {held, later}
    one.set_running(True)
    own = one.add_task("own")
    assert owners(url)[own] == one._caller().id


def test_a_web_process_and_a_worker(url: str) -> None:
    """An idle worker polls, and so starts a task that another process has enqueued (U10)."""
    tasks, ran = Registry(), threading.Event()
    send = tasks.task(name="send")(lambda: ran.set())
    with Queue(Sql(url), registry=tasks) as worker, Queue(Sql(url), registry=tasks) as web:
        running = threading.Thread(target=worker.run, kwargs={"signals": False})
        running.start()
        web.enqueue(send)
        assert ran.wait(60)
        worker.stop()
        running.join()
    assert _workers(url) == 0


def test_depth_and_backlog(url: str, make: MakeSql) -> None:
    """Any process can ask.

    The backlog includes running tasks, but not those that are due later (U5).
    """
    with Sql(url) as web:
        store = web.as_store(SystemClock())
        assert web.depth() == (0, 0, None) and store.backlog(10) == 0
        for publish_at in (None, 1.0, 2.0, 4e9):
            web.add_task("task", publish_at)
        make(batch_size=1).pending_tasks()
        waiting, due, oldest = web.depth()
        assert (waiting, due) == (4, 3) and oldest is not None and oldest > 1e9
        assert (store.backlog(10), store.backlog(2)) == (3, 2)
        make().pending_tasks()
        assert web.depth() == (4, 3, None), "a task that runs does not wait"


@pytest.mark.parametrize("off", [-7200.0, 7200.0])
def test_a_producer_whose_clock_is_wrong(
    url: str, make: MakeSql, off: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The delay of a new task and of a retry keeps its length on the database's clock (U11)."""
    web = make()
    real = time.time
    monkeypatch.setattr(web._clock, "now", lambda: real() + off)
    later = web.add_task("later", web._clock.now() + 60.0)
    again = web.add_task("again")
    web.add_task("again", web._clock.now() + 60.0, again)
    found = ask(url, "SELECT id, due_at - :now FROM lychgate_tasks", now=real())
    assert {key for key, delay in found if 0.0 < delay < 120.0} == {later, again}


def test_what_is_due_by_the_callers_clock_is_due_at_once(
    make: MakeSql, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A retry without a delay must not wait for a database whose clock is slightly slow.

    SQLite's clock always is, because it drops fractions of a millisecond (U11).
    """
    worker = make()
    monkeypatch.setattr(worker._clock, "now", lambda: time.time() + 0.9)
    again = worker.add_task("first")
    worker.add_task("again", worker._clock.now(), again)
    new = worker.add_task("new", worker._clock.now())
    assert {it[0] for it in worker.pending_tasks()} == {again, new}
