"""`Sql`: the facade of the seven methods over a database that several workers share (Q1).

    lychgate sql apply sqlite:///tasks.db              once, with a role that may make tables
    Sql("sqlite:///tasks.db")                          many times, with one that may not

A process that runs tasks owns an immediate task of its own at once, except in a batch. Every other
task waits in the table until a worker claims it: `pending_tasks` is the claim (Q4, Q11, U10). The
worker and the tasks that it holds are in `worker.py`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Any, Self, TypeVar

from lychgate.backend import Depth, PendingTask
from lychgate.disk.os_fs import OsFs
from lychgate.errors import ClosedError, Refused
from lychgate.ids import TaskIds
from lychgate.records import (
    JSON,
    Codec,
    DeadTask,
    Undecodable,
    check_codec,
    checked_time,
    decode_value,
    whole,
)
from lychgate.retention import Sweeps, check_period
from lychgate.sql.driver import Connection, pyformat
from lychgate.sql.errors import SchemaError, SqlError
from lychgate.sql.options import SqlOptions, driver_of
from lychgate.sql.pool import Pool
from lychgate.sql.rows import dead_row, dead_task, encoded, shown, stored_id
from lychgate.sql.schema import check, version_of
from lychgate.sql.statements import Statements, Token
from lychgate.sql.statements_mysql import SplitStatements
from lychgate.sql.worker import Worker
from lychgate.stats import Stats

R = TypeVar("R")


class Sql:
    """A durable task store in SQLite, PostgreSQL, or MariaDB and MySQL.

    url                 sqlite:///path, or with an extra of that name postgresql://… or mariadb://…
    batch_size          tasks in one claim
    claim_interval      seconds after which an idle worker looks for due tasks again
    heartbeat_interval  seconds between heartbeats, which `tick` sends, and a claim that is late
    stale_threshold     seconds without one after which a worker counts as dead
    claims_max          workers in a row that may vanish with a task, until it is a dead task
    pool_size           connections at most; threads wait for one another beyond
    codec               how tasks and contexts become bytes; JSON values by default
    dead_tasks_retention_period
                        seconds that a dead task is kept at least; None: for ever (D35)

    Threads and processes may share a database; each object is a worker of its own. What a call
    returned for is durable. Calls raise SqlError (its `definite` says whether the change may have
    happened), ClaimLost, Refused, SchemaError and ClosedError.
    """

    pending_scope = "due_unclaimed"
    moves_dead_tasks = True

    def __init__(
        self,
        url: str,
        batch_size: int = 150,
        claim_interval: float = 0.5,
        heartbeat_interval: float = 30.0,
        stale_threshold: float = 90.0,
        claims_max: int = 5,
        pool_size: int = 8,
        *,
        codec: Codec = JSON,
        dead_tasks_retention_period: float | None = None,
    ) -> None:
        self._options = SqlOptions(
            batch_size, claim_interval, heartbeat_interval, stale_threshold, claims_max, pool_size
        )
        self.claim_interval = float(claim_interval)
        self.codec = codec
        self._codec = check_codec(codec)
        period = check_period(dead_tasks_retention_period)
        self._sweeps = None if period is None else Sweeps(period)
        self._facts = OsFs()
        driver = driver_of(url, self._facts.resolve)
        self._pool = Pool(driver, pool_size, self._options.stale_threshold, self._facts.pid)
        statements = Statements if driver.words.returning else SplitStatements
        self._db = statements(driver.words, self._options.stale_threshold)
        self._ids = TaskIds(self._facts)
        self._stats = Stats()
        self._worker = self._new_worker()
        self._closed = False
        try:
            self._read("open", lambda db: check(driver, version_of(driver, db)))
        except BaseException:
            self._pool.close()
            raise

    def _new_worker(self) -> Worker:
        return Worker(self._pool, self._db, self._options, self._facts, self._stats)

    # --- tasks --------------------------------------------------------------------------------

    def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        """Store a task, due at `publish_at` (seconds since the epoch) or at once; its id (Q4).

        With the id of a task that this worker holds it is the retry: replaced and given back.
        """
        worker = self._mine()
        due = checked_time(publish_at)
        task_id = self._ids.next() if task_id is None else task_id
        key = stored_id(task_id)
        codec, data = encoded(self._codec, task)

        def retry(db: Connection, token: Token) -> bool:
            return self._db.retry(db, key, token, data, codec, due, self._facts.now())

        if not (worker.end(key, "retry", retry) or worker.add(key, codec, data, due)):
            raise worker.lost(key)
        return task_id

    def _abandon(self, task_id: str) -> None:
        self._worker.abandon(stored_id(task_id))

    def add_tasks(self, tasks: Iterable[tuple[object, float | None]]) -> list[str]:
        """Store tasks, each with its time, in one transaction; their ids. Any worker may claim
        them, this one too."""
        self._mine()
        rows = [
            (self._ids.next(), *encoded(self._codec, task), checked_time(publish_at))
            for task, publish_at in tasks
        ]

        def add(db: Connection) -> None:
            for task_id, codec, data, due in rows:
                self._db.add(db, "", stored_id(task_id), data, codec, due, self._facts.now())

        if rows:
            self._pool.transact("add_tasks", add)
        return [task_id for task_id, *_ in rows]

    def add_new_task(self, task: object, publish_at: float | None, task_id: str) -> bool:
        """Store a task as `add_task` does; whether this worker owns it now. If a task with this id
        is stored, nothing changes, not even its attempts (U13)."""
        statement, values = self._insertion(task, publish_at, task_id)
        return self._worker.add_new(
            stored_id(task_id), lambda db: db.change(statement, values) == 1, publish_at is None
        )

    def add_task_within(
        self,
        transaction: Any,
        task: object,
        publish_at: float | None = None,
        task_id: str | None = None,
    ) -> str:
        """Store a task by a connection or cursor of the application's own (Q12).

        Nothing is committed: the task exists if and only if the application's transaction commits.
        Then any worker may run it. An id that is stored already is left as it is. Errors are those
        of the application's driver.
        """
        task_id, _ = self.insert(transaction, task, publish_at, task_id)
        return task_id

    def insert(
        self, transaction: Any, task: object, publish_at: float | None, task_id: str | None
    ) -> tuple[str, object]:
        """`add_task_within`, and what `execute` returned: under asyncio it is to be awaited."""
        task_id = self._ids.next() if task_id is None else task_id
        statement, values = self._insertion(task, publish_at, task_id)
        if self._pool.driver.commits_alone(getattr(transaction, "connection", transaction)):
            raise Refused("this connection has no transaction open: begin one, then enqueue")
        if self._pool.driver.name != "sqlite":
            statement = pyformat(statement)
        runs = transaction if hasattr(transaction, "execute") else transaction.cursor()
        return task_id, runs.execute(statement, values)

    def _insertion(
        self, task: object, publish_at: float | None, task_id: str
    ) -> tuple[str, dict[str, object]]:
        self._mine()
        due = checked_time(publish_at)
        codec, data = encoded(self._codec, task)
        statement, values = self._db.insertion(stored_id(task_id), data, codec, due)
        return statement, values | {"clock": self._facts.now()}

    def remove_task(self, task_id: str) -> None:
        """Forget a task. An unknown id is no error; ClaimLost when another worker has it."""
        worker = self._mine()
        key = stored_id(task_id)
        if worker.end(key, "finish", lambda db, token: self._db.finish(db, key, token)):
            return
        if self._pool.transact("remove_task", lambda db: self._db.take_unowned(db, key)) is None:
            raise worker.lost(key)

    def pending_tasks(self) -> list[PendingTask]:
        """Claim a batch of due tasks that nobody owns, oldest first (Q5, Q11).

        What cannot be decoded goes to the dead tasks, and so does what was claimed too often.
        """
        worker = self._mine()
        found: list[PendingTask] = []
        for row in worker.claim(self._codec):
            task = decode_value(self._codec, row.codec, row.data)
            if isinstance(task, Undecodable):
                worker.dead_letter_unreadable(row)
            else:
                found.append((shown(row.key), task, row.publish_at))
        return found

    # --- dead tasks ---------------------------------------------------------------------------

    def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        """Store a dead task, and take its task out in the same transaction (Q7)."""
        worker = self._mine()
        key = stored_id(task_id)
        row = dead_row(self._codec, key, context, exception, task_class, attempts)
        is_moved = worker.end(
            key, "dead_letter", lambda db, token: self._db.dead_letter(db, row, token)
        )
        if not is_moved and not self._pool.transact(
            "add_dead_task", lambda db: self._db.dead_letter(db, row, None)
        ):
            raise worker.lost(key)
        if self._sweeps is not None:
            try:
                self._sweep(self._sweeps, self._facts.now())
            except (SqlError, SchemaError):
                self._stats.count("dead_sweeps_failed")  # the record is stored all the same

    def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[DeadTask]:
        """A page of dead tasks, oldest first."""
        self._mine()
        wanted = None if limit is None else whole("limit", limit)
        skipped = whole("offset", offset)
        rows = self._read("list_dead_tasks", lambda db: self._db.dead(db, wanted, skipped))
        return [dead_task(self._codec, row) for row in rows]

    def find_dead_task(self, task_id: str) -> DeadTask | None:
        """The newest dead task of this id."""
        self._mine()
        key = stored_id(task_id)
        rows = self._read("find_dead_task", lambda db: self._db.newest_dead(db, key))
        return dead_task(self._codec, rows[0]) if rows else None

    def remove_dead_tasks(self, task_ids: Iterable[str]) -> int:
        """Drop every record of these ids; how many ids were there."""
        self._mine()
        if isinstance(task_ids, str):
            raise Refused("task_ids is a collection of ids; put the one id into a list")
        keys = [stored_id(task_id) for task_id in task_ids]
        if not keys:
            return 0
        return self._pool.transact("remove_dead_tasks", lambda db: self._db.drop_dead(db, keys))

    # --- who runs tasks, and how many there are -----------------------------------------------

    def set_running(self, running: bool) -> None:
        """Whether this process runs tasks (U10). If not, it keeps none for itself."""
        worker = self._mine()
        worker.runs = running
        if not running:
            worker.stop()
            return
        try:
            worker.registered()
        except SqlError:
            self._stats.count("late_registrations")  # it is made with the first claim

    def backlog(self, limit: int) -> int:
        """How many tasks are due or run, in any process, up to `limit` (U5)."""
        self._mine()
        return self._read("backlog", lambda db: self._db.backlog(db, limit))

    def depth(self) -> Depth:
        """How many tasks are stored and due, and for how long the oldest has been due."""
        self._mine()
        waiting, due, oldest = self._read("depth", self._db.depth)
        return Depth(int(waiting), int(due), None if oldest is None else max(0.0, float(oldest)))

    # --- time, and the end --------------------------------------------------------------------

    def tick(self, now: float) -> float | None:
        """Heartbeat, sweep, and what a lost answer left to do; when to call again (Q6).

        Drops the dead tasks whose retention period is over (D35).
        """
        due = self._mine().tick(now)
        if self._sweeps is None:
            return due
        self._sweep(self._sweeps, now)
        return min(due, self._sweeps.due_at)

    def _sweep(self, sweeps: Sweeps, now: float) -> None:
        """Ages are by the database's clock; the caller's only says when to look."""
        if not sweeps.begin(now):
            return
        period = sweeps.period
        count, age = self._pool.transact("expire", lambda db: self._db.expire(db, period))
        self._stats.count("dead_tasks_expired", count)
        sweeps.end(now, math.inf if age is None else now - age)

    def sync(self) -> None:
        """Nothing: what a call returned for is durable."""
        self._mine()

    def stats(self) -> dict[str, int]:
        """What was swept, lost, dead-lettered and counted (D33)."""
        return {**self._stats.snapshot(), "connections": self._pool.open_count}

    def close(self) -> None:
        """Give back what this worker owns, at once and uncounted, and leave; safe to repeat."""
        if self._closed:
            return
        is_child = self._pool.forked()  # its parent's tasks are its parent's
        self._closed = True
        try:
            if not is_child:
                self._worker.stop()
        finally:
            self._pool.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        self.close()

    def _mine(self) -> Worker:
        """This process's worker. After a fork the child is another one, with empty hands."""
        if self._closed:
            raise ClosedError("this backend was closed; open a new one")
        if self._pool.forked():
            self._worker = self._new_worker()
        return self._worker

    def _read(self, step: str, work: Callable[[Connection], R]) -> R:
        return self._pool.transact(step, work, write=False)
