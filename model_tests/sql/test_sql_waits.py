"""A call that waits for a lock must not block heartbeats or unrelated calls (Q6, Q8, Q15).

The specification has no locks and no connections, so these tests hold real ones.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from lychgate import Sql, SqlError
from lychgate.clock import SystemClock
from lychgate.sql.options import driver_of
from lychgate.sql.pool import Lane
from lychgate.sql.schema import VERSION, apply
from lychgate.store import Done, NewTask, Slot
from lychgate_tools.sql_server import SqlServer
from model_tests.harness.database import (
    ask,
    connect_as_application,
    do,
    idle_connections,
    owners,
    pass_time,
)

SLOT = Slot("worker", 0)


@pytest.fixture
def server_url(server: SqlServer) -> str:
    url = server.new_schema()
    apply(driver_of(url, str))
    return url


@pytest.fixture
def background() -> Iterator[ThreadPoolExecutor]:
    with ThreadPoolExecutor(4) as executor:
        yield executor


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.01)


def test_a_heartbeat_waits_for_no_other_writer(server_url: str) -> None:
    """A sweeper is paused before its commit, and has locked every task and every dead task."""
    with Sql(server_url, dead_tasks_retention_period=1.0) as backend:
        store = backend.as_store(SystemClock())
        backend.add_dead_task("dead", None, "no", "T", 1)
        do(server_url, "UPDATE lychgate_dead_tasks SET failed_at = 0")
        store.put([NewTask("a", 1), NewTask("b", 2)])
        for worker in ("worker", "other"):
            assert store.claim(Slot(worker, 0))
            backend._pool.transact("test", lambda db: backend._sql.beat(db, worker, 90.0))
        backend._pool.transact("test", lambda db: pass_time(db, 3600.0))
        with closing(driver_of(server_url, str).connect()) as frozen:
            frozen.begin(True)
            backend._sql.sweep(frozen, 90.0, 30.0)
            backend._sql.drop_dead(frozen, ["dead"])
            store.heartbeat("worker")


def test_puts_that_wait_for_a_key_hold_up_nothing_else(
    server_url: str, background: ThreadPoolExecutor
) -> None:
    with Sql(server_url, pool_size=2) as backend:
        store = backend.as_store(SystemClock())
        with closing(connect_as_application(server_url)) as application:
            store.put_within(application, NewTask("first", 1, key="key"))
            puts = [background.submit(store.put, [NewTask(it, 1, key="key")]) for it in "abc"]
            until(lambda: sum(call.lane is Lane.KEYS for call in backend._pool._calls) == 3)
            time.sleep(0.2)  # This lets the other two puts reach the lock.
            store.put([NewTask("plain", 1)])
            store.heartbeat("worker")
            claim = store.claim(SLOT)
            assert claim is not None and store.finish_and_claim(claim, Done()) == (True, None)
            assert not any(put.done() for put in puts)
            application.commit()
        assert [put.result() for put in puts] == [["first"]] * 3


def test_a_repeated_claim_waits_for_the_one_that_commits_late(
    server_url: str, background: ThreadPoolExecutor
) -> None:
    with Sql(server_url) as backend, closing(driver_of(server_url, str).connect()) as late:
        store = backend.as_store(SystemClock())
        store.put([NewTask("a", 1), NewTask("b", 2)])
        late.begin(True)
        backend._sql.claim(late, *SLOT)
        repeated = background.submit(store.claim, SLOT)
        time.sleep(0.3)  # This lets the call reach the lock.
        late.commit()
        claim = repeated.result()
        assert claim is not None and claim.task_id == "a"
        assert owners(server_url) == {"a": "worker", "b": None}


@pytest.mark.timed
def test_a_call_to_a_frozen_server_ends(own_server: SqlServer) -> None:
    url = own_server.new_schema()
    apply(driver_of(url, str))
    backend = Sql(url, heartbeat_interval=1, stale_threshold=3)
    store = backend.as_store(SystemClock())
    store.heartbeat("worker")
    if own_server.engine == "postgres":
        pids = [it.rows("SELECT pg_backend_pid()")[0][0] for it in idle_connections(backend)]
    else:
        with open(idle_connections(backend)[0].rows("SELECT @@pid_file")[0][0]) as file:
            pids = [int(file.read())]
    try:
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        with pytest.raises(SqlError, match="has not answered|timed out") as failed:
            store.heartbeat("worker")
        assert not failed.value.definite
        backend.close()
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


def test_an_idle_poll_needs_no_write_lock(sqlite_url: str) -> None:
    with Sql(sqlite_url) as backend, closing(driver_of(sqlite_url, str).connect()) as writer:
        backend.add_task("later", 4e9)
        writer.begin(True)
        assert backend.as_store(SystemClock()).claim(SLOT) is None


@pytest.mark.timed
def test_no_session_keeps_waiting_for_the_lock_of_a_backup(mariadb: SqlServer) -> None:
    """If only the client gave up, each repeated call could leave one more session on the server."""
    url = mariadb.new_schema()
    apply(driver_of(url, str))

    with Sql(url, heartbeat_interval=1, stale_threshold=6) as backend:
        with closing(connect_as_application(url)) as backup:
            backup.cursor().execute("FLUSH TABLES WITH READ LOCK")
            with pytest.raises(SqlError, match="another session has locked") as failed:
                backend.add_task("during")
            assert failed.value.definite

        backend.add_task("after")
        assert backend.depth().due == 1


def test_a_migration_waits_for_that_of_another_release(
    mariadb: SqlServer, background: ThreadPoolExecutor
) -> None:
    """All releases share the lock's name. We compute it ourselves, because MySQL lacks SHA1."""
    url = mariadb.new_schema()
    waiting = "SELECT info FROM information_schema.processlist WHERE state = 'User lock'"

    with closing(driver_of(url, str).connect()) as other:
        other.rows("SELECT GET_LOCK(CONCAT('lychgate-', LEFT(SHA1(DATABASE()), 16)), 60)")
        migration = background.submit(apply, driver_of(url, str))
        until(lambda: migration.done() or ask(url, waiting))

        assert not migration.done()
        [(statement,)] = ask(url, waiting)
        assert "SHA1" not in statement
    assert migration.result() == (0, VERSION)
