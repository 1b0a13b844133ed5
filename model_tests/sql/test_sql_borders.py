"""Test the SQL backend with foreign rows, long waits, much work, and a server that is full."""

from __future__ import annotations

import sqlite3
import threading
import time
from collections.abc import Callable
from contextlib import closing
from typing import Any

import pytest

from lychgate import Limits, Queue, Registry, Sql, SqlError, TaskCall
from lychgate.clock import SystemClock
from lychgate.records import JSON
from lychgate.sql.pool import Lane
from lychgate.store import Slot
from lychgate_tools.cli import main
from lychgate_tools.sql_server import SqlServer
from model_tests.engine.queue_apps import JOB, PATIENCE_S
from model_tests.harness.database import ask, do

TASKS = Registry()
ANY_TYPE = ["CAST(x'ff' AS text)", "x'ff'", "''", "'12 monkeys'", "1.5"]


@TASKS.task(name="?", max_retries=0)
def work(fails: bool = False) -> None:
    assert not fails


@pytest.mark.parametrize("task_id", ["", "é", "x" * 300, "a\\"])
def test_a_row_with_an_invalid_id_stops_nothing(url: str, task_id: str) -> None:
    """Its task runs once, and its dead task has an id that an operator can name (D39)."""
    insert = "INSERT INTO lychgate_tasks (id, due_at, codec, serialized_task) VALUES"
    data = JSON.dumps(JOB | {"args": [True]})
    do(url, f"{insert} (:id, 0, 'json', :data)", id=task_id, data=data)
    with Queue(backend := Sql(url), Limits(1, store_timeout=0), registry=TASKS) as queue:
        queue.enqueue(work)
        queue.run(until_idle=True)
        assert queue.stats()["queue_completed"] == queue.stats()["queue_failed"] == 1
        assert queue.depth().waiting == 0
        assert backend.find_dead_task(str(backend.list_dead_tasks()[0].task_id))
        do(url, "UPDATE lychgate_dead_tasks SET task_id = :id", id=task_id)
        assert len(queue.retry_all_dead()) == 1 and backend.list_dead_tasks() == []


@pytest.mark.parametrize("is_within", [False, True])
def test_waiting_for_a_lock_moves_no_due_time(sqlite_url: str, is_within: bool) -> None:
    """The wait is longer than the second up to which the clocks count as equal (U11)."""
    path, due_at = sqlite_url.removeprefix("sqlite:///"), time.time() + 3600
    with (
        Queue(Sql(sqlite_url), registry=TASKS) as queue,
        closing(sqlite3.connect(path, check_same_thread=False)) as other,
        closing(sqlite3.connect(path, timeout=PATIENCE_S)) as own,
    ):
        other.execute("BEGIN IMMEDIATE")
        (unlock := threading.Timer(1.3, other.rollback)).start()
        queue.options(delay_until=due_at, transaction=own if is_within else None).enqueue(work)
        own.commit()
        unlock.join()
    assert ask(sqlite_url, "SELECT due_at FROM lychgate_tasks") == [(due_at,)]


@pytest.mark.slow
@pytest.mark.timed
def test_much_work_is_not_taken_for_a_silent_server(postgres: SqlServer) -> None:
    """Each row takes a millisecond, so all of them take longer than the deadline of a second."""
    assert main(["sql", "apply", url := postgres.new_schema()]) == 0
    do(url, "ALTER TABLE lychgate_tasks ADD CHECK (pg_sleep(0.001) IS NOT NULL)")
    backend = Sql(url, heartbeat_interval=1, stale_threshold=3)
    with Queue(backend, registry=TASKS) as queue:
        assert len(queue.enqueue_many([TaskCall(work)] * 1500, delay=60)) == 1500
    assert len(ask(url, "SELECT DISTINCT due_at FROM lychgate_tasks")) == 1


def test_a_long_list_of_dead_tasks_comes_in_parts(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lychgate.sql.statements.MANY", 3)
    with Sql(url) as backend:
        for task_id in "abcdefghi":
            backend.add_dead_task(task_id, None, "no", "?", 1)
        for limit, offset in (None, 0), (6, 0), (7, 1), (None, 4), (0, 0):
            found = "".join(dead.task_id for dead in backend.list_dead_tasks(limit, offset))
            assert found == "abcdefghi"[offset:][:limit]


def test_a_task_of_a_silent_worker_is_late(url: str) -> None:
    """The command does not know the worker's options, so the worker stores its lease (U17)."""
    with Sql(url, heartbeat_interval=1, stale_threshold=20) as backend:
        store = backend.as_store(SystemClock())
        backend.add_task(JOB)
        store.heartbeat("worker")
        assert store.claim(Slot("worker", 0))
        do(url, "UPDATE lychgate_tasks SET claimed_at = claimed_at - 3600")
        assert main(["depth", url, "--late", "1"]) == 0, "a long run is not late"
        do(url, "UPDATE lychgate_workers SET heartbeat_at = heartbeat_at - 30")
        assert main(["depth", url, "--late", "25"]) == 1
        assert main(["depth", url, "--late", "600"]) == 0


def test_all_calls_share_the_last_connection_of_a_full_server(
    postgres: SqlServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A heartbeat gets its turn although other threads use the connection all the time (U18)."""
    assert main(["sql", "apply", url := postgres.new_schema()]) == 0
    errors, is_over = list[SqlError](), threading.Event()

    def refuse() -> Any:
        raise SqlError("connect", "53300", "too many connections", "wait", True)

    def add_tasks() -> None:
        while not is_over.is_set():
            try:
                backend.add_task(1)
            except SqlError as error:
                errors.append(error)

    with Sql(url) as backend:
        monkeypatch.setattr(backend._pool.driver, "connect", refuse)
        threads = [threading.Thread(target=add_tasks) for _ in range(3)]
        for thread in threads:
            thread.start()
        try:
            for _ in range(10):
                backend.as_store(SystemClock()).heartbeat("worker")
        finally:
            is_over.set()
            for thread in threads:
                thread.join()
        assert not errors and backend.stats()["connections"] == 1
        backend._pool.close_idle()
        with pytest.raises(SqlError, match="too many connections"):  # Nobody can lend one.
            backend._pool.read("read", lambda db: db.rows("SELECT 1"), Lane.HEARTBEAT)


def spoil_each_column(url: str, table: str, value: str, add_row: Callable[[], object]) -> int:
    """Add a row for each column of an SQLite table, and store `value` there. Return the count."""
    query = f"SELECT name FROM pragma_table_info('{table}') WHERE NOT (pk AND type LIKE 'integer')"
    columns = [name for (name,) in ask(url, query)]
    newest = f"SELECT max(rowid) FROM {table}"
    for column in columns:
        add_row()
        do(url, f"UPDATE {table} SET {column} = {value} WHERE rowid = ({newest})")
    return len(columns)


@pytest.mark.parametrize("value", ANY_TYPE)
def test_any_value_in_any_column_of_a_task_stops_no_other(sqlite_url: str, value: str) -> None:
    """SQLite enforces neither the type of a column, nor that a text is UTF-8 (D39)."""
    tasks, ran = Registry(), list[str]()
    note = tasks.task(name="note")(lambda word: ran.append(word))
    with Queue(Sql(sqlite_url), Limits(1, store_timeout=0), registry=tasks) as queue:
        count = spoil_each_column(
            sqlite_url, "lychgate_tasks", value, lambda: queue.enqueue(note, "bad")
        )
        queue.enqueue(note, "good")
        queue.run(until_idle=True)
        assert ran.count("good") == 1 and "queue_claims_lost" not in queue.stats()
        # Only a bad due time, owner, codec or payload, or an interruption, holds a task back.
        assert ran.count("bad") >= count - 5 and queue.depth().waiting <= 4


@pytest.mark.parametrize("value", ANY_TYPE)
def test_any_value_in_any_column_of_a_dead_task_stops_no_other(sqlite_url: str, value: str) -> None:
    with Queue(backend := Sql(sqlite_url), registry=TASKS) as queue:
        ids = map(str, range(100))
        count = spoil_each_column(
            sqlite_url,
            "lychgate_dead_tasks",
            value,
            lambda: backend.add_dead_task(next(ids), JOB, "no", "?", 1),
        )
        assert len(backend.list_dead_tasks()) == count
        assert main(["dead", "list", sqlite_url]) == 0
        assert len(queue.retry_all_dead()) == count - 2, "two have a bad codec or payload"
        assert len(backend.list_dead_tasks()) == 2
