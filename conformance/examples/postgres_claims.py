"""A backend on PostgreSQL whose workers claim their tasks, after the SQL design for Rage.

    lychgate conform examples.postgres_claims:PostgresClaims

That command starts a server, unless LYCHGATE_SQL_URL names one.
`conformance/lychgate_selftest/claims.txt` has the classic bugs of such a backend, as edits of this
file.

The example has no fencing, so a worker that was swept can still remove a task that another one now
runs. `lychgate.Sql` prevents that.
"""

from __future__ import annotations

import json
import os
import secrets
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, ClassVar

import psycopg

from lychgate_conformance.backends.sql_store import schema_name
from lychgate_conformance.store_helpers import dead_record

# Without the lock, two workers that start together would both try to create the tables.
_TABLES = """
SELECT pg_advisory_xact_lock(hashtext('{schema}'));
CREATE SCHEMA IF NOT EXISTS {schema};
CREATE TABLE IF NOT EXISTS workers (id text PRIMARY KEY, heartbeat float8 NOT NULL);
CREATE TABLE IF NOT EXISTS tasks (id text PRIMARY KEY, task text, publish_at float8, owner text);
CREATE TABLE IF NOT EXISTS dead (place bigserial, id text, record text)
"""
_NOW = "date_part('epoch', now())"  # The clocks of the workers may differ, so we use the server's.


class PostgresClaims:
    """One worker, with one connection. A task without an owner is free."""

    capabilities: ClassVar[Mapping[str, object]] = {
        "pending_scope": "claimed",
        "atomic_handoff": True,
        "fsync_policy": "always",
        "any_text": False,  # PostgreSQL stores no NUL in a text.
        "list_order": "any",  # Transactions may commit in another order than that of `place`.
    }

    def __init__(
        self, path: str, prefix: str, fsync_frequency: float, batch_size: int, stale_threshold: int
    ) -> None:
        self.schema = schema_name(path, prefix)
        self.id = secrets.token_hex(12)
        self.batch_size = batch_size
        self.stale_threshold = stale_threshold

        self.db = self.connect()
        with self.transaction():
            self.sql(_TABLES.format(schema=self.schema))
            self.heartbeat()

    def connect(self) -> psycopg.Connection[Any]:
        options = f"-csearch_path={self.schema}"
        return psycopg.connect(os.environ["LYCHGATE_SQL_URL"], autocommit=True, options=options)

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Commit the block. Never repeat it, because a commit without a reply may have happened."""
        if self.db.closed:
            self.db = self.connect()
        with self.db.transaction():
            yield

    def sql(self, statement: str, *values: object) -> list[Any]:
        cursor = self.db.execute(statement, values or None)
        return cursor.fetchall() if cursor.description else []

    def heartbeat(self) -> None:
        """Write this worker's row, which a sweep may have deleted."""
        insert = f"INSERT INTO workers VALUES (%s, {_NOW})"
        self.sql(f"{insert} ON CONFLICT (id) DO UPDATE SET heartbeat = {_NOW}", self.id)

    def release(self, workers: list[str]) -> None:
        self.sql("UPDATE tasks SET owner = NULL WHERE owner = ANY(%s)", workers)

    def add_task(self, task: object, *, publish_at: float | None, task_id: str | None) -> str:
        task_id = task_id or secrets.token_hex(12)
        upsert = """INSERT INTO tasks VALUES (%s, %s, %s) ON CONFLICT (id) DO UPDATE
            SET task = excluded.task, publish_at = excluded.publish_at, owner = NULL"""
        with self.transaction():
            self.sql(upsert, task_id, json.dumps(task), publish_at)
        return task_id

    def remove_task(self, task_id: str) -> None:
        with self.transaction():
            self.sql("DELETE FROM tasks WHERE id = %s", task_id)

    def pending_tasks(self) -> list[tuple[str, object, float | None]]:
        """Claim a batch of due tasks that have no owner, and return them."""
        free = f"""SELECT id, task, publish_at FROM tasks
            WHERE owner IS NULL AND coalesce(publish_at, 0) <= {_NOW}
            ORDER BY publish_at NULLS FIRST, id LIMIT %s FOR UPDATE SKIP LOCKED"""
        with self.transaction():
            self.heartbeat()  # No sweep would find the claims of a worker that has no row.
            rows = self.sql(free, self.batch_size)
            ids = [task_id for task_id, _, _ in rows]
            self.sql("UPDATE tasks SET owner = %s WHERE id = ANY(%s)", self.id, ids)
        return [(task_id, json.loads(task), publish_at) for task_id, task, publish_at in rows]

    def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        record = json.dumps(dead_record(task_id, context, exception, task_class, attempts))
        with self.transaction():
            self.sql("DELETE FROM tasks WHERE id = %s", task_id)
            self.sql("INSERT INTO dead (id, record) VALUES (%s, %s)", task_id, record)

    def list_dead_tasks(self, *, limit: int | None, offset: int) -> list[Any]:
        page = "SELECT record FROM dead ORDER BY place LIMIT %s OFFSET %s"
        with self.transaction():
            return [json.loads(record) for (record,) in self.sql(page, limit, offset)]

    def find_dead_task(self, task_id: str) -> Any:
        with self.transaction():
            rows = self.sql("SELECT record FROM dead WHERE id = %s ORDER BY place", task_id)
        return json.loads(rows[-1][0]) if rows else None

    def remove_dead_tasks(self, task_ids: list[str]) -> int:
        with self.transaction():
            return len(set(self.sql("DELETE FROM dead WHERE id = ANY(%s) RETURNING id", task_ids)))

    def tick(self, now: float) -> None:
        """Send a heartbeat, and free the tasks of stale workers."""
        # In one transaction with the sweep, two stale workers would wait for each other's rows.
        with self.transaction():
            self.heartbeat()

        sweep = f"DELETE FROM workers WHERE heartbeat < {_NOW} - %s RETURNING id"
        with self.transaction():
            stale = [worker for (worker,) in self.sql(sweep, self.stale_threshold)]
            self.release(stale)

    def close(self) -> None:
        try:
            with self.transaction():
                self.sql("DELETE FROM workers WHERE id = %s", self.id)
                self.release([self.id])
        finally:
            self.db.close()

    def age(self, seconds: int) -> None:
        """Act as if this much time had passed. Only the conformance suite calls this."""
        with self.transaction():
            self.sql("UPDATE workers SET heartbeat = heartbeat - %s", seconds)
            self.sql("UPDATE tasks SET publish_at = publish_at - %s", seconds)
