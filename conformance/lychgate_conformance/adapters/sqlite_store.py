"""A small store on SQLite: one connection, one statement a call, durable by its settings.

`python_adapter.py lychgate_conformance.adapters.sqlite_store:Wal` makes an adapter of it. With a
rollback journal, `synchronous = FULL` is not enough: the deletion of the journal, which is the
commit, is not made durable, and a power failure may roll an answered call back. `EXTRA` is.
"""

from __future__ import annotations

import json
import os
import secrets
import sqlite3
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, ClassVar

_TABLES = """
CREATE TABLE IF NOT EXISTS tasks (id TEXT PRIMARY KEY, task TEXT NOT NULL, publish_at REAL);
CREATE TABLE IF NOT EXISTS dead (place INTEGER PRIMARY KEY, id TEXT NOT NULL, record TEXT NOT NULL);
"""


def _fsync(directory: Path) -> None:
    fd = os.open(directory, os.O_RDONLY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def _set(db: sqlite3.Connection, pragma: str) -> object:
    """SQLite does not wait for a writer when it changes the journal mode, so this does."""
    while True:
        try:
            return db.execute(f"PRAGMA {pragma}").fetchall()  # its error comes after its row
        except sqlite3.OperationalError as error:
            if error.sqlite_errorname != "SQLITE_BUSY":
                raise
        db.executescript("BEGIN EXCLUSIVE; ROLLBACK")  # waits, or raises after the time-out


def make_directory(directory: Path) -> None:
    """Creates it with its parents, and makes each new directory entry durable. If it exists,
    its creator may have died or failed before the fsync."""
    for parent in reversed([directory, *(it for it in directory.parents if not it.exists())]):
        parent.mkdir(exist_ok=True)
        _fsync(parent.parent)


def file_prefix(path: str, prefix: str) -> str:
    """Creates the directory of a store. The paths of all its files begin with the result."""
    if "/" in prefix or "\0" in prefix:
        raise ValueError("a prefix is the start of a file name")
    make_directory(Path(path).absolute())
    return os.path.join(Path(path).absolute(), prefix)


def dead_record(
    task_id: str, context: object, exception: object, task_class: str, attempts: int
) -> dict[str, Any]:
    """The fields of a dead task."""
    try:
        message = str(exception)
    except Exception:  # its text cannot be made, and the task must not be lost for that
        message = ""
    names = ("task_id", "task_class", "attempts", "context", "error_class", "error_message")
    values = (task_id, task_class, attempts, context, type(exception).__qualname__, message)
    return dict(zip(names, values, strict=True)) | {"failed_at": time.time(), "enqueued_at": None}


class Rollback:
    """A rollback journal."""

    pragmas: ClassVar[tuple[str, ...]] = ("journal_mode = DELETE", "synchronous = EXTRA")
    claims: ClassVar[Mapping[str, object]] = {
        "pending_scope": "all",
        "fsync_policy": "always",
        "survives_host_crash": True,
        "uses_path": True,
        "multi_thread": False,
        "fork_safe": False,
        "any_text": False,
    }

    def __init__(self, path: str, prefix: str, fsync_frequency: float = 0.0) -> None:
        file = Path(f"{file_prefix(path, prefix)}db")
        os.close(os.open(file, os.O_RDWR | os.O_CREAT, 0o600))  # SQLite lets the umask decide
        self.db = sqlite3.connect(file, timeout=30.0, isolation_level=None)
        for pragma in self.pragmas:
            _set(self.db, pragma)
        for statement in _TABLES.strip().split("\n"):
            self.db.execute(statement)
        _fsync(file.parent)  # SQLite ignores it if its own fsync of the directory fails

    def add_task(
        self, task: Any, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        new = secrets.token_hex(12) if task_id is None else task_id
        row = (new, json.dumps(task), publish_at)
        self.db.execute("INSERT OR REPLACE INTO tasks VALUES (?, ?, ?)", row)
        return new

    def remove_task(self, task_id: str) -> None:
        self.db.execute("DELETE FROM tasks WHERE id = ?", (task_id,))

    def pending_tasks(self) -> list[tuple[str, Any, float | None]]:
        rows = self.db.execute("SELECT * FROM tasks").fetchall()
        return [(key, json.loads(task), publish_at) for key, task, publish_at in rows]

    def add_dead_task(
        self, task_id: str, context: Any, exception: object, task_class: str, attempts: int
    ) -> None:
        record = json.dumps(dead_record(task_id, context, exception, task_class, attempts))
        self.db.execute("INSERT INTO dead (id, record) VALUES (?, ?)", (task_id, record))

    def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[Any]:
        query = "SELECT record FROM dead ORDER BY place LIMIT ? OFFSET ?"
        rows = self.db.execute(query, (-1 if limit is None else limit, offset)).fetchall()
        return [json.loads(record) for (record,) in rows]

    def find_dead_task(self, task_id: str) -> Any:
        return next((it for it in self.list_dead_tasks()[::-1] if it["task_id"] == task_id), None)

    def remove_dead_tasks(self, task_ids: Iterable[str]) -> int:
        ids = [(task_id,) for task_id in set(task_ids)]
        self.db.execute("BEGIN IMMEDIATE")  # nobody removes what was counted
        with self.db:
            search = "SELECT 1 FROM dead WHERE id = ?"
            found = [it for it in ids if self.db.execute(search, it).fetchone()]
            self.db.executemany("DELETE FROM dead WHERE id = ?", found)
        return len(found)

    def sync(self) -> None:
        """Every statement is durable when it is done."""

    def close(self) -> None:
        self.db.close()


class Wal(Rollback):
    """A write-ahead log."""

    pragmas: ClassVar[tuple[str, ...]] = ("journal_mode = WAL", "synchronous = FULL")


class RollbackFull(Rollback):
    """A rollback journal with the default setting. Do not copy it: it fails level 3."""

    pragmas: ClassVar[tuple[str, ...]] = ("journal_mode = DELETE", "synchronous = FULL")
