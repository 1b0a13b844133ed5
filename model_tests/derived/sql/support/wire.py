"""Fault injection at the SQL backend's client library, below all code that handles errors."""

from __future__ import annotations

import os
import sqlite3
import tempfile
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from typing import Any, Literal, NamedTuple

from lychgate import Sql
from lychgate.sql.driver import NONE, Connection, Row, Values

Trouble = Literal["broken connection", "conflict", "full disk"]
TROUBLES: list[Trouble] = ["broken connection", "conflict", "full disk"]


class Point(NamedTuple):
    """A moment at which a call of the client library may fail."""

    name: Literal["begin", "statement", "commit", "answer"]
    """The first three come before that call. "answer" comes after a transaction has committed."""
    is_write: bool


Hook = Callable[[Point], Trouble | None]


def sqlite_directory() -> tempfile.TemporaryDirectory[str]:
    """Return a directory for a database. If it is in memory, SQLite's fsyncs are fast."""
    return tempfile.TemporaryDirectory(dir="/dev/shm" if os.access("/dev/shm", os.W_OK) else None)


def tap(backend: Sql, hook: Hook) -> ExitStack:
    """Let `hook` decide at each point whether the connections of a backend fail, and how.

    Closing the result closes all of those connections, as the kernel does when a process ends.
    """
    driver: Any = backend._pool.driver
    connect = driver.connect
    opened = ExitStack()

    def connect_tapped() -> _Tapped:
        connection = opened.enter_context(closing(connect()))
        return _Tapped(connection, driver.name, hook)

    driver.connect = connect_tapped
    backend._pool.close_idle()
    return opened


class _Tapped:
    """A connection that asks a hook at each `Point` whether to fail."""

    def __init__(self, connection: Connection, engine: str, hook: Hook) -> None:
        self._connection = connection
        self._engine = engine
        self._hook = hook
        self._is_write: bool | None = None  # This is None between transactions.
        self.has_hung_up = connection.has_hung_up
        self.close = connection.close

    def begin(self, write: bool) -> None:
        self._pass(Point("begin", write))
        self._connection.begin(write)
        self._is_write = write

    def rows(self, statement: str, values: Values = NONE) -> list[Row]:
        return list(self._send(self._connection.rows, statement, values))

    def change(self, statement: str, values: Values = NONE) -> int:
        return int(self._send(self._connection.change, statement, values))

    def change_each(self, statement: str, values: Sequence[Values]) -> None:
        self._send(self._connection.change_each, statement, values)

    def commit(self) -> None:
        self._committing(self._connection.commit, bool(self._is_write))

    def rollback(self) -> None:
        self._is_write = None
        self._connection.rollback()

    def _send(self, method: Callable[..., Any], statement: str, values: object) -> Any:
        if self._is_write is None:  # A server commits such a statement by itself.
            is_write = not statement.lstrip().startswith("SELECT")
            return self._committing(lambda: method(statement, values), is_write)
        self._pass(Point("statement", self._is_write))
        return method(statement, values)

    def _committing(self, call: Callable[[], Any], is_write: bool) -> Any:
        """Make a call that commits, with a fault injection point on each side."""
        self._pass(Point("commit", is_write))
        result = call()
        self._is_write = None
        self._pass(Point("answer", is_write))
        return result

    def _pass(self, point: Point) -> None:
        """Raise the error that the hook chooses for this point, if any."""
        if (trouble := self._hook(point)) is None:
            return
        if trouble == "broken connection":
            self._connection.close()  # The database rolls back what a lost client has begun.
        raise _errors(self._engine)[TROUBLES.index(trouble)]


def _errors(engine: str) -> list[Exception]:
    """Return what the client library of an engine raises for each of the TROUBLES."""
    if engine == "sqlite":
        errors: list[Exception] = []
        for name in ("SQLITE_IOERR", "SQLITE_BUSY_SNAPSHOT", "SQLITE_FULL"):
            error = sqlite3.OperationalError("an injected error")
            error.sqlite_errorname = name
            errors.append(error)
        return errors
    if engine == "mariadb":
        import pymysql

        # These are CR_SERVER_LOST, ER_LOCK_DEADLOCK and ER_DISK_FULL.
        return [pymysql.OperationalError(code, "an injected error") for code in (2013, 1213, 1021)]
    from psycopg import OperationalError
    from psycopg.errors import DeadlockDetected, DiskFull

    return [kind("an injected error") for kind in (OperationalError, DeadlockDetected, DiskFull)]
