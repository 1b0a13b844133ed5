"""Implements the queue's `Store` in a database. It keeps no state: the tables have every claim."""

from __future__ import annotations

import inspect
import math
from collections.abc import Callable, Generator, Iterable, Mapping, Sequence
from functools import partial
from typing import Any

from lychgate.backend import Depth
from lychgate.clock import Clock
from lychgate.errors import Refused
from lychgate.records import Codec, Undecodable, check_room, decode_value
from lychgate.retention import Sweeps
from lychgate.sql.driver import NONE, Connection, Values
from lychgate.sql.options import SqlOptions
from lychgate.sql.pool import Lane, Pool
from lychgate.sql.rows import (
    Clocks,
    TaskRow,
    as_text,
    check_packet,
    dead_row,
    encoded,
    id_of_row,
    new_row,
    shown,
    stored_id,
)
from lychgate.sql.statements import EXPIRED_MAX, Fence, Statements
from lychgate.stats import Stats
from lychgate.store import (
    Claim,
    DeadLetter,
    Done,
    GiveBack,
    NewTask,
    Outcome,
    Receipt,
    Retry,
    Slot,
)


class SqlStore:
    """`lychgate.store` says what each method does. `clock` is the one that made `publish_at`."""

    def __init__(
        self,
        pool: Pool,
        options: SqlOptions,
        codec: Codec,
        clock: Clock,
        stats: Stats,
    ) -> None:
        self.lease = float(options.stale_threshold)
        self.poll_interval = float(options.claim_interval)
        self._pool = pool
        self._dialect = pool.driver.dialect
        self._sql = Statements(self._dialect)
        self._options = options
        self._codec = codec
        self._clock = clock
        self._stats = stats
        period = options.dead_tasks_retention_period
        self._retention = None if period is None else Sweeps(period)

    def put(self, tasks: Sequence[NewTask]) -> list[Receipt]:
        """Store tasks in one transaction, but skip each whose key a waiting task already has."""
        rows = [new_row(self._codec, task) for task in tasks]

        def insert(db: Connection) -> list[str]:
            self._sql.admit(db, rows)
            return self._sql.put(db, self._sql.with_due_times(db, rows, self._clock.now))

        # A key may wait for a transaction of the application, so it gets connections of its own.
        has_key = any(row.key is not None for row in rows)
        lane = Lane.KEYS if has_key else Lane.MAIN
        is_one_statement = (
            len(rows) == 1
            and len(self._sql.insertion(rows[0])) == 1
            and not self._sql.may_exceed_packet(len(rows[0].data))
        )
        ids = self._pool.transact("put", insert, lane=lane, single=is_one_statement)

        # For a task that was skipped, the database has returned the id of the waiting one.
        receipts = []
        for row, waiting_id in zip(rows, ids, strict=True):
            receipts.append(Receipt(shown(waiting_id), added=waiting_id == row.id))
        return receipts

    def put_within(self, transaction: Any, task: NewTask) -> Receipt:
        """Store a task through the application's connection or cursor, and commit nothing."""
        # The generator yields each statement and is sent its rows. At last it yields the receipt.
        steps = self._insertion(transaction, task)
        step = next(steps)

        cursor = transaction.cursor() if hasattr(transaction, "cursor") else transaction
        if inspect.iscoroutinefunction(cursor.execute):
            raise Refused("this connection belongs to asyncio; enqueue with lychgate.aio.Queue")

        while not isinstance(step, Receipt):
            cursor.execute(*self._pool.driver.for_application(*step))
            rows = cursor.fetchall() if cursor.description else []
            step = steps.send(rows)
        return step

    async def put_within_async(self, transaction: Any, task: NewTask) -> Receipt:
        """Store a task through a connection or cursor whose methods may be coroutines."""
        # The generator yields each statement and is sent its rows. At last it yields the receipt.
        steps = self._insertion(transaction, task)
        step = next(steps)

        is_connection = hasattr(transaction, "cursor")
        cursor = await _awaited(transaction.cursor()) if is_connection else transaction

        while not isinstance(step, Receipt):
            await _awaited(cursor.execute(*self._pool.driver.for_application(*step)))
            rows = await _awaited(cursor.fetchall()) if cursor.description else []
            step = steps.send(rows)
        return step

    def _insertion(
        self, transaction: Any, task: NewTask
    ) -> Generator[tuple[str, Values] | Receipt, Sequence[Any], None]:
        """Yield each statement for the application's cursor, which sends its rows back.

        The last item is the receipt. Blocking and asyncio connections share this code.
        """
        pool = self._pool
        row = new_row(self._codec, task)
        pool.check_open()

        try:
            connection = getattr(transaction, "connection", transaction)  # It may be a cursor.
            if pool.driver.commits_alone(connection):
                raise Refused("this connection has no transaction open; begin one, and enqueue")
        except AttributeError:
            raise Refused(f"transaction must be a connection to {pool.driver.shown}") from None

        # No worker would find a task that is inserted into another database or schema.
        rows = yield self._dialect.location, NONE
        theirs = as_text(_last_column(rows))
        # Our own location changes when the server restarts or fails over, so we ask again.
        if theirs != pool.location and theirs != pool.read("locate", self.locate):
            raise Refused(
                f"this connection does not reach the tables of {pool.driver.shown}, so nothing "
                "was enqueued; give it the same server, database and schema (search_path)"
            )

        # At a request that is too large, MariaDB would close the application's connection.
        if self._sql.may_exceed_packet(len(row.data)):
            rows = yield self._dialect.packet_limit, NONE
            check_packet(len(row.data), int(_last_column(rows)))
        check_room(len(row.data))

        # The database's clock decides when a task is due, so we convert the time.
        if row.publish_at is not None:
            before = self._clock.now()
            rows = yield self._sql.time, NONE
            database_time = float(_last_column(rows))
            clocks = Clocks(before, database_time, self._clock.now())
            row = row._replace(due_at=clocks.due_at(row.publish_at))

        # With a key, the last statement returns the id of the task that has this key now.
        for statement in self._sql.insertion(row):
            rows = yield statement, row._asdict()
        task_id = task.task_id if task.key is None else shown(_last_column(rows))
        yield Receipt(task_id, added=task_id == task.task_id)

    def locate(self, db: Connection) -> str:
        """Read and remember where our own sessions find the tasks."""
        self._pool.location = as_text(_last_column(db.rows(self._dialect.location)))
        return self._pool.location

    def claim(self, slot: Slot) -> Claim | None:
        """Return the claim that the slot holds. If it holds none, claim the oldest due task."""

        def claim(db: Connection) -> list[TaskRow]:
            return self._sql.renew(db, *slot) or self._sql.claim(db, *slot)

        if not self._pool.read("poll", lambda db: self._sql.has_work(db, *slot)):
            return None  # An idle worker asks often, so it must not take SQLite's write lock.
        return self._as_claim(slot, self._pool.transact("claim", claim))

    def update(self, claim: Claim, value: object) -> bool:
        fence, payload = _fence(claim), encoded(self._codec, value)
        return self._pool.transact(
            "update", lambda db: self._sql.update(db, fence, payload), single=True
        )

    def finish(self, claim: Claim, outcome: Outcome) -> bool:
        single = not isinstance(outcome, DeadLetter)
        return self._pool.transact("finish", self._ending(claim, outcome), single=single)

    def finish_and_claim(self, claim: Claim, outcome: Outcome) -> tuple[bool, Claim | None]:
        """Store an outcome. Return whether the claim still held, and the slot's next claim."""
        store_outcome = self._ending(claim, outcome)
        slot = claim.slot
        # PostgreSQL can delete one task and claim the next in a single round trip.
        is_one_statement = isinstance(outcome, Done) and self._dialect.has_writable_ctes

        def work(db: Connection) -> tuple[bool, list[TaskRow]]:
            if is_one_statement:
                return self._sql.delete_and_claim(db, _fence(claim), slot.number)
            if not store_outcome(db):
                return False, []
            return True, self._sql.claim(db, slot.worker_id, slot.number)

        was_held, rows = self._pool.transact("finish_and_claim", work, single=is_one_statement)
        if not was_held:
            # If this call is a repetition, the slot may already hold its next claim.
            return False, self.claim(slot)
        return True, self._as_claim(slot, rows)

    def _ending(self, claim: Claim, outcome: Outcome) -> Callable[[Connection], bool]:
        """Encode an outcome, and return a function that stores it unless the claim has ended."""
        fence = _fence(claim)
        codec = self._codec
        match outcome:
            case Done():
                return partial(self._sql.delete, fence=fence)
            case Retry(value, delay):
                payload = encoded(codec, value)
                return partial(self._sql.retry_after, fence=fence, payload=payload, delay=delay)
            case GiveBack(value):
                return partial(self._sql.give_back, fence=fence, payload=encoded(codec, value))
            case DeadLetter(value, error, task_class, attempts):
                # If the row's own id is invalid, `str` gives the dead task its valid stand-in.
                key = stored_id(str(claim.task_id))
                row = dead_row(codec, key, value, error, task_class, attempts)
                return partial(self._sql.dead_letter, fence=fence, row=row)

    def _as_claim(self, slot: Slot, rows: list[TaskRow]) -> Claim | None:
        """Decode the row that a slot has claimed. Return None if `rows` is empty."""
        if not rows:
            return None
        [row] = rows
        task_id = id_of_row(row.id)

        # A crash in a run causes one interruption, which the next worker resets after decoding.
        # Several in a row suggest that decoding is what kills the workers, so we do not try it.
        if row.interruptions >= max(2, self._options.max_claims):
            raw = Undecodable(row.codec, row.data)
            return Claim(slot, task_id, row.token, raw, was_interrupted=True, may_kill_decoder=True)

        value = decode_value(self._codec, row.codec, row.data)
        return Claim(slot, task_id, row.token, value, was_interrupted=row.interruptions > 0)

    def heartbeat(self, worker_id: str) -> float:
        """Renew a worker's claims, and tidy up. Return the seconds until the next heartbeat."""
        # Heartbeats have connections of their own, so that a busy worker does not look dead.
        transact = partial(self._pool.transact, lane=Lane.HEARTBEAT)
        read = partial(self._pool.read, lane=Lane.HEARTBEAT)
        sql = self._sql
        stale = self.lease
        patience = self._options.report_time

        transact("heartbeat", lambda db: sql.beat(db, worker_id, stale), single=True)

        # Free the claims of silent workers, and then forget those that have no claims left.
        if read("overdue", lambda db: sql.has_overdue(db, stale)):
            interrupted = transact("sweep", lambda db: sql.sweep(db, stale, patience))
            self._stats.count("tasks_orphaned", interrupted)
        for gone in read("gone_workers", lambda db: sql.gone_workers(db, stale)):
            count = transact("forget", partial(sql.forget, owner=gone, stale=stale), single=True)
            self._stats.count("workers_swept", count)

        now = self._clock.now()
        next_expiry = self.expire(now)
        return min(self._options.heartbeat_interval, next_expiry - now)

    def expire(self, now: float) -> float:
        """Delete the dead tasks whose retention period is over. Return when to call again.

        `now` only says when to look. The database's clock tells the age of a dead task.
        """
        sweeps = self._retention
        if sweeps is None:
            return math.inf
        if not sweeps.begin(now):
            return sweeps.due_at

        expire = partial(self._sql.expire, period=sweeps.period)
        count, oldest_age = self._pool.transact("expire", expire, lane=Lane.HEARTBEAT)
        self._stats.count("dead_tasks_expired", count)

        # The next sweep is due when the oldest remaining task expires, but not within the interval.
        oldest_failed_at = math.inf if oldest_age is None else now - oldest_age
        sweeps.end(now, oldest_failed_at)
        if count == EXPIRED_MAX:  # One transaction deletes no more, so some may be left.
            sweeps.due_at = now
        return sweeps.due_at

    def leave(self, worker_id: str) -> None:
        self._pool.transact("leave", lambda db: self._sql.leave(db, worker_id, interruptions=1))

    def retry_dead(self, successors: Sequence[tuple[str, NewTask]]) -> None:
        """Replace each dead id by the new task that is paired with it, in one transaction."""
        pairs = [(stored_id(dead), new_row(self._codec, task)) for dead, task in successors]

        def replace(db: Connection) -> None:
            # The second of two operators finds no dead task, and so adds no successor.
            dropped = self._sql.drop_dead(db, [dead for dead, _ in pairs])
            self._sql.put(db, [row for dead, row in pairs if dead in dropped])

        self._pool.transact("retry_dead", replace)

    def backlog(self, limit: int) -> int:
        return self._pool.read("backlog", lambda db: self._sql.backlog(db, limit))

    def depth(self) -> Depth:
        waiting, due, oldest = self._pool.read("depth", lambda db: self._sql.depth(db, self.lease))
        return Depth(int(waiting), int(due), None if oldest is None else max(0.0, float(oldest)))

    def close(self) -> None:
        """Do nothing, because the backend owns the connections."""


def _fence(claim: Claim) -> Fence:
    return Fence(stored_id(claim.task_id), claim.slot.worker_id, claim.token)


def _last_column(rows: Sequence[Any]) -> Any:
    """Return the last column of the first row, whichever type the application has chosen."""
    if isinstance(rows[0], str) or not isinstance(rows[0], Iterable):
        raise Refused("the row factory of this connection must return sequences or mappings")
    return list(rows[0].values() if isinstance(rows[0], Mapping) else rows[0])[-1]


async def _awaited(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value
