"""A small correct backend that is as unlike the disk backend as possible.

It has one SQLite file, and uses one connection and one transaction for each call. If the suite
reports anything about it, the suite demands more than the capabilities promise. It does not promise
to survive a power cut (`synchronous = OFF`). Most mutants are this backend with one bug
(`conformance/lychgate_selftest/control.txt`).
"""

from __future__ import annotations

import json
import os
import secrets
import sqlite3
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, ClassVar

from lychgate_conformance.store_helpers import dead_record

_SCHEMA = """
CREATE TABLE IF NOT EXISTS tasks (id TEXT PRIMARY KEY, task TEXT NOT NULL, publish_at REAL);
CREATE TABLE IF NOT EXISTS dead (
    place INTEGER PRIMARY KEY AUTOINCREMENT, id TEXT NOT NULL, record TEXT NOT NULL
);
CREATE INDEX IF NOT EXISTS dead_id ON dead (id);
"""


class Control:
    """A backend that keeps its tasks in one SQLite file."""

    capabilities: ClassVar[Mapping[str, object]] = {
        "pending_scope": "all",
        "uses_path": True,
        "private_files": True,
        "multi_thread": True,
        "fork_safe": True,
    }

    def __init__(
        self, path: str = "storage", prefix: str = "deferred-", fsync_frequency: float = 0.5
    ) -> None:
        if "/" in prefix or "\0" in prefix:
            raise ValueError("a prefix is the start of a file name")
        directory = os.path.abspath(path)
        os.makedirs(directory, mode=0o700, exist_ok=True)
        self.file = os.path.join(directory, f"{prefix}control.sqlite3")
        os.close(os.open(self.file, os.O_CREAT | os.O_RDWR | os.O_CLOEXEC, 0o600))
        with self.transaction() as db:
            for statement in _SCHEMA.strip().split(";\n"):
                db.execute(statement)

    @contextmanager
    def transaction(self) -> Iterator[sqlite3.Connection]:
        """Yield a connection in a write transaction, and commit when the block ends."""
        db = sqlite3.connect(self.file, timeout=30.0, isolation_level=None)
        try:
            db.execute("PRAGMA synchronous = OFF")
            db.execute("BEGIN IMMEDIATE")
            yield db
            db.execute("COMMIT")
        finally:
            db.close()  # Without a commit, nothing has changed.

    # --- tasks --------------------------------------------------------------------------------

    def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        new = self.new_id() if task_id is None else task_id
        row = (self.key(new), json.dumps(task, allow_nan=False), publish_at)
        with self.transaction() as db:
            db.execute("INSERT OR REPLACE INTO tasks VALUES (?, ?, ?)", row)
        return new

    def new_id(self) -> str:
        return secrets.token_hex(12)

    def key(self, task_id: str) -> str:
        """Return the form in which an id is stored, which can hold any text."""
        return json.dumps(task_id)

    def remove_task(self, task_id: str) -> None:
        with self.transaction() as db:
            db.execute("DELETE FROM tasks WHERE id = ?", (self.key(task_id),))

    def pending_tasks(self) -> list[tuple[str, object, float | None]]:
        with self.transaction() as db:
            rows = db.execute("SELECT id, task, publish_at FROM tasks").fetchall()
        return [(json.loads(key), json.loads(task), at) for key, task, at in rows]

    # --- dead tasks ---------------------------------------------------------------------------

    def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        record = dead_record(task_id, context, exception, task_class, attempts)
        row = (self.key(task_id), json.dumps(record, allow_nan=False))
        with self.transaction() as db:
            db.execute("INSERT INTO dead (id, record) VALUES (?, ?)", row)

    def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[Any]:
        query = "SELECT record FROM dead ORDER BY place LIMIT ? OFFSET ?"
        with self.transaction() as db:
            rows = db.execute(query, (-1 if limit is None else limit, offset)).fetchall()
        return [json.loads(record) for (record,) in rows]

    def find_dead_task(self, task_id: str) -> Any:
        query = "SELECT record FROM dead WHERE id = ? ORDER BY place DESC LIMIT 1"
        with self.transaction() as db:
            row = db.execute(query, (self.key(task_id),)).fetchone()
        return None if row is None else json.loads(row[0])

    def remove_dead_tasks(self, task_ids: Iterable[str]) -> int:
        found = 0
        with self.transaction() as db:
            for task_id in set(task_ids):
                gone = db.execute("DELETE FROM dead WHERE id = ?", (self.key(task_id),))
                found += bool(gone.rowcount)
        return found

    # --- the rest -----------------------------------------------------------------------------

    def tick(self, now: float) -> float | None:
        """Do nothing, because this store has no periodic work."""
        return None

    def sync(self) -> None:
        """Do nothing, because every call is committed when it returns."""

    def close(self) -> None:
        """Do nothing, because no call leaves anything open."""
