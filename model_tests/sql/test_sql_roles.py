"""Producers and workers on one database (U10), and whose clock decides (U11)."""

from __future__ import annotations

import asyncio
import threading
import time

import pytest

from lychgate import Queue, Registry, Sql, SqlError, aio
from sql.conftest import MakeSql
from sql.database import ask, make_stale, rows


def _workers(url: str) -> int:
    ((found,),) = ask(url, "SELECT count(*) FROM lychgate_workers")
    return int(found)


def test_a_producer_keeps_nothing(url: str, make: MakeSql) -> None:
    """U10, Q4: it has no row and owns nothing, whatever it does; a worker has its tasks at once."""
    with Sql(url) as web:
        now, due = web.add_task("now"), web.add_task("due", 1.0)
        web.tick(time.time())
        web.remove_task(web.add_task("taken back"))
        assert _workers(url) == 0
        assert rows(url) == {now: (None, 0), due: (None, 0)}
        assert {it[0] for it in make().pending_tasks()} == {now, due}


def test_a_role_may_change(url: str, make: MakeSql) -> None:
    """U10: who stops running tasks gives back what waits, and owns nothing from then on."""
    one, other = make(), make()
    held = one.add_task("held")
    assert other.pending_tasks() == []
    one.set_running(False)
    one.set_running(False)
    later = one.add_task("later")
    assert {it[0] for it in other.pending_tasks()} == {held, later}
    one.set_running(True)
    own = one.add_task("own")
    assert rows(url)[own] == (one._worker.name, 1)


def test_a_web_process_and_a_worker(url: str) -> None:
    """U10: an idle worker starts what another process enqueues, without being told."""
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
    """U5: what any process may ask. Running tasks count, and what is due later does not."""
    with Sql(url) as web:
        assert web.depth() == (0, 0, None) and web.backlog(10) == 0
        for publish_at in (None, 1.0, 2.0, 4e9):
            web.add_task("task", publish_at)
        make(batch_size=1).pending_tasks()
        waiting, due, oldest = web.depth()
        assert (waiting, due) == (4, 3) and oldest is not None and oldest > 1e9
        assert (web.backlog(10), web.backlog(2)) == (3, 2)


@pytest.mark.parametrize("off", [-7200.0, 7200.0])
def test_a_producer_whose_clock_is_wrong(
    url: str, make: MakeSql, off: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    """U11: a delay is as long as it was meant, by the database's clock, for a new task and for a
    retry."""
    web = make()
    real = time.time
    monkeypatch.setattr(web._facts, "_clock", lambda: real() + off)
    later = web.add_task("later", web._facts.now() + 60.0)
    again = web.add_task("again")
    web.add_task("again", web._facts.now() + 60.0, again)
    found = ask(url, "SELECT id, due_at - created_at FROM lychgate_tasks")
    assert {key for key, delay in found if 50.0 < delay < 120.0} == {later, again}


def test_what_is_due_by_the_callers_clock_is_due_at_once(
    make: MakeSql, monkeypatch: pytest.MonkeyPatch
) -> None:
    """U11: a retry without a delay waited for the database's clock, if that was a little behind.
    SQLite's always is, because it drops fractions of a millisecond."""
    worker = make()
    monkeypatch.setattr(worker._facts, "_clock", lambda: time.time() + 0.9)
    again = worker.add_task("first")
    worker.add_task("again", worker._facts.now(), again)
    new = worker.add_task("new", worker._facts.now())
    assert {it[0] for it in worker.pending_tasks()} == {again, new}


def test_a_worker_that_cannot_load_at_first(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Q13: the database fails while the first tasks are claimed: the worker tries again."""
    tasks, ran = Registry(), list[int]()
    note = tasks.task(name="note")(ran.append)
    with Queue(Sql(url), registry=tasks) as queue:
        queue.enqueue(note, 1)
        backend = queue._backend
        claim, left = backend.pending_tasks, [SqlError("claim", "57P01", "down", "wait", True)]

        def pending_tasks() -> object:
            if left:
                raise left.pop()
            return claim()

        monkeypatch.setattr(backend, "pending_tasks", pending_tasks)
        queue.run(until_idle=True, signals=False)
    assert ran == [1]


def test_cancelled_opens_leave_nothing(sqlite_url: str) -> None:
    """Q6: neither a worker in the database nor a connection, however late the call is cancelled."""
    opened: list[Sql] = []

    async def cancel_some() -> None:
        for number in range(12):
            opening = asyncio.create_task(aio.Sql.open(sqlite_url))
            await asyncio.sleep(number / 1000)
            opening.cancel()
            try:
                opened.append((await opening)._inner)
            except asyncio.CancelledError:
                pass

    asyncio.run(cancel_some())
    for it in opened:
        it.close()
    assert _workers(sqlite_url) == 0


def test_a_dead_worker_is_swept_by_the_first_claim(make: MakeSql, url: str) -> None:
    """Q10: what it owned is there for a worker that has just begun."""
    dead = make()
    task_id = dead.add_task("task")
    make_stale(url, dead)
    with Sql(url) as fresh:
        assert [it[0] for it in fresh.pending_tasks()] == [task_id]
