"""A database for state-graph tests: connections break on demand, and seconds are long."""

from __future__ import annotations

import time
from typing import Any

from lychgate.sql.driver import Connection, Driver, Failure

UNIT_S = 1e6
"""A step of the model's clock, so long that no second matters."""


def due_at(wait: int) -> float:
    """When a task is due that has to wait for so many steps; half a step ago if it is none."""
    return time.time() + (wait - 0.5) * UNIT_S


class PlannedBreaks:
    """A connection that breaks in a writing transaction: after its COMMIT, or at its first
    statement. A look before a claim is no step of the model, and succeeds."""

    def __init__(self, inner: Connection, at: str) -> None:
        self._inner = inner
        self._at = at
        self._writes = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)

    def begin(self, write: bool) -> None:
        self._writes = write
        self._inner.begin(write)

    def rows(self, *args: Any) -> Any:
        if self._at == "rows" and self._writes:
            raise ConnectionBroken
        return self._inner.rows(*args)

    def commit(self) -> None:
        self._inner.commit()
        if self._writes:
            raise ConnectionBroken


class ConnectionBroken(Exception):
    """The answer does not come."""


class BreakingDriver:
    """A driver without the fsyncs that it can spare: no test here crashes the host."""

    _FAST = {
        "sqlite": "PRAGMA synchronous = OFF",
        "postgres": "SELECT set_config('synchronous_commit', 'off', false)",
    }

    def __init__(self, inner: Driver) -> None:
        self._inner = inner
        self.breaks = ""  # where each new connection breaks

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)

    def connect(self) -> Any:
        connection = self._inner.connect()
        if self._inner.name in self._FAST:
            connection.rows(self._FAST[self._inner.name])
        return PlannedBreaks(connection, self.breaks) if self.breaks else connection

    def failure(self, error: Exception) -> Failure | None:
        if isinstance(error, ConnectionBroken):
            return Failure("test", "the connection broke", "call again", lost=True)
        return self._inner.failure(error)
