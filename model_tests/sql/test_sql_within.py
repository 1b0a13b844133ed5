"""A task that is enqueued in the application's transaction exists only if that commits (Q12).

It also always exists if the transaction commits, whichever process dies at whichever moment.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sqlite3
import time
from collections.abc import Callable
from contextlib import closing
from itertools import permutations, product
from pathlib import Path
from typing import Any

import pytest

from lychgate import ConfigError, Nil, Queue, Refused, Registry, Sql, aio
from lychgate.clock import SystemClock
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from lychgate.store import NewTask
from lychgate_tools.sql_server import SqlServer
from model_tests.harness.database import ask, do
from model_tests.harness.database import connect_as_application as connect

TASKS = Registry()


@TASKS.task(name="mail")
def mail(order: int) -> None:
    """Stand for a task that sends a mail about an order."""


def orders_and_mails(url: str) -> tuple[list[Any], list[Any]]:
    orders = [row[0] for row in ask(url, "SELECT number FROM orders ORDER BY number")]
    stored = ask(url, "SELECT serialized_task FROM lychgate_tasks")
    mails = [
        number for number in range(99) if any(b"[%d]" % number in bytes(it) for (it,) in stored)
    ]
    return orders, mails


@pytest.fixture
def shop(url: str) -> str:
    """Return the URL of a database that also has a table of the application."""
    do(url, "CREATE TABLE orders (number integer)")
    return url


def test_the_order_and_its_task_commit_together(shop: str) -> None:
    """The order and its task are committed or rolled back together, via connection or cursor.

    See requirement Q12.
    """
    with Queue(Sql(shop), registry=TASKS) as queue, closing(connect(shop)) as own:
        for number in range(4):
            cursor = own.cursor()
            cursor.execute(f"INSERT INTO orders VALUES ({number})")
            by = own if number % 2 else cursor
            first = queue.options(transaction=by, key=f"é{number}").enqueue(mail, number)
            again = queue.options(transaction=by, key=f"é{number}").enqueue(mail, number)
            assert (first.added, again.added, again) == (True, False, first)
            if number == 1:
                own.commit()
            else:
                own.rollback()
            expected = [1] if number else []
            assert orders_and_mails(shop) == (expected, expected)
    with Sql(shop) as worker:
        assert len(worker.pending_tasks()) == 1


def test_a_kill_at_every_statement(shop: str) -> None:
    """The application is killed after each of its statements in turn (Q12)."""
    with Sql(shop) as backend:
        for last in range(5):
            if (child := os.fork()) == 0:
                own = connect(shop)
                steps: list[Callable[[], object]] = [
                    lambda: own.cursor().execute(f"INSERT INTO orders VALUES ({last})"),
                    lambda: backend._store.put_within(own, NewTask("id", [last])),
                    lambda: own.cursor().execute("DELETE FROM orders WHERE number = 98"),
                    own.commit,
                ]
                for step in steps[:last]:
                    step()
                os.kill(os.getpid(), signal.SIGKILL)
            assert os.waitpid(child, 0)[1] == signal.SIGKILL
            assert orders_and_mails(shop) == (([4], [4]) if last == 4 else ([], []))


def test_a_batch_is_one_transaction(shop: str) -> None:
    """The backend stores all tasks of a batch, or none (Q4, D41)."""
    with Sql(shop) as backend:
        store = backend.as_store(SystemClock())
        store.put([NewTask("a", 1), NewTask("b", 2), NewTask("c", 3, 1e12)])
        with pytest.raises(Refused):
            store.put([NewTask("d", 4), NewTask("e", object())])
        assert sorted(task[:2] for task in backend.pending_tasks()) == [("a", 1), ("b", 2)]
        assert len(ask(shop, "SELECT id FROM lychgate_tasks")) == 3


def test_a_connection_without_a_transaction(shop: str) -> None:
    """A connection in autocommit mode is refused, unless it has an open transaction (Q12)."""
    with Sql(shop) as backend, closing(connect(shop)) as own:
        if isinstance(own, sqlite3.Connection):
            own.isolation_level = None
        elif hasattr(own, "get_autocommit"):
            own.autocommit(True)
        else:
            own.autocommit = True
        with pytest.raises(Refused, match="begin one"):
            backend._store.put_within(own, NewTask("id", "task"))
        own.cursor().execute("BEGIN")
        backend._store.put_within(own, NewTask("id", "task"))
        own.cursor().execute("ROLLBACK")
        assert ask(shop, "SELECT id FROM lychgate_tasks") == []


def test_other_backends_have_no_transactions() -> None:
    """They raise ConfigError, and name the backend that has transactions (Q12)."""
    with Queue(Nil(), registry=TASKS) as queue, closing(sqlite3.connect(":memory:")) as own:
        with pytest.raises(ConfigError, match="only the SQL backend"):
            queue.options(transaction=own).enqueue(mail, 1)


def test_under_asyncio(shop: str) -> None:
    """`aio.Queue` accepts a blocking connection, and on PostgreSQL also an asyncio connection.

    See requirement Q12.
    """

    async def enqueue() -> None:
        async with aio.Queue(Sql(shop), registry=TASKS) as queue:
            with closing(connect(shop)) as own:
                await queue.options(transaction=own).enqueue(mail, 1)
                own.commit()
            if shop.startswith("postgresql:"):
                import psycopg

                async with await psycopg.AsyncConnection.connect(shop) as other:
                    assert (await queue.options(transaction=other, key="k").enqueue(mail, 2)).added

    asyncio.run(enqueue())
    assert orders_and_mails(shop)[1] == ([1, 2] if shop.startswith("postgresql:") else [1])


@pytest.mark.parametrize("clock_error", [0, -7200, 7200])
def test_each_option_stores_the_same_row_on_each_way(url: str, clock_error: float) -> None:
    """The database's clock says when a task is due, however wrong that of the producer is."""

    class WrongClock(SystemClock):
        def now(self) -> float:
            return super().now() + clock_error

    clock, later = WrongClock(), time.time() + 3600
    delays: list[dict[str, Any]] = [{}, {"delay": 3600}, {"delay_until": later + clock_error}]
    with Sql(url) as backend, closing(connect(url)) as own:
        queues: list[Any] = [
            Queue(backend, registry=TASKS, clock=clock),
            aio.Queue(backend, registry=TASKS, clock=clock),
        ]
        for queue, transaction, key, delay in product(queues, [None, own], [None, "k"], delays):
            result = queue.options(transaction=transaction, key=key, **delay).enqueue(mail, 1)
            task_id = result if isinstance(result, str) else asyncio.run(result)
            own.commit()
            query = "SELECT id, task_key, abs(due_at - :at) < 900 FROM lychgate_tasks"
            rows = ask(url, query, at=later)
            assert rows == [(task_id, key, bool(delay))]
            do(url, "DELETE FROM lychgate_tasks")


def test_a_connection_to_another_queue_is_rejected(
    server: SqlServer, sqlite_url: str, tmp_path: Path
) -> None:
    urls = [sqlite_url, f"sqlite:///{tmp_path}/other.db", server.new_schema(), server.new_schema()]
    for url in urls:
        apply(driver_of(url, str))
    for ours, theirs in permutations(urls, 2):
        with Queue(Sql(ours), registry=TASKS) as queue, closing(connect(theirs)) as own:
            with pytest.raises(Refused, match="connection"):
                queue.options(transaction=own).enqueue(mail, 1)
            own.commit()
        assert ask(theirs, "SELECT id FROM lychgate_tasks") == []


def test_tables_that_have_moved_are_found_again(url: str) -> None:
    with Queue(Sql(url), registry=TASKS) as queue, closing(connect(url)) as own:
        for table in ("schema", "workers", "tasks", "dead_tasks"):
            do(url, f"DROP TABLE lychgate_{table}")
        apply(driver_of(url, str))
        assert queue.options(transaction=own).enqueue(mail, 1)
