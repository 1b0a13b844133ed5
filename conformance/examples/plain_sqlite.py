"""Two examples of plain stores on SQLite (see `plain_store`)."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Mapping
from typing import Any, ClassVar


class _Table:
    """A database with one table. `sqlite_store` explains why it needs `EXTRA`."""

    table: ClassVar[str]
    pragmas: ClassVar[tuple[str, ...]] = ("journal_mode = DELETE", "synchronous = EXTRA")
    capabilities: ClassVar[Mapping[str, object]] = {"survives_host_crash": True}

    def __init__(self, path: str) -> None:
        self.directory = os.path.dirname(os.path.abspath(path))
        self.db = sqlite3.connect(path, timeout=30.0, isolation_level=None)
        for pragma in self.pragmas:
            self.db.execute(f"PRAGMA {pragma}")
        self.db.execute(f"CREATE TABLE IF NOT EXISTS {self.table}")

    def change(self, statement: str, *values: str) -> list[Any]:
        """Commit a statement durably, and return its rows.

        SQLite silently skips the fsync of the directory if it cannot open that directory.
        """
        rows = self.db.execute(statement, values).fetchall()
        directory = os.open(self.directory, os.O_RDONLY)
        try:
            os.fsync(directory)
        finally:
            os.close(directory)
        return rows

    def close(self) -> None:
        self.db.close()


class KeyValue(_Table):
    """A key-value store with `put`, `get`, `delete` and `list`."""

    table = "items (key TEXT PRIMARY KEY, value TEXT NOT NULL)"

    def put(self, key: str, value: str) -> None:
        self.change("INSERT OR REPLACE INTO items VALUES (?, ?)", key, value)

    def get(self, key: str) -> str | None:
        row = self.db.execute("SELECT value FROM items WHERE key = ?", (key,)).fetchone()
        return None if row is None else str(row[0])

    def delete(self, key: str) -> None:
        self.change("DELETE FROM items WHERE key = ?", key)

    def list(self) -> list[str]:
        return [str(key) for (key,) in self.db.execute("SELECT key FROM items")]


class Fifo(_Table):
    """A plain queue with `push` and `pop`."""

    table = "items (place INTEGER PRIMARY KEY AUTOINCREMENT, value TEXT NOT NULL)"

    def push(self, value: str) -> None:
        self.change("INSERT INTO items (value) VALUES (?)", value)

    def pop(self) -> str | None:
        oldest = "SELECT min(place) FROM items"
        rows = self.change(f"DELETE FROM items WHERE place = ({oldest}) RETURNING value")
        return str(rows[0][0]) if rows else None
