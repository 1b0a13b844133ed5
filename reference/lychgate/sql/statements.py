"""Has the SQL statements of the backend. Each method runs in a transaction that its caller began.

A task is claimed while its `owner_id` is set, and `token` counts its claims. Every statement that
ends a claim is *fenced*: the row must still have the owner and the token of that claim.

Only a worker writes its own row of `lychgate_workers`, and no claim locks that row, so a heartbeat
waits for nobody. A claim lives while its `claimed_at` or its worker's `heartbeat_at` is recent.

Specification: spec/sql/Sql.tla.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from lychgate.records import check_room
from lychgate.sql.driver import Connection, Dialect, Row, Values
from lychgate.sql.rows import (
    Clocks,
    DeadRow,
    NewRow,
    Payload,
    TaskRow,
    as_text,
    check_packet,
    check_size,
    task_row,
)

MANY = 200
"""One IN list has at most this many values, and one request adds or reads at most this many rows.

Each request has its own deadline, so work of any size succeeds while the server makes progress.
"""

REQUEST_BYTES = 1024 * 1024
"""A request takes no further task once it has this many bytes."""

SMALL_TASK_BYTES = 16 * 1024
"""Any usable server takes a task of this size, so we spend no round trip to ask for its limit."""

EXPIRED_MAX = 10_000
"""One transaction deletes at most this many expired dead tasks, so a heartbeat stays short."""

DEAD_COLUMNS = (
    "task_id, task_class, failed_execution_count, serialized_task, codec, failure_class, "
    "failure_message, failed_at, enqueued_at, failure_traceback"
)


class Fence(NamedTuple):
    """The identity of one claim, with its fencing token."""

    id: str
    owner: str
    token: int


_FENCE = "id = :id AND owner_id = :owner AND token = :token"
# Adding 0 makes a number of a counter into which SQLite has let another program write text.
_TASK = "id, token + 0, interruptions + 0, codec, serialized_task, publish_at"
_UNCLAIMED = "owner_id = NULL, slot = NULL, claimed_at = NULL, overdue_since = NULL"
_CLAIMED = "owner_id = :owner, slot = :slot, claimed_at = {now}, token = token + 1, task_key = NULL"
_DUE_TASKS = "lychgate_tasks{by_due} WHERE owner_id IS NULL AND due_at <= {now}"
_SLOT = "lychgate_tasks{by_slot} WHERE owner_id = :owner AND slot = :slot"

_DUE_AT = "COALESCE(CAST(:due_at AS {real}), {now})"

_INSERT = f"""
INSERT INTO lychgate_tasks (id, task_key, codec, serialized_task, publish_at, due_at)
VALUES (:id, :key, :codec, :data, :publish_at, {_DUE_AT})"""

_DEAD_VALUES = """:id, :task_class, :attempts, :data, :codec, :failure_class, :failure_message,
  COALESCE(CAST(:failed_at AS {real}), {now}), :enqueued_at, :traceback"""
_HIGHEST_DEAD = "SELECT COALESCE(max(id), 0) FROM lychgate_dead_tasks"
_INSERT_AFTER_HIGHEST_DEAD = f"""
INSERT INTO lychgate_dead_tasks (id, {DEAD_COLUMNS}) OVERRIDING SYSTEM VALUE
VALUES (({_HIGHEST_DEAD}) + 1, {_DEAD_VALUES})"""

_IS_SILENT = """(claimed_at < {0} - :stale AND NOT EXISTS (
  SELECT 1 FROM lychgate_workers AS w WHERE w.id = owner_id AND heartbeat_at >= {0} - :stale))"""

# A suspicion counts only if the claim has shown no sign of life since. So nobody needs to clear it.
_OVERDUE = f"""
SELECT id, CASE WHEN {_IS_SILENT.format("overdue_since")} THEN {{now}} - overdue_since END
FROM lychgate_tasks{{by_slot}} WHERE owner_id IS NOT NULL AND {_IS_SILENT.format("{now}")}"""

_GONE_WORKERS = """lychgate_workers WHERE heartbeat_at < {now} - :stale
  AND NOT EXISTS (SELECT 1 FROM lychgate_tasks WHERE owner_id = lychgate_workers.id)"""

_DELETE_AND_CLAIM = f"""
WITH ended AS (DELETE FROM lychgate_tasks WHERE {_FENCE} RETURNING 1 AS one),
claimed AS (
  UPDATE lychgate_tasks SET {_CLAIMED}
  WHERE id = (SELECT id FROM {_DUE_TASKS} AND EXISTS (SELECT 1 FROM ended)
              ORDER BY due_at, id LIMIT 1{{skip}})
  RETURNING {_TASK})
SELECT claimed.* FROM ended LEFT JOIN claimed ON true"""


class Statements:
    """Sends the statements in the dialect of one engine."""

    def __init__(self, dialect: Dialect) -> None:
        self._dialect = dialect
        self._in_dialect = dialect.spelled

    # The following methods add tasks.

    @property
    def time(self) -> str:
        """Return the statement that reads the database's clock."""
        return self._in_dialect("SELECT {now} AS database_time")

    def with_due_times(
        self, db: Connection, rows: Sequence[NewRow], now: Callable[[], float]
    ) -> Sequence[NewRow]:
        """Give each row its `due_at`, which is its `publish_at` by the database's clock.

        `now` is the clock that has made `publish_at`.
        """
        if all(row.publish_at is None for row in rows):
            return rows

        before = now()
        [(database_time,)] = db.rows(self.time)
        clocks = Clocks(before, float(database_time), after=now())
        return [row._replace(due_at=clocks.due_at(row.publish_at)) for row in rows]

    def admit(self, db: Connection, rows: Sequence[NewRow]) -> None:
        """Raise Refused unless each of these new tasks could also be stored as a dead task."""
        size = max((len(row.data) for row in rows), default=0)
        if self.may_exceed_packet(size):
            [(packet_bytes,)] = db.rows(self._dialect.packet_limit)
            check_packet(size, packet_bytes)
        check_room(size)

    def may_exceed_packet(self, size: int) -> bool:
        """Return True if we must ask the server whether it takes a task of `size` bytes."""
        return bool(self._dialect.packet_limit) and size > SMALL_TASK_BYTES

    def insertion(self, row: NewRow) -> list[str]:
        """Return the statements that add a task. For a key, the last one gives the waiting id.

        A task that already has the key gets locked, so that no worker runs it before the
        transaction of the duplicate has committed.
        """
        if row.key is None:
            return [self._in_dialect(_INSERT + "{unless_id}")]
        if self._dialect.returning:
            return [self._in_dialect(_INSERT + "{unless_key} RETURNING id")]

        # MariaDB needs a second statement. Its unique column `key_or_id` has an 'a' before a key.
        waiting = "SELECT id FROM lychgate_tasks WHERE key_or_id = CONCAT('a', :key) FOR UPDATE"
        return [self._in_dialect(_INSERT + "{unless_key}"), waiting]

    def put(self, db: Connection, rows: Sequence[NewRow]) -> list[str]:
        """Add tasks. For each, return its id, or that of the waiting task that has its key."""
        for row in rows:
            check_size(row.data)

        # Without keys we need no results, so one request can carry many rows.
        if all(row.key is None for row in rows):
            for request in _requests(rows):
                db.change_each(self._in_dialect(_INSERT + "{unless_id}"), request)
            return [row.id for row in rows]

        ids = []
        for row in rows:
            for statement in self.insertion(row):
                found = db.rows(statement, row._asdict())
            if row.key is None:
                ids.append(row.id)
            else:
                ids.append(found[0][0])  # The last statement gives the id that has the key.
        return ids

    def replace_unclaimed(self, db: Connection, row: NewRow) -> bool:
        """Add a task in place of the one with its id. Return False if that one is claimed."""
        if not self.delete_unclaimed(db, row.id):
            return False
        # If another caller inserts the same id first, the pool repeats this transaction.
        db.change(self._in_dialect(_INSERT), row._asdict())
        return True

    # The following methods begin claims.

    def has_work(self, db: Connection, owner: str, slot: int | None) -> bool:
        """Return True if the slot holds a claim, or a task is due. This locks nothing."""
        look = f"SELECT EXISTS (SELECT 1 FROM {_SLOT}) OR EXISTS (SELECT 1 FROM {_DUE_TASKS})"
        return bool(db.rows(self._in_dialect(look), {"owner": owner, "slot": slot})[0][0])

    def renew(self, db: Connection, owner: str, slot: int) -> list[TaskRow]:
        """Return the claim that a slot holds, with a new lease."""
        values = {"owner": owner, "slot": slot}
        rows = db.rows(self._in_dialect(f"SELECT {_TASK} FROM {_SLOT}{{lock}}"), values)
        self._set(db, "claimed_at = {now}", [row[0] for row in rows])
        return [task_row(row) for row in rows]

    def claim(self, db: Connection, owner: str, slot: int | None, count: int = 1) -> list[TaskRow]:
        """Claim the oldest due tasks, and free their keys."""
        due = f"SELECT {_TASK} FROM {_DUE_TASKS} ORDER BY due_at, id LIMIT {count}{{skip}}"
        rows = [task_row(row) for row in db.rows(self._in_dialect(due))]
        self._set(db, _CLAIMED, [row.id for row in rows], owner=owner, slot=slot)
        return [row._replace(token=row.token + 1) for row in rows]

    def claim_new(self, db: Connection, owner: str, task_id: str) -> None:
        """Claim a task that this transaction has added. Its token is 1."""
        self._set(db, _CLAIMED, [task_id], owner=owner, slot=None)

    def claims_of(self, db: Connection, owner: str) -> list[TaskRow]:
        claims = f"SELECT {_TASK} FROM lychgate_tasks WHERE owner_id = :owner ORDER BY due_at, id"
        return [task_row(row) for row in db.rows(claims, {"owner": owner})]

    # The following methods are fenced. They return False if the claim has ended.

    def update(self, db: Connection, fence: Fence, payload: Payload) -> bool:
        return self._replace(db, fence, payload, "claimed_at = {now}")

    def give_back(self, db: Connection, fence: Fence, payload: Payload) -> bool:
        return self._replace(db, fence, payload, f"{_UNCLAIMED}, interruptions = 0")

    def retry(self, db: Connection, fence: Fence, row: NewRow) -> bool:
        check_size(row.data)
        changes = f"{_UNCLAIMED}, interruptions = 0, publish_at = :publish_at, due_at = {_DUE_AT}"
        times = {"publish_at": row.publish_at, "due_at": row.due_at}
        return self._replace(db, fence, Payload(row.codec, row.data), changes, **times)

    def retry_after(self, db: Connection, fence: Fence, payload: Payload, delay: float) -> bool:
        changes = f"{_UNCLAIMED}, interruptions = 0, due_at = {{now}} + :delay"
        return self._replace(db, fence, payload, changes, delay=float(delay))

    def delete(self, db: Connection, fence: Fence) -> bool:
        return db.change(f"DELETE FROM lychgate_tasks WHERE {_FENCE}", fence._asdict()) == 1

    def delete_and_claim(
        self, db: Connection, fence: Fence, slot: int
    ) -> tuple[bool, list[TaskRow]]:
        """Do `delete` and, if it succeeds, `claim`, in one statement. Only PostgreSQL can.

        Return whether the task was deleted, and a list with the next claim if there is one.
        """
        rows = db.rows(self._in_dialect(_DELETE_AND_CLAIM), {**fence._asdict(), "slot": slot})
        # No row means that nothing was deleted, and a NULL id that nothing was claimed.
        return bool(rows), [task_row(row) for row in rows if row[0] is not None]

    def dead_letter(self, db: Connection, fence: Fence, row: DeadRow) -> bool:
        if not self.delete(db, fence):
            return False
        self.add_dead(db, row)
        return True

    def _replace(
        self, db: Connection, fence: Fence, payload: Payload, changes: str, **values: object
    ) -> bool:
        """Replace the payload of a claimed task. Return False if the claim `fence` has ended.

        `changes` has further assignments for the SET clause, and `values` has their parameters.
        """
        update = f"UPDATE lychgate_tasks SET codec = :codec, serialized_task = :data, {changes}"
        values = {**values, **fence._asdict(), **payload._asdict()}
        return db.change(self._in_dialect(f"{update} WHERE {_FENCE}"), values) == 1

    def delete_unclaimed(self, db: Connection, task_id: str) -> bool:
        """Delete a task if there is one. Return False, and keep it, if it is claimed."""
        values = {"id": task_id}
        owner = self._in_dialect("SELECT owner_id FROM lychgate_tasks WHERE id = :id{lock}")
        found = db.rows(owner, values)
        if not found:
            return True

        [(owner_id,)] = found
        if owner_id is not None:
            return False
        db.change("DELETE FROM lychgate_tasks WHERE id = :id", values)
        return True

    # The following methods keep track of the workers.

    def beat(self, db: Connection, owner: str, lease: float) -> None:
        row = "lychgate_workers VALUES (:owner, {now}, :lease){or_update} heartbeat_at = {now}"
        db.change(self._in_dialect(f"INSERT INTO {row}"), {"owner": owner, "lease": lease})

    def has_overdue(self, db: Connection, stale: float) -> bool:
        return bool(db.rows(self._in_dialect(f"{_OVERDUE} LIMIT 1"), {"stale": stale}))

    def sweep(self, db: Connection, stale: float, patience: float) -> int:
        """Mark the overdue claims, and interrupt those marked for `patience` seconds.

        A claim is overdue after `stale` seconds without a sign of life. After an outage that is
        true of all, and the delay lets living workers report back. Return the number of
        interrupted claims.
        """
        # Each row has the id of a task and the age of its mark, or None if it has no mark.
        overdue = db.rows(self._in_dialect(_OVERDUE + "{skip}"), {"stale": stale})
        unmarked = [task for task, age in overdue if age is None]
        self._set(db, "overdue_since = {now}", unmarked)

        dead = [task for task, age in overdue if age is not None and age >= patience]
        self._set(db, f"{_UNCLAIMED}, interruptions = interruptions + 1", dead)
        return len(dead)

    def gone_workers(self, db: Connection, stale: float) -> list[str]:
        """Return the workers that are silent and have no claims."""
        rows = db.rows(self._in_dialect(f"SELECT id FROM {_GONE_WORKERS}"), {"stale": stale})
        return [owner for (owner,) in rows]

    def forget(self, db: Connection, owner: str, stale: float) -> int:
        forget = self._in_dialect(f"DELETE FROM {_GONE_WORKERS} AND id = :owner")
        return db.change(forget, {"owner": owner, "stale": stale})

    def leave(self, db: Connection, owner: str, interruptions: int) -> int:
        """Delete a worker, end its claims, and return their number.

        `interruptions` is 1 if that counts as a crash for each of these tasks, and otherwise 0.
        """
        values = {"owner": owner, "count": interruptions}
        db.change("DELETE FROM lychgate_workers WHERE id = :owner", values)
        changes = f"{_UNCLAIMED}, interruptions = interruptions + :count"
        end = f"UPDATE lychgate_tasks{{by_slot}} SET {changes} WHERE owner_id = :owner"
        return db.change(self._in_dialect(end), values)

    def _set(self, db: Connection, changes: str, ids: Sequence[str], **values: object) -> None:
        """Apply `changes`, a SET clause with the parameters `values`, to these tasks."""
        for placeholders, listed in _in_lists(ids):
            update = f"UPDATE lychgate_tasks SET {changes} WHERE id IN ({placeholders})"
            db.change(self._in_dialect(update), {**values, **listed})

    # The following methods count tasks.

    def backlog(self, db: Connection, limit: int) -> int:
        """Count the tasks that are due or running. This reads `limit` entries of each index."""
        count = f"""
        SELECT (SELECT count(*) FROM (SELECT 1 FROM {_DUE_TASKS} LIMIT :limit) AS due)
             + (SELECT count(*) FROM (SELECT 1 FROM lychgate_tasks{{by_slot}}
                                      WHERE owner_id IS NOT NULL LIMIT :limit) AS claimed)"""
        return min(int(db.rows(self._in_dialect(count), {"limit": limit})[0][0]), limit)

    def depth(self, db: Connection, lease: float) -> Row:
        """Return the number of tasks, of those due or claimed, and the longest wait in seconds.

        A task whose claim is overdue has waited since its worker was last `seen`. `lease` is for a
        worker that has never sent a heartbeat, and so has not told its own.
        """
        count = """
        SELECT count(*), count(CASE WHEN owner_id IS NOT NULL OR due_at <= {now} THEN 1 END),
          {now} - min(CASE WHEN owner_id IS NULL AND due_at <= {now} THEN due_at
                           WHEN owner_id IS NOT NULL AND seen < {now} - lease THEN seen END)
        FROM (SELECT owner_id, due_at, COALESCE(lease, :lease) AS lease,
                CASE WHEN heartbeat_at > claimed_at THEN heartbeat_at ELSE claimed_at END AS seen
              FROM lychgate_tasks LEFT JOIN lychgate_workers AS w ON w.id = owner_id) AS tasks"""
        return db.rows(self._in_dialect(count), {"lease": lease})[0]

    # The following methods are about dead tasks.

    def lock_dead(self, db: Connection) -> None:
        """Make changes of the dead tasks take turns, so that their numbers are in commit order."""
        if self._dialect.lock_dead:
            db.rows(self._dialect.lock_dead)

    def add_dead(self, db: Connection, row: DeadRow) -> None:
        """Add a dead task, with a higher number than all others."""
        self.lock_dead(db)
        values = row._asdict()
        insert = f"INSERT INTO lychgate_dead_tasks ({DEAD_COLUMNS}) VALUES ({_DEAD_VALUES})"
        if not self._dialect.has_sequences:
            db.change(self._in_dialect(insert), values)
            return

        # After logical replication, the sequence gives numbers that are taken or too low. We may
        # lack the right to advance it, so we then choose the number ourselves.
        returning = f"ON CONFLICT (id) DO NOTHING RETURNING id, id > ({_HIGHEST_DEAD})"
        added = db.rows(self._in_dialect(f"{insert} {returning}"), values)
        if added:
            [(number, is_highest)] = added
            if is_highest:
                return
            db.change("DELETE FROM lychgate_dead_tasks WHERE id = :number", {"number": number})
        db.change(self._in_dialect(_INSERT_AFTER_HIGHEST_DEAD), values)

    def dead(self, db: Connection, limit: int | None, offset: int) -> list[Row]:
        """Return a page of the dead tasks, oldest first. Each query reads at most `MANY` rows."""
        unlimited = 2**62  # Every engine takes this number, and no table has so many rows.
        page = f"SELECT id, {DEAD_COLUMNS} FROM lychgate_dead_tasks WHERE id > :last ORDER BY id"

        found: list[Row] = []
        last_number = -unlimited
        skip = min(offset, unlimited)
        remaining = unlimited if limit is None else limit
        while remaining > 0:
            values = {"last": last_number, "n": min(remaining, MANY), "skip": skip}
            rows = db.rows(f"{page} LIMIT :n OFFSET :skip", values)
            found += [row[1:] for row in rows]  # The first column is the row's number.
            if len(rows) < MANY:
                break

            # The next query resumes after this row, so it needs no offset.
            last_number = rows[-1][0]
            skip = 0
            remaining -= MANY
        return found

    def newest_dead(self, db: Connection, task_id: str) -> list[Row]:
        records = f"SELECT {DEAD_COLUMNS} FROM lychgate_dead_tasks WHERE task_id = :id"
        return db.rows(f"{records} ORDER BY id DESC LIMIT 1", {"id": task_id})

    def drop_dead(self, db: Connection, task_ids: Sequence[str]) -> set[str]:
        """Delete every record of these ids. Return the ids that had one."""
        self.lock_dead(db)
        found: set[str] = set()
        for placeholders, listed in _in_lists(sorted(set(task_ids), key=as_text)):
            records = f"lychgate_dead_tasks WHERE task_id IN ({placeholders})"
            rows = db.rows(self._in_dialect(f"SELECT task_id FROM {records}{{lock}}"), listed)
            found.update(task_id for (task_id,) in rows)
            db.change(f"DELETE FROM {records}", listed)
        return found

    def expire(self, db: Connection, period: float) -> tuple[int, float | None]:
        """Delete dead tasks that are `period` seconds old, and wait for no lock.

        Return their number, and the age of the oldest that is left.
        """
        old = "SELECT id FROM lychgate_dead_tasks WHERE failed_at <= {now} - :period"
        rows = db.rows(self._in_dialect(f"{old} LIMIT {EXPIRED_MAX}{{skip}}"), {"period": period})
        for placeholders, listed in _in_lists([number for (number,) in rows]):
            db.change(f"DELETE FROM lychgate_dead_tasks WHERE id IN ({placeholders})", listed)

        oldest = "SELECT {now} - MIN(failed_at) FROM lychgate_dead_tasks"
        [(age,)] = db.rows(self._in_dialect(oldest))
        return len(rows), None if age is None else float(age)


def _requests(rows: Sequence[NewRow]) -> Iterator[list[Values]]:
    """Split new tasks into requests of a limited size."""
    request: list[Values] = []
    size = 0
    for row in rows:
        if len(request) == MANY or size >= REQUEST_BYTES:
            yield request
            request = []
            size = 0
        request.append(row._asdict())
        size += len(row.data)
    yield request


def _in_lists(items: Sequence[object]) -> Iterator[tuple[str, Values]]:
    """Split items into IN lists. Yield the placeholders and the values of each."""
    for start in range(0, len(items), MANY):
        values = {f"v{number}": item for number, item in enumerate(items[start : start + MANY])}
        yield ", ".join(f":{name}" for name in values), values
