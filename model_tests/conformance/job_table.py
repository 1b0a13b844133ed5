"""A correct queue in the shape of delayed_job and litequeue, and variants of it with one bug each.

It has one table, numbers its jobs itself, claims one at a time for a fixed time, and keeps a failed
job in its row. It shares none of the choices that our own backends have made.
"""

from __future__ import annotations

import json
import os
import secrets
import sqlite3
import time
from collections.abc import Mapping
from typing import Any, ClassVar

from lychgate import ClaimLost
from lychgate_conformance.store_helpers import dead_record

TABLE = """CREATE TABLE IF NOT EXISTS jobs (
    id INTEGER PRIMARY KEY AUTOINCREMENT, value, due, owner, claimed_at, failed DEFAULT 0)"""
CLAIM = """UPDATE jobs SET owner = ?, claimed_at = ? WHERE id = (
    SELECT min(id) FROM jobs WHERE NOT failed AND due <= ? AND (owner IS NULL OR claimed_at < ?)
    ) RETURNING id, value"""


class JobTable:
    capabilities: ClassVar[Mapping[str, object]] = {
        "pending_scope": "claimed",
        "heartbeats": False,
        "close_frees": False,
        "caller_ids": False,
        "held_ids": True,
        "atomic_handoff": True,
        "list_order": "any",
        "fsync_policy": "always",
        "uses_path": True,
    }

    def __init__(
        self, path: str, prefix: str, fsync_frequency: float, batch_size: int, stale_threshold: int
    ) -> None:
        self.name, self.batch_size, self.lease_s = secrets.token_hex(8), batch_size, stale_threshold
        os.makedirs(path, exist_ok=True)
        self.db = sqlite3.connect(f"{path}/{prefix}jobs.db", isolation_level=None, timeout=60)
        self.sql(TABLE)

    def sql(self, statement: str, *values: object) -> list[Any]:
        return self.db.execute(statement, values).fetchall()

    def change(self, task_id: str, statement: str, *values: object) -> None:
        """Change a job that this worker has claimed, or raise ClaimLost."""
        fenced = f"{statement} WHERE id = ? AND owner = ? RETURNING id"
        if not self.sql(fenced, *values, int(task_id), self.name):
            raise ClaimLost(task_id)

    def add_task(self, task: object, *, publish_at: float | None, task_id: str | None) -> str:
        if task_id is not None:
            self.retry(task_id, publish_at or 0)
            return task_id

        insert = "INSERT INTO jobs (value, due) VALUES (?, ?) RETURNING id"
        [(number,)] = self.sql(insert, json.dumps(task), publish_at or 0)
        return str(number)

    def retry(self, task_id: str, due: float) -> None:
        self.change(task_id, "UPDATE jobs SET owner = NULL, due = ?", due)

    def remove_task(self, task_id: str) -> None:
        self.change(task_id, "DELETE FROM jobs")

    def pending_tasks(self) -> list[Any]:
        batch: list[Any] = []
        while len(batch) < self.batch_size:
            now = time.time()
            rows = self.sql(CLAIM, self.name, now, now, now - self.lease_s)
            if not rows:
                break
            [(number, value)] = rows
            batch.append((str(number), json.loads(value), None))
        return batch

    def add_dead_task(self, task_id: str, *_details: object) -> None:
        self.change(task_id, "UPDATE jobs SET owner = NULL, failed = 1")

    def list_dead_tasks(self, *, limit: int | None, offset: int) -> list[Any]:
        rows = self.sql("SELECT id, value FROM jobs WHERE failed")[offset:][:limit]
        return [{"task_id": str(number), "context": json.loads(value)} for number, value in rows]

    def find_dead_task(self, task_id: str) -> Any:
        everything = self.list_dead_tasks(limit=None, offset=0)
        return next((dead for dead in everything if dead["task_id"] == task_id), None)

    def remove_dead_tasks(self, task_ids: list[str]) -> int:
        delete = "DELETE FROM jobs WHERE failed AND id = ? RETURNING id"
        return sum(len(self.sql(delete, int(task_id))) for task_id in task_ids)

    def tick(self, now: float) -> None:
        """Do nothing, because a claim also takes the jobs whose leases have run out."""

    def close(self) -> None:
        self.db.close()

    def age(self, seconds: int) -> None:
        self.sql("UPDATE jobs SET due = due - ?, claimed_at = claimed_at - ?", seconds, seconds)


class Renewing(JobTable):
    """A correct variant. Like pgqueuer, it renews the jobs that it runs, whoever owns them now."""

    capabilities = {**JobTable.capabilities, "heartbeats": True}
    running = frozenset[str]()

    def pending_tasks(self) -> list[Any]:
        batch = super().pending_tasks()
        self.running |= {task_id for task_id, _, _ in batch}
        return batch

    def change(self, task_id: str, statement: str, *values: object) -> None:
        self.running -= {task_id}
        super().change(task_id, statement, *values)

    def tick(self, now: float) -> None:
        for task_id in self.running:
            self.sql("UPDATE jobs SET claimed_at = ? WHERE id = ?", time.time(), int(task_id))


class WithoutFind(JobTable):
    @property
    def find_dead_task(self) -> Any:
        raise AttributeError("find_dead_task")  # The store lacks this optional method.


class RetryKeepsItsClaim(JobTable):
    def retry(self, task_id: str, due: float) -> None:
        self.change(task_id, "UPDATE jobs SET due = ?", due)


class RetryWithoutDelay(JobTable):
    def retry(self, task_id: str, due: float) -> None:
        super().retry(task_id, 0)


class HandoffInTwoSteps(JobTable):
    def add_dead_task(self, task_id: str, *details: object) -> None:
        self.change(task_id, "DELETE FROM jobs")
        insert = "INSERT INTO jobs (id, value, failed) VALUES (?, ?, 1)"
        self.sql(insert, int(task_id), json.dumps(details[0]))


class TwoTables(JobTable):
    """A correct variant. Like Symfony Messenger, it moves a failed job in two transactions."""

    capabilities = {**JobTable.capabilities, "atomic_handoff": False}

    def __init__(self, **arguments: Any) -> None:
        super().__init__(**arguments)
        self.sql("CREATE TABLE IF NOT EXISTS failed (id, record)")

    def give_up(self, task_id: str, *details: object) -> None:
        self.add_dead_task(task_id, *details)
        self.remove_task(task_id)

    def add_dead_task(self, task_id: str, *details: Any) -> None:
        record = json.dumps(dead_record(task_id, *details))
        self.sql("INSERT INTO failed VALUES (?, ?)", json.dumps(task_id), record)

    def list_dead_tasks(self, *, limit: int | None, offset: int) -> list[Any]:
        rows = self.sql("SELECT record FROM failed ORDER BY rowid DESC")[offset:][:limit]
        return [json.loads(record) for (record,) in rows]

    def remove_dead_tasks(self, task_ids: list[str]) -> int:
        delete = f"DELETE FROM failed WHERE id IN ({','.join('?' * len(task_ids))}) RETURNING id"
        return len(set(self.sql(delete, *map(json.dumps, task_ids))))


class TwoTablesRemovingFirst(TwoTables):
    def give_up(self, task_id: str, *details: object) -> None:
        self.remove_task(task_id)
        self.add_dead_task(task_id, *details)


class AtMostOnce(JobTable):
    """A correct variant. Like huey, it never runs the job of a dead worker again."""

    capabilities = {**JobTable.capabilities, "redelivers": False}

    def pending_tasks(self) -> list[Any]:
        self.lease_s = 10**9
        return super().pending_tasks()


class AtMostOnceWithoutFsync(AtMostOnce):
    capabilities = {**AtMostOnce.capabilities, "survives_host_crash": True}

    def add_task(self, task: object, *, publish_at: float | None, task_id: str | None) -> str:
        self.sql("PRAGMA synchronous = OFF")
        return super().add_task(task, publish_at=publish_at, task_id=task_id)


class FreesWhatItRuns(Renewing):
    """A correct variant. Like Dramatiq, it frees only the jobs that it knows of when it closes."""

    capabilities = {**Renewing.capabilities, "close_frees": True}

    def close(self) -> None:
        for task_id in self.running:
            free = "UPDATE jobs SET owner = NULL WHERE id = ? AND owner = ?"
            self.sql(free, int(task_id), self.name)
        super().close()


class ListsTwice(JobTable):
    def pending_tasks(self) -> list[Any]:
        return super().pending_tasks() * 2


class RemovesNothing(JobTable):
    def remove_task(self, task_id: str) -> None:
        self.retry(task_id, 0)
