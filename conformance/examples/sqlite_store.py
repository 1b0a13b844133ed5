"""A small backend on SQLite, as an example to copy. Its pragmas make each call durable.

A queue needs each task to belong to one process. So a process takes a number, holds the `flock` of
that number's file while it lives, and marks its tasks with the number. When it opens the store, it
adopts the tasks of each number whose lock is free.

In a checkout, `lychgate conform examples.sqlite_store:Rollback` tests it. Copy the module
`lychgate_conformance.store_helpers` along with it.

With a rollback journal, `synchronous = FULL` is not enough. SQLite commits by deleting the journal,
and with FULL it does not make that deletion durable, so a power cut may roll back an acknowledged
call. `synchronous = EXTRA` prevents that.
"""

from __future__ import annotations

import fcntl
import json
import os
import secrets
import sqlite3
import threading
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, ClassVar

from lychgate_conformance.store_helpers import dead_record, file_prefix

_TIMEOUT_S = 30
_TABLES = """
CREATE TABLE IF NOT EXISTS tasks (owner INT, id TEXT, task TEXT, due REAL, PRIMARY KEY (owner, id));
CREATE TABLE IF NOT EXISTS dead (place INTEGER PRIMARY KEY, id TEXT NOT NULL, record TEXT NOT NULL);
"""


def _set(db: sqlite3.Connection, pragma: str) -> object:
    """Set a pragma. SQLite does not wait for a writer to change the journal mode, so we do."""
    while True:
        try:
            # An error may come after the first row.
            return db.execute(f"PRAGMA {pragma}").fetchall()
        except sqlite3.OperationalError as error:
            if error.sqlite_errorname != "SQLITE_BUSY":
                raise
        db.executescript("BEGIN EXCLUSIVE; ROLLBACK")  # This waits for the writer, or times out.


@contextmanager
def _try_lock(file: str) -> Iterator[bool]:
    """Hold the lock of a file during the block. Yield False if somebody else has it."""
    with ExitStack() as stack:
        fd = os.open(file, os.O_RDWR | os.O_CREAT, 0o600)
        stack.callback(os.close, fd)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            yield False
        else:
            yield True


class Rollback:
    """A task store with a rollback journal."""

    pragmas: ClassVar[tuple[str, ...]] = ("journal_mode = DELETE", "synchronous = EXTRA")
    capabilities: ClassVar[Mapping[str, object]] = {
        "fsync_policy": "always",
        "survives_host_crash": True,
        "uses_path": True,
        "private_files": True,
        "any_text": False,
        "multi_thread": True,
    }

    def __init__(self, path: str, prefix: str, fsync_frequency: float = 0.0) -> None:
        self.file = Path(f"{file_prefix(path, prefix)}db")
        self.lock = threading.Lock()  # Threads take turns on the one connection.

        # We create the file first, because SQLite would let the umask decide its mode. We must not
        # open one that exists, because closing it would release this process's locks of SQLite.
        with suppress(FileExistsError):
            self.file.touch(0o600, exist_ok=False)

        with ExitStack() as stack:
            self.db = sqlite3.connect(
                self.file, timeout=_TIMEOUT_S, isolation_level=None, check_same_thread=False
            )
            stack.callback(self.db.close)
            for pragma in self.pragmas:
                _set(self.db, pragma)
            self.prepare()

            # Take the lowest number that no living process has. Its lock shows that we are alive.
            self.owner = 0
            while not stack.enter_context(_try_lock(f"{self.file}-owner-{self.owner}")):
                self.owner += 1
            self.adopt()

            # Nothing has failed, so the connection and the lock stay open until `close`.
            self.resources = stack.pop_all()

    def sql(self, statement: str, *values: object) -> list[Any]:
        with self.lock:
            return self.db.execute(statement, values).fetchall()

    def prepare(self) -> None:
        """Create the tables, unless they exist."""
        for statement in _TABLES.strip().split("\n"):
            self.sql(statement)

    def adopt(self) -> None:
        """Take over the tasks of the processes that have ended."""
        move = "UPDATE OR REPLACE tasks SET owner = ? WHERE owner = ?"
        for (other,) in self.sql("SELECT DISTINCT owner FROM tasks WHERE owner != ?", self.owner):
            with _try_lock(f"{self.file}-owner-{other}") as has_ended:
                if has_ended:
                    self.sql(move, self.owner, other)

    def add_task(
        self, task: Any, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        new = secrets.token_hex(12) if task_id is None else task_id
        row = (self.owner, new, json.dumps(task), publish_at)
        self.sql("INSERT OR REPLACE INTO tasks VALUES (?, ?, ?, ?)", *row)
        return new

    def remove_task(self, task_id: str) -> None:
        self.sql("DELETE FROM tasks WHERE owner = ? AND id = ?", self.owner, task_id)

    def pending_tasks(self) -> list[tuple[str, Any, float | None]]:
        rows = self.sql("SELECT id, task, due FROM tasks WHERE owner = ?", self.owner)
        return [(key, json.loads(task), publish_at) for key, task, publish_at in rows]

    def add_dead_task(
        self, task_id: str, context: Any, exception: object, task_class: str, attempts: int
    ) -> None:
        record = json.dumps(dead_record(task_id, context, exception, task_class, attempts))
        self.sql("INSERT INTO dead (id, record) VALUES (?, ?)", task_id, record)

    def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[Any]:
        query = "SELECT record FROM dead ORDER BY place LIMIT ? OFFSET ?"
        rows = self.sql(query, -1 if limit is None else limit, offset)
        return [json.loads(record) for (record,) in rows]

    def find_dead_task(self, task_id: str) -> Any:
        newest_first = reversed(self.list_dead_tasks())
        return next((record for record in newest_first if record["task_id"] == task_id), None)

    def remove_dead_tasks(self, task_ids: Iterable[str]) -> int:
        ids = [(task_id,) for task_id in set(task_ids)]
        with self.lock, self.db:
            self.db.execute("BEGIN IMMEDIATE")  # No other process may remove what we count.
            search = "SELECT 1 FROM dead WHERE id = ?"
            found = [key for key in ids if self.db.execute(search, key).fetchone()]
            self.db.executemany("DELETE FROM dead WHERE id = ?", found)
        return len(found)

    def sync(self) -> None:
        """Do nothing, because every statement is durable when it returns."""

    def close(self) -> None:
        with self.lock:
            self.resources.close()


class Wal(Rollback):
    """A task store with a write-ahead log."""

    pragmas: ClassVar[tuple[str, ...]] = ("journal_mode = WAL", "synchronous = FULL")

    def prepare(self) -> None:
        """Move the log into the database, before anything is appended to it.

        After a kill, SQLite takes the log from the page cache, even a commit whose fsync has
        failed. The disk lacks that commit, so a power cut would also lose all that follow it.
        """
        # A checkpoint that waits within SQLite keeps its lock, and can deadlock with a reader that
        # wants to write. So we do the waiting ourselves.
        self.sql("PRAGMA busy_timeout = 0")
        deadline = time.monotonic() + _TIMEOUT_S
        while not self.try_checkpoint():
            if time.monotonic() > deadline:
                raise TimeoutError("other processes keep the log of the database busy")
            time.sleep(0.01)
        self.sql(f"PRAGMA busy_timeout = {_TIMEOUT_S * 1000}")

        super().prepare()

    def try_checkpoint(self) -> bool:
        """Empty the log. Return False if another process is in the way."""
        try:
            [(is_busy, _, _)] = self.sql("PRAGMA wal_checkpoint(TRUNCATE)")
        except sqlite3.OperationalError as error:
            if not error.sqlite_errorname.startswith("SQLITE_BUSY"):
                raise
            return False
        return not is_busy


class RollbackFull(Rollback):
    """A task store with SQLite's default setting. Do not copy it, because it can lose tasks."""

    pragmas: ClassVar[tuple[str, ...]] = ("journal_mode = DELETE", "synchronous = FULL")
