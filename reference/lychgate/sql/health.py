"""Finds what is wrong with a server whose tables have the right version, for `sql status`."""

from __future__ import annotations

from contextlib import closing
from typing import NamedTuple

from lychgate.sql.driver import Connection, Driver
from lychgate.sql.pool import translated


class Problem(NamedTuple):
    """What is wrong, and what an administrator can do about it."""

    text: str
    remedy: str


class Health(NamedTuple):
    """The problems of a database, and notes that a reader should see although none is a failure."""

    problems: list[Problem]
    notes: list[str]


def health_of(driver: Driver) -> Health:
    """Connect to a server that has the tables, and examine it. Raises SqlError."""
    if driver.dialect.is_embedded:
        return Health([], [])

    examine = _postgres if driver.name == "postgres" else _mariadb
    try:
        with closing(driver.connect()) as db:
            return examine(db)
    except Exception as error:
        raise translated(driver, error, "the check of the server", definite=True) from error


def _mariadb(db: Connection) -> Health:
    """Check the settings that a session cannot change for itself."""
    [(flush, has_binlog, sync_binlog, binlog_format)] = db.rows(
        "SELECT @@innodb_flush_log_at_trx_commit, @@log_bin, @@sync_binlog, @@binlog_format"
    )
    loss = "so a power cut loses acknowledged tasks"
    wrong = {}  # Each text has the setting that cures it.

    if flush not in (1, 3):
        text = f"the server does not flush each commit, {loss}"
        wrong[text] = "innodb_flush_log_at_trx_commit = 1"

    # Except with the value 3, InnoDB leaves it to the binary log to make a commit durable.
    if has_binlog and sync_binlog != 1 and flush != 3:
        wrong[f"the server does not flush its binary log, {loss}"] = "sync_binlog = 1"

    if has_binlog and binlog_format == "STATEMENT":
        wrong["the server logs statements, so it rejects every task"] = "binlog_format = MIXED"

    remedy = "run SET GLOBAL {}, and put that setting into the server's option file"
    return Health([Problem(text, remedy.format(setting)) for text, setting in wrong.items()], [])


def _postgres(db: Connection) -> Health:
    """Check the sequence of the dead tasks, which logical replication does not copy."""
    health = Health([], [])
    if db.rows("SELECT current_setting('fsync')") == [("off",)]:
        health.notes.append("the server runs with fsync = off, so a power cut can destroy its data")

    [(may_read,)] = db.rows("SELECT has_table_privilege('lychgate_dead_tasks', 'SELECT')")
    if not may_read:
        health.notes.append(_NOT_CHECKED)
        return health

    # We read the table first, because a dead task that is added meanwhile then does no harm.
    [(highest,)] = db.rows("SELECT max(id) FROM lychgate_dead_tasks")
    if highest is None:
        return health

    is_behind = _is_sequence_behind(db, highest)
    if is_behind is None:
        health.notes.append(_NOT_CHECKED)
    elif is_behind:
        text = "the sequence of lychgate_dead_tasks is behind its table"
        setval = f"SELECT setval({_SEQUENCE}, max(id)) FROM lychgate_dead_tasks"
        health.problems.append(Problem(text, f"as the owner of the tables, run: {setval}"))
    return health


def _is_sequence_behind(db: Connection, highest: int) -> bool | None:
    """Return whether the next id is at most `highest`, or None if this role cannot find out."""
    [(name, may_read, may_insert, read_only)] = db.rows(
        f"SELECT {_SEQUENCE}, has_sequence_privilege({_SEQUENCE}, 'SELECT'), "
        "has_table_privilege('lychgate_dead_tasks', 'INSERT'), "
        "current_setting('transaction_read_only')"
    )
    if may_read:
        [(following,)] = db.rows(f"SELECT last_value + CAST(is_called AS integer) FROM {name}")
        return bool(following <= highest)
    if not may_insert or read_only == "on":  # That is so on a standby.
        return None

    # An application's role has rights only on the tables, so it draws a number and stores nothing.
    db.begin(write=True)
    drawn = db.rows(_DRAW_A_NUMBER)
    db.rollback()
    return not drawn or drawn[0][0] <= highest  # No row means that the table has this number.


_SEQUENCE = "pg_get_serial_sequence('lychgate_dead_tasks', 'id')"
_NOT_CHECKED = "the sequence of lychgate_dead_tasks is not checked, since this role may not read it"
_DRAW_A_NUMBER = """
INSERT INTO lychgate_dead_tasks (task_id, task_class, serialized_task, codec,
                                 failed_execution_count, failure_class, failure_message, failed_at)
VALUES ('', '', '', '', 0, '', '', 0) ON CONFLICT (id) DO NOTHING RETURNING id"""
