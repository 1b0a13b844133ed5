"""Test failovers, read-only servers, terminated sessions and connection poolers (Q13)."""

from __future__ import annotations

import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from lychgate import ConfigError, Limits, LychgateError, Queue, Registry, Sql
from lychgate.sql.driver import Connection
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from lychgate_tools.sql_server import SqlServer
from model_tests.harness.database import do, idle_connections
from model_tests.sql.replicas import Primary, Standby, pgbouncer


def _until(condition: Callable[[], bool], seconds: float = 60.0) -> None:
    end = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < end, "it never came true"
        time.sleep(0.02)


@pytest.mark.slow
@pytest.mark.timed
def test_a_failover() -> None:
    """When the primary dies, the queue continues on the standby, and runs every acknowledged task.

    See requirements Q13 and Q10.
    """
    if (why := Primary.missing()) is not None:
        pytest.skip(why)
    tasks, ran = Registry(), Counter[int]()
    note = tasks.task(name="note")(lambda number: ran.update([number]))
    with Primary() as primary, Standby(primary) as standby:
        apply(driver_of(primary.plain_url, str))
        primary.wait_for(standby)
        url = f"postgresql://lychgate@/postgres?host={primary.directory},{standby.directory}"
        with Queue(Sql(url, claim_interval=0.1), Limits(concurrency=2), registry=tasks) as queue:
            running = threading.Thread(target=queue.run, kwargs={"signals": False})
            running.start()
            accepted: list[int] = []
            for number in range(60):
                if number == 20:
                    primary.stop(primary.CRASH)
                if number == 30:
                    standby.promote()
                try:
                    queue.enqueue(note, number)
                    accepted.append(number)
                except LychgateError:
                    assert number >= 20, "the primary was there"
                time.sleep(0.01)
            assert accepted[-1] == 59, "the new primary takes tasks"
            _until(lambda: set(accepted) <= set(ran))
            queue.stop()
            running.join()


def test_a_server_that_becomes_read_only(server: SqlServer) -> None:
    """If a session has become read-only, the same call continues on a new connection (Q13)."""
    url = server.new_schema()
    apply(driver_of(url, str))
    with Sql(url) as worker:
        worker.add_task("before", 1.0)
        connection = idle_connections(worker)[-1]
        name = "default_transaction_read_only" if server.engine == "postgres" else "tx_read_only"
        connection.change(f"SET SESSION {name} = 1")
        worker.add_task("after", 1.0)
        assert connection not in idle_connections(worker)
        assert sorted(str(task) for _, task, _ in worker.pending_tasks()) == ["after", "before"]


def test_sessions_that_an_administrator_ends(server: SqlServer) -> None:
    """The call continues on another connection, even in the middle of a transaction (Q13)."""
    url = server.new_schema()
    apply(driver_of(url, str))
    with Sql(url) as worker:
        is_postgres = server.engine == "postgres"
        who = "SELECT pg_backend_pid()" if is_postgres else "SELECT CONNECTION_ID()"
        end = "SELECT pg_terminate_backend({})" if is_postgres else "KILL {}"
        ended: list[object] = []

        def work(db: Connection) -> int:
            ((session,),) = db.rows(who)
            if not ended:
                ended.append(session)
                do(server.url(), end.format(session))
            return db.change("UPDATE lychgate_workers SET heartbeat_at = 1")

        worker.pending_tasks()
        assert worker._pool.transact("test", work) == 1 and ended


_WATCHED = ("enable_seqscan", "statement_timeout", "lock_timeout", "default_transaction_isolation")


def _settings(url: str) -> Counter[str]:
    """Return the settings that other clients of the same pooler find in their sessions."""
    found = Counter[str]()
    clients = [psycopg.connect(url, prepare_threshold=None, autocommit=True) for _ in range(3)]
    for client in clients:
        with client:
            for name in _WATCHED:
                found.update([f"{name} {client.execute(f'SHOW {name}').fetchone()}"])
    return found


@pytest.mark.parametrize("size", [1, 3])
def test_a_pooler_that_shares_sessions(postgres: SqlServer, size: int) -> None:
    """The backend rejects the pooler with advice, and leaves the shared sessions unchanged.

    See requirement Q13.
    """
    with pgbouncer(postgres, "transaction", size) as url:
        before = _settings(url)
        for _ in range(5):
            with pytest.raises(ConfigError, match="pool_mode = session"):
                Sql(url)
        assert _settings(url) == before
    with pgbouncer(postgres, "statement", size) as url:
        with pytest.raises(ConfigError, match="pool_mode = session"):
            Sql(url)


def test_a_pooler_that_alternates_between_two_sessions(postgres: SqlServer) -> None:
    """Two clients that take turns would each seem to have a session of their own."""
    with pgbouncer(postgres, "transaction", 2, "server_round_robin = 1") as url:
        with psycopg.connect(url) as first, psycopg.connect(url) as second:
            first.execute("SELECT 1")
            second.execute("SELECT 1")

        with pytest.raises(ConfigError, match="pool_mode = session"):
            Sql(url)


def test_a_busy_pooler_that_shares_sessions(postgres: SqlServer) -> None:
    """An application takes the only session right after our first query, and keeps it for long.

    The pool is then idle again, so a quick response does not prove that a session is our own.
    """
    with (
        ThreadPoolExecutor() as background,
        pgbouncer(postgres, "transaction", 1, "stats_users = lychgate") as url,
        psycopg.connect(url, dbname="pgbouncer", autocommit=True) as console,
        psycopg.connect(url, autocommit=True) as application,
    ):

        def waiting_clients() -> int:
            clients = console.execute("SHOW CLIENTS", prepare=False)
            return sum("waiting" in client for client in clients)

        before = _settings(url)
        with psycopg.connect(url) as blocker:
            blocker.execute("SELECT 1")
            opening = background.submit(Sql, url)
            _until(lambda: waiting_clients() == 1)
            background.submit(application.execute, "SELECT pg_sleep(5.5)")
            _until(lambda: waiting_clients() == 2)

        with pytest.raises(ConfigError, match="pool_mode = session"):
            opening.result()
        assert _settings(url) == before


def test_a_pooler_in_session_mode(postgres: SqlServer) -> None:
    """A pooler in session mode works like a direct connection.

    A producer needs one session (Q13).
    """
    apply(driver_of(postgres.url(), str))
    for size in (3, 1):
        with pgbouncer(postgres, "session", size) as url, Sql(url, pool_size=1) as worker:
            task_id = worker.add_task(size, 1.0)
            assert worker.depth().due == 1
            worker.remove_task(task_id)
