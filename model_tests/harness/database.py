"""These helpers bypass the backend to read and change its tables, and to let time pass."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from typing import Any

from lychgate import Sql, SqlError
from lychgate.sql.driver import Connection, url_parts
from lychgate.sql.mariadb_login import login_arguments
from lychgate.sql.options import driver_of

ENDS: dict[str, Callable[[Sql, str], object]] = {
    "finish": lambda worker, task_id: worker.remove_task(task_id),
    "retry": lambda worker, task_id: worker.add_task("again", 9.0, task_id),
    "dead_letter": lambda worker, task_id: worker.add_dead_task(task_id, "dead", None, "c", 1),
}
"""A worker can finish a claimed task in these three ways."""


def ask(url: str, statement: str, **values: object) -> list[tuple[Any, ...]]:
    """Run a statement in its own transaction, and return its rows."""
    connection = driver_of(url, str).connect()
    try:
        connection.begin(True)
        rows = connection.rows(statement, values)
        connection.commit()
        return rows
    finally:
        connection.close()


def do(url: str, statement: str, **values: object) -> None:
    """Run a statement in its own transaction, and commit it."""
    driver = driver_of(url, str)
    connection = driver.connect()
    try:
        connection.begin(True)
        connection.change(driver.dialect.spelled(statement), values)
        connection.commit()
    finally:
        connection.close()


def connect_as_application(url: str) -> Any:
    """Connect with the driver's defaults, so that a transaction begins by itself."""
    if url.startswith("sqlite:"):
        return sqlite3.connect(url.removeprefix("sqlite:///"))
    if url.startswith("postgresql:"):
        import psycopg

        return psycopg.connect(url)
    import pymysql

    return pymysql.connect(**login_arguments(url_parts(url)))


def pass_time(db: Connection, seconds: float) -> None:
    """Move the times of all heartbeats, claims and overdue claims into the past."""
    db.change("UPDATE lychgate_workers SET heartbeat_at = heartbeat_at - :s", {"s": seconds})
    older = "claimed_at = claimed_at - :s, overdue_since = overdue_since - :s"
    db.change(f"UPDATE lychgate_tasks SET {older}", {"s": seconds})


def interrupt_all(backend: Sql) -> None:
    """Let another worker find that all workers have been silent for hours."""
    for _ in range(2):  # The first sweep finds the claims overdue, and the second frees them.
        backend._pool.transact("test", lambda db: pass_time(db, 3600.0))
        backend._store.heartbeat("sweeper")
    backend._store.leave("sweeper")


def owners(url: str) -> dict[str, str | None]:
    return dict(ask(url, "SELECT id, owner_id FROM lychgate_tasks"))


def idle_connections(backend: Sql) -> list[Any]:
    return [call.connection for call in backend._pool._calls if call.is_idle]


def while_in_use(backend: Sql, count: int, action: Callable[[], object]) -> None:
    """Run an action while `count` connections of the main lane are in use."""
    if count == 0:
        action()
    else:
        backend._pool.read("test", lambda db: while_in_use(backend, count - 1, action))


def lose_answer(backend: Sql, step: str, has_committed: bool) -> None:
    """Let the next transaction of this step fail with an unknown result."""
    original = backend._pool.intercept

    def intercept(name: str, transaction: Callable[[], object]) -> object:
        if name != step:
            return transaction()
        backend._pool.intercept = original
        if has_committed:
            transaction()
        raise SqlError(step, "test", "the connection broke", "call again", definite=False)

    backend._pool.intercept = intercept
