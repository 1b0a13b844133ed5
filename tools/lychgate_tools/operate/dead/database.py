"""Gives `lychgate dead` access to the dead tasks of an SQL backend whose workers keep running.

Rows are read in pages, each in a short transaction, so that no worker waits for the command. Row
numbers only grow, so a read leaves out later rows by stopping at the highest number that it saw at
its start. Changes take the backend's own lock (`lock_dead`). A requeued task has no owner, so any
worker can claim it.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Sequence

from lychgate import Codec, DeadTask, Refused, Sql
from lychgate.records import encode_value
from lychgate.sql.driver import Connection, Row
from lychgate.sql.options import driver_of
from lychgate.sql.pool import Pool
from lychgate.sql.rows import DeadRow, dead_task, stored, stored_id
from lychgate.sql.schema import check, version_of
from lychgate.sql.statements import DEAD_COLUMNS, Statements
from lychgate_tools.operate.dead.records import (
    AS_STORED,
    NOT_A_DEAD_TASK,
    BadRecord,
    DeadRecord,
    Ref,
    digest_of_dead,
    problem_of,
)

_PAGE = 200
"""One transaction reads at most this many rows, and one IN list has at most this many values."""

_COLUMNS = f"id, {DEAD_COLUMNS}"
_TABLE = "lychgate_dead_tasks"
_INT_MAX = 2**63 - 1


class SqlDeadLetters:
    """Gives access to the table of dead tasks in one database."""

    def __init__(self, url: str) -> None:
        self._url = url
        self._driver = driver_of(url, os.path.abspath)
        self.shown, self.pasted = self._driver.shown, shlex.quote(self._driver.pasted)
        self._pool = Pool(self._driver, 1, os.getpid)
        self._sql = Statements(self._driver.words)
        self._pool.transact("open", lambda db: check(self._driver, version_of(self._driver, db)))
        self._backend: Sql | None = None
        self.damaged = 0

    # --- reading ------------------------------------------------------------------------------

    def _rows(self, statement: str, values: dict[str, object]) -> list[Row]:
        return self._pool.transact("read", lambda db: db.rows(statement, values), write=False)

    def _all(self) -> Iterator[Row]:
        found = self._rows(f"SELECT COALESCE(MAX(id), 0) FROM {_TABLE}", {})
        after, last = 0, int(found[0][0])
        page = f"SELECT {_COLUMNS} FROM {_TABLE} WHERE id > :after AND id <= :last ORDER BY id"
        while rows := self._rows(f"{page} LIMIT {_PAGE}", {"after": after, "last": last}):
            yield from rows
            after = rows[-1][0]

    def records(self) -> Iterator[DeadRecord]:
        self.damaged = 0
        for row in self._all():
            record = _record(row)
            if record is None:
                self.damaged += 1
            else:
                yield record

    def load(self, ref: Ref) -> DeadRecord | None:
        rows = self._rows(f"SELECT {_COLUMNS} FROM {_TABLE} WHERE id = :id", {"id": ref.place})
        return _record(rows[0]) if rows else None

    def verify(self) -> Iterator[BadRecord]:
        for row in self._all():
            record = _record(row)
            what = NOT_A_DEAD_TASK if record is None else problem_of(record.dead)
            if what is not None:
                yield BadRecord(f"{self.shown} {_TABLE}", row[0], len(bytes(row[4])), what)

    # --- changes ------------------------------------------------------------------------------

    def remove(self, refs: Sequence[Ref]) -> int:
        count = 0
        for start in range(0, len(refs), _PAGE):
            values = {f"k{n}": ref.place for n, ref in enumerate(refs[start : start + _PAGE])}
            listed = ", ".join(f":{name}" for name in values)
            statement = f"DELETE FROM {_TABLE} WHERE id IN ({listed})"

            def work(db: Connection) -> int:
                self._sql.lock_dead(db)
                return db.change(statement, values)

            count += self._pool.transact("remove", work)
        return count

    def check(self, dead: DeadTask) -> None:
        _values(dead)

    def restore(self, batch: Sequence[DeadTask]) -> None:
        rows = [_values(dead) for dead in batch]

        def work(db: Connection) -> None:
            for row in rows:
                self._sql.add_dead(db, row)

        self._pool.transact("import", work)

    def add_task(self, codec: Codec, task_id: str, task: object) -> None:
        if self._backend is None:
            self._backend = Sql(self._url, pool_size=1, codec=codec)
        self._backend.add_task(task, None, task_id)

    def sync(self) -> None:
        """Do nothing, because `add_task` has committed its transaction."""

    def close(self) -> None:
        if self._backend is not None:
            self._backend.close()
        self._pool.close()


def _record(row: Row) -> DeadRecord | None:
    try:
        dead = dead_task(AS_STORED, row[1:])
        return DeadRecord(dead, Ref(digest_of_dead(dead), int(row[0]), 0))
    except (Refused, TypeError, ValueError):
        return None  # Another program or version wrote this row.


def _values(dead: DeadTask) -> DeadRow:
    """Convert a dead task to the values of its columns. Raises Refused."""
    codec, data = encode_value(AS_STORED, dead.context)
    if dead.attempts > _INT_MAX:
        raise Refused(f"attempts must be at most {_INT_MAX}")
    return DeadRow(
        id=stored_id(dead.task_id),
        task_class=stored(dead.task_class),
        attempts=dead.attempts,
        codec=codec,
        data=data,
        failure_class=stored(dead.error_class),
        failure_message=stored(dead.error_message),
        enqueued_at=dead.enqueued_at,
        traceback=stored(dead.traceback),
        failed_at=dead.failed_at,
    )
