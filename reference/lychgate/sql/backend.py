"""`Sql` opens a database that several workers share.

    lychgate sql apply sqlite:///tasks.db     Run this once, with a role that may create tables.
    Sql("sqlite:///tasks.db")                 The application's role needs no such right.

A queue uses `as_store`. The methods of `Backend` use the same statements, for callers without
a queue. Such a caller names a claim only by its task, so the layer remembers the tokens.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import ClassVar, Self, TypeVar

from lychgate.backend import ClaimLost, Depth, PendingTask
from lychgate.clock import Clock, SystemClock
from lychgate.disk.os_fs import OsFs
from lychgate.errors import ClosedError, Refused, had_no_effect
from lychgate.ids import TaskIds
from lychgate.records import JSON, Codec, DeadTask, check_codec, check_count, check_new_task
from lychgate.retention import check_period
from lychgate.sql.driver import Connection
from lychgate.sql.errors import SchemaError, SqlError
from lychgate.sql.options import SqlOptions, driver_of
from lychgate.sql.pool import Intercept, Pool
from lychgate.sql.rows import (
    DeadRow,
    NewRow,
    TaskRow,
    dead_row,
    dead_task,
    id_of_row,
    new_row,
    shown,
    stored_id,
    value_or_dead_row,
)
from lychgate.sql.schema import check, version_of
from lychgate.sql.sqlite import Sqlite
from lychgate.sql.statements import Fence, Statements
from lychgate.sql.store import SqlStore
from lychgate.stats import Stats
from lychgate.store import NewTask
from lychgate.threads import Lock, OsThreads, Threads

R = TypeVar("R")


@dataclass(slots=True)
class _Caller:
    """The process that calls the methods of `Backend`. A forked child gets its own."""

    id: str
    lock: Lock  # Calls that begin or end claims take turns.
    tokens: dict[str, int] = field(default_factory=dict)  # Each claimed id has a fencing token.
    is_worker: bool = False  # A worker sends heartbeats.
    owns_new_tasks: bool = False  # It claims each task that it adds without a due time.
    may_have_unknown_claims: bool = False  # A failed call may have left claims that `tokens` lacks.
    heartbeat_due: float = -math.inf  # This is a time of the monotonic clock.


class Sql:
    """A backend that stores waiting tasks and dead tasks in SQLite, PostgreSQL or MariaDB.

    Threads and processes may share a database, and a change is durable when its call returns. A
    call raises `SchemaError` if the tables have gone, and `ClosedError` after `close`.

    The design follows the SQL backend that was proposed for the framework Rage, and
    spec/sql/Sql.tla specifies it.

    Args:
        url: `sqlite:///relative.db`, `sqlite:////absolute.db`, `postgresql://user@host/database` or
            `mariadb://user@host/database`.
        batch_size: The largest number of tasks that `pending_tasks` claims. A queue ignores it.
        claim_interval: The seconds after which an idle worker polls again.
        heartbeat_interval: The seconds between the heartbeats of a worker.
        stale_threshold: The seconds for which a claim lasts, at least, without a heartbeat. Use the
            same value in all workers.
        max_claims: A task from `pending_tasks` becomes a dead task after this many workers have
            died with it, even if another task of the batch was to blame. A queue counts only the
            workers in a row that die before they have decoded the task, and 1 then acts like 2.
        pool_size: The largest number of connections for ordinary calls. Enqueues with a key may
            open as many again, and heartbeats have their own unless the server is full.
        codec: Turns values into bytes. The default takes JSON values.
        dead_tasks_retention_period: The seconds for which a dead task is kept, or None for ever.
        clock: The source of time. SQLite also tells the time by it.
        threads: The source of threads and locks, which only a simulation replaces.
        intercept: Lets a test delay a transaction or make it fail.

    Raises:
        ConfigError: An option is invalid, or the driver is not installed.
        SchemaError: The tables are missing or have another version. Run `lychgate sql apply`.
        SqlError: The database cannot be reached.
    """

    capabilities: ClassVar[Mapping[str, object]] = {
        "fsync_policy": "always",
        "pending_scope": "claimed",
        "atomic_handoff": True,
        "any_text": False,  # An id has at most 255 bytes.
        "multi_thread": True,
        "fork_safe": True,
    }

    def __init__(
        self,
        url: str,
        batch_size: int = 150,
        claim_interval: float = 0.5,
        heartbeat_interval: float = 30.0,
        stale_threshold: float = 90.0,
        max_claims: int = 5,
        pool_size: int = 8,
        *,
        codec: Codec = JSON,
        dead_tasks_retention_period: float | None = None,
        clock: Clock | None = None,
        threads: Threads = OsThreads(),
        intercept: Intercept = lambda step, transaction: transaction(),
    ) -> None:
        self._options = SqlOptions(
            batch_size,
            claim_interval,
            heartbeat_interval,
            stale_threshold,
            max_claims,
            pool_size,
            check_period(dead_tasks_retention_period),
        )
        self.claim_interval = float(claim_interval)
        self.codec = check_codec(codec)
        self._clock = clock or SystemClock()
        self._threads = threads

        driver = driver_of(url, OsFs().resolve, self._options.deadline, clock)
        self._pool = Pool(driver, pool_size, self._clock, threads, intercept)
        self._sql = Statements(driver.dialect)
        self._ids = TaskIds(self._clock)
        self._stats = Stats()
        self._store = self.as_store(self._clock)
        self._callers: dict[int, _Caller] = {}  # The key is a process id.

        def find_tables(db: Connection) -> None:
            check(driver, version_of(driver, db))
            self._store.locate(db)

        try:
            self._pool.transact("open", find_tables, write=False)
            if driver.dialect.is_embedded:
                # A web server may fork next, and no connection to SQLite may be open during a fork.
                self._pool.close_idle()
        except BaseException:
            self._pool.close()
            raise

    def as_store(self, clock: Clock) -> SqlStore:
        """Return the interface for a queue that computes due times with this clock.

        :meta private:
        """
        return SqlStore(self._pool, self._options, self.codec, clock, self._stats)

    def unused_by_queues(self) -> list[str]:
        """Return the methods in whose place a queue calls the result of `as_store`.

        :meta private:
        """
        changes = ["add_task", "remove_task", "add_dead_task", "remove_dead_tasks"]
        return [*changes, "pending_tasks", "tick", "sync", "depth"]

    def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        """Store a task, and end this caller's claim on the task with that id, if it has one.

        After `set_running(True)`, the caller has a claim on each other task that it adds without
        `publish_at`.

        Args:
            task: Any value that the codec takes.
            publish_at: The due time in seconds since the epoch, or None for at once.
            task_id: An id of your choice, or None for a new one. A known id replaces its task.

        Returns:
            The id of the task.

        Raises:
            Refused: An argument is invalid or cannot be encoded. Nothing was written.
            ClaimLost: The task is another worker's, or this caller's claim has ended.
            SqlError: The database has failed. `definite` says whether nothing has changed.
        """
        caller = self._caller()
        if task_id is None:
            check_new_task(self.codec, task)
        must_claim = caller.owns_new_tasks and publish_at is None
        new = NewTask(self._ids.next() if task_id is None else task_id, task, publish_at)

        # A new id replaces no task, so unless we claim it, a plain insertion is enough.
        if task_id is None and not must_claim:
            [receipt] = self._store.put([new])
            return str(receipt)

        row = new_row(self.codec, new)

        def row_with_due_time(db: Connection) -> NewRow:
            return self._sql.with_due_times(db, [row], self._clock.now)[0]

        def retry(db: Connection, fence: Fence) -> bool:
            return self._sql.retry(db, fence, row_with_due_time(db))

        def add(db: Connection) -> bool:
            self._sql.admit(db, [row])
            if not self._sql.replace_unclaimed(db, row_with_due_time(db)):
                return False  # Another worker has claimed the task with this id.
            if must_claim:
                self._sql.claim_new(db, caller.id, row.id)
            return True

        with caller.lock:
            is_retry = row.id in caller.tokens
            self._change("add_task", row.id, if_claimed=retry, otherwise=add)
            if must_claim and not is_retry:
                caller.tokens[row.id] = 1  # A fencing token counts the claims of its row.
        return new.task_id

    def remove_task(self, task_id: str) -> None:
        """Remove the task with this id. An unknown id changes nothing.

        Raises:
            Refused: The id is invalid.
            ClaimLost: The task is another worker's, or this caller's claim has ended.
            SqlError: The database has failed. `definite` says whether nothing has changed.
        """
        key = stored_id(task_id)
        delete_unclaimed = partial(self._sql.delete_unclaimed, task_id=key)
        self._change("remove_task", key, if_claimed=self._sql.delete, otherwise=delete_unclaimed)

    def pending_tasks(self) -> list[PendingTask]:
        """Claim up to `batch_size` due tasks, oldest first.

        A task that cannot be decoded becomes a dead task, and so does one that has reached
        `max_claims`. Call `tick` regularly, or the claims go to other workers.

        Returns:
            The tuple `(task_id, task, publish_at)` for each task that this call, or an earlier one
            that failed, has claimed.

        Raises:
            SqlError: The database has failed. `definite` says whether nothing has changed.
        """
        caller = self._caller()
        caller.is_worker = True
        self.tick(self._clock.now())

        with caller.lock:
            # An idle worker asks often, so it looks for work before it takes any write lock.
            if not caller.may_have_unknown_claims:
                has_work = partial(self._sql.has_work, owner=caller.id, slot=None)
                if not self._pool.read("poll", has_work):
                    return []

            # The claims are committed first, so that a crash in the decoder is counted. If this
            # call fails from here on, the flag makes the next one find these claims again.
            rows = self._transact("pending_tasks", partial(self._claim_batch, caller))
            caller.may_have_unknown_claims = True
            decoded = self._decode_or_give_up(caller, rows)
            caller.may_have_unknown_claims = False
            caller.tokens.update({row.id: row.token for row, _ in decoded})

        self._stats.count("claims_given_up", len(rows) - len(decoded))
        return [(id_of_row(row.id), value, row.publish_at) for row, value in decoded]

    def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        """Store a dead task, and remove the task with its id in the same transaction.

        Args:
            task_id: The id of the task. Several dead tasks may have one id.
            context: The value that is needed to run the task again.
            exception: The error, whose class name, message and end of traceback are kept.
            task_class: The name of the task.
            attempts: The number of its runs.

        Raises:
            Refused: An argument is invalid or cannot be encoded. Nothing was written.
            ClaimLost: The task is another worker's, or this caller's claim has ended.
            SqlError: The database has failed. `definite` says whether nothing has changed.
        """
        row = dead_row(self.codec, stored_id(task_id), context, exception, task_class, attempts)

        def add(db: Connection) -> bool:
            if not self._sql.delete_unclaimed(db, row.id):
                return False  # Another worker has claimed the task with this id.
            self._sql.add_dead(db, row)
            return True

        dead_letter = partial(self._sql.dead_letter, row=row)
        self._change("add_dead_task", row.id, if_claimed=dead_letter, otherwise=add)

        # A caller that never calls `tick` must still get rid of expired dead tasks.
        try:
            self._store.expire(self._clock.now())
        except (SqlError, SchemaError):
            self._stats.count("dead_sweeps_failed")  # The record is stored all the same.

    def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[DeadTask]:
        """Return a page of the dead tasks, oldest first.

        A server sends 200 rows at a time, so a longer page may show only a part of a removal.
        It may list dead tasks that were added at the same time in either order.

        Args:
            limit: The largest number of dead tasks to return, or None for all.
            offset: The number of dead tasks to skip.

        Raises:
            Refused: An argument is negative or not an integer.
            SqlError: The database could not be read.
        """
        if limit is not None:
            check_count("limit", limit)
        check_count("offset", offset)

        rows = self._pool.read("list_dead_tasks", lambda db: self._sql.dead(db, limit, offset))
        return [dead_task(self.codec, row) for row in rows]

    def find_dead_task(self, task_id: str) -> DeadTask | None:
        """Return the newest dead task with this id, or None.

        Raises:
            Refused: The id is invalid.
            SqlError: The database could not be read.
        """
        key = stored_id(task_id)
        rows = self._pool.read("find_dead_task", lambda db: self._sql.newest_dead(db, key))
        return dead_task(self.codec, rows[0]) if rows else None

    def remove_dead_tasks(self, task_ids: Iterable[str]) -> int:
        """Drop every record of these ids in one transaction.

        Returns:
            The number of distinct ids that had a record.

        Raises:
            Refused: An id is invalid, or `task_ids` is a single string.
            SqlError: The database has failed. `definite` says whether nothing has changed.
        """
        if isinstance(task_ids, str):
            raise Refused("task_ids must be a collection of ids; put the one id into a list")

        keys = [stored_id(task_id) for task_id in task_ids]
        dropped = self._pool.transact("remove_dead_tasks", lambda db: self._sql.drop_dead(db, keys))
        return len(dropped)

    def set_running(self, running: bool) -> None:
        """Say whether the caller runs the tasks that it adds. If not, end its claims.

        Raises:
            SqlError: The claims may not have ended. They then end when they are stale.
        """
        caller = self._caller()
        with caller.lock:
            was_worker = caller.is_worker
            caller.is_worker = caller.owns_new_tasks = running

            if was_worker and not running:
                caller.tokens.clear()
                # The caller gives its tasks back, so this does not count towards `max_claims`.
                leave = partial(self._sql.leave, owner=caller.id, interruptions=0)
                released = self._transact("leave", leave)
                self._stats.count("released", released)

    def tick(self, now: float) -> float | None:
        """Send a heartbeat and free stale claims if that is due, and drop expired dead tasks.

        Args:
            now: The current time in seconds since the epoch.

        Returns:
            The time at which to call again.

        Raises:
            SqlError: The database has failed. `definite` says whether nothing has changed.
        """
        caller = self._caller()
        elapsed = self._clock.elapsed()
        if not caller.is_worker:
            next_expiry = self._store.expire(now)
            return min(now + self._options.heartbeat_interval, next_expiry)

        # Heartbeats follow the monotonic clock. Each also frees stale claims and drops dead tasks.
        if elapsed >= caller.heartbeat_due:
            seconds_to_next = self._store.heartbeat(caller.id)
            caller.heartbeat_due = elapsed + seconds_to_next
        return now + (caller.heartbeat_due - elapsed)

    def depth(self) -> Depth:
        """Return how many tasks are stored and due, and how long the oldest has waited.

        Raises:
            SqlError: The database could not be read.
        """
        return self._store.depth()

    def sync(self) -> None:
        """Do nothing, because every change is durable when its call returns."""
        self._pool.check_open()

    def stats(self) -> dict[str, int]:
        """Return the counters of this object."""
        return {**self._stats.snapshot(), "connections": self._pool.open_count}

    def close(self) -> None:
        """End the claims that the methods of `Backend` have made, and close the connections.

        It may be repeated.

        Raises:
            SqlError: The claims may not have ended. They then end when they are stale.
        """
        try:
            with suppress(ClosedError):
                if sys.is_finalizing():  # Python has stopped its daemon threads with their locks.
                    self._pool.forget_stopped_threads()
                    self._caller().lock = self._threads.lock()
                self.set_running(False)
        finally:
            self._pool.close()
            if isinstance(self._pool.driver, Sqlite):
                self._pool.driver.tidy_up()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        self.close()

    def _claim_batch(self, caller: _Caller, db: Connection) -> list[TaskRow]:
        """Return the claims that a failed call has left, and fill the batch with new ones."""
        unreported = []
        if caller.may_have_unknown_claims:
            for row in self._sql.claims_of(db, caller.id):
                if caller.tokens.get(row.id) != row.token:
                    unreported.append(row)

        room = max(0, self._options.batch_size - len(unreported))
        return unreported + self._sql.claim(db, caller.id, slot=None, count=room)

    def _decode_or_give_up(
        self, caller: _Caller, rows: list[TaskRow]
    ) -> list[tuple[TaskRow, object]]:
        """Return each claimed row that can run, with its value. Make dead tasks of the others."""
        decoded = []
        dead = []
        for row in rows:
            value = value_or_dead_row(self.codec, row, self._options.max_claims)
            if isinstance(value, DeadRow):
                dead.append((row, value))
            else:
                decoded.append((row, value))

        def give_up(db: Connection) -> None:
            for row, record in dead:
                self._sql.dead_letter(db, Fence(row.id, caller.id, row.token), record)

        if dead:
            self._transact("give_up", give_up)
        return decoded

    def _change(
        self,
        step: str,
        key: str,
        if_claimed: Callable[[Connection, Fence], bool],
        otherwise: Callable[[Connection], bool],
    ) -> None:
        """Change the task whose stored id is `key`, in one transaction that errors call `step`.

        If the caller has claimed the task, run `if_claimed`, which ends the claim. If not, run
        `otherwise`. Either returns False if the task is not the caller's, and we raise ClaimLost.
        """
        caller = self._caller()
        with caller.lock:
            if key in caller.tokens:
                fence = Fence(key, caller.id, caller.tokens[key])
                is_done = self._transact(step, lambda db: if_claimed(db, fence))
                del caller.tokens[key]
            else:
                is_done = self._transact(step, otherwise)

        if not is_done:
            self._stats.count("claims_lost")
            raise ClaimLost(
                f"this caller has no claim on task {shown(key)!r}, so nothing was changed: another "
                "worker has taken the task, or an earlier call that failed has ended the claim"
            )

    def _transact(self, step: str, work: Callable[[Connection], R]) -> R:
        """Run a transaction. If its outcome is unknown, `pending_tasks` rereads our claims."""
        try:
            return self._pool.transact(step, work)
        except BaseException as error:
            if not had_no_effect(error):
                self._caller().may_have_unknown_claims = True
            raise

    def _caller(self) -> _Caller:
        """Return this process's id and claims as a worker. A forked child gets its own."""
        self._pool.check_open()
        pid = self._clock.pid()
        if pid not in self._callers:
            worker_id = f"{pid}-{self._clock.random(8).hex()}"  # Other hosts may have this pid too.
            # If two threads get here at once, `setdefault` makes them agree on one value.
            self._callers.setdefault(pid, _Caller(worker_id, self._threads.lock()))
        return self._callers[pid]
