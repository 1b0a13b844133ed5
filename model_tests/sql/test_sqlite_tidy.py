"""Our locks leave no log of SQLite behind, so a copy of the database alone has all commits."""

from __future__ import annotations

import json
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from lychgate import Sql
from lychgate.sql.sqlite import SqliteConnection
from model_tests.sql import sqlite_orders
from model_tests.sql.sqlite_programs import count_tasks, files_beside, in_another_process

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has these locks")

_IDLE_CHILD = """
import multiprocessing, lychgate.sql.sqlite
lychgate.sql.sqlite.BUSY_MS = 10**9  # A close that waits for anybody would hang.
own, backend = connect(), lychgate.Sql(url)
pool = multiprocessing.get_context("fork").Pool(1)
backend.add_task(0)
"""

# A recent SQLite does not delete the log if it finds a lock there.
_PRINT_LOCK_ON_INDEX = """
import fcntl
open(path + "-shm").close()  # This ends SQLite's kind of lock, so that only ours can remain.
try:
    fcntl.lockf(os.open(path + "-shm", os.O_RDWR), fcntl.LOCK_EX | fcntl.LOCK_NB, 1, 128)
except BlockingIOError:
    print("locked")
"""


@pytest.fixture
def path(sqlite_url: str) -> Path:
    return Path(sqlite_url.removeprefix("sqlite:///"))


@pytest.mark.parametrize(
    "seeds",
    [range(30), pytest.param(range(30, 300), marks=[pytest.mark.slow, pytest.mark.weekly])],
    ids=["few", "many"],
)
def test_drawn_orders_of_connections_forks_and_exits(path: Path, seeds: range) -> None:
    command = [sys.executable, sqlite_orders.__file__, str(path), str(seeds.start), str(seeds.stop)]
    lines = subprocess.check_output(command, text=True).splitlines()
    assert len(lines) == len(seeds)

    for report in map(json.loads, lines):
        order, may_leave_log = sqlite_orders.draw(report["seed"])
        assert report["lost"] == 0, order
        assert may_leave_log or report["log_bytes"] == 0, order


@pytest.mark.parametrize(
    "transaction", ["", "BEGIN IMMEDIATE", "BEGIN; SELECT * FROM sqlite_schema"]
)
def test_close_beside_an_idle_child(path: Path, transaction: str) -> None:
    """We copy the log in any case, but cannot empty it during a transaction."""
    program = f"""{_IDLE_CHILD}
own.executescript({transaction!r})
backend.close()
print(os.path.getsize(path + "-wal") > 0)
subprocess.run(["cp", path, path + ".copy"], check=True)
"""
    assert in_another_process(path, program) == str(bool(transaction))
    assert count_tasks(f"{path}.copy") == 1
    assert files_beside(path) == ["tasks.db", "tasks.db.copy"]


def test_the_application_commits_after_our_close_and_closes_before_its_child(path: Path) -> None:
    """Only the exit is then left to tidy up."""
    program = f"""{_IDLE_CHILD}
backend.close()
own.executescript("DELETE FROM lychgate_tasks")
own.close()
pool.close()
pool.join()
"""
    in_another_process(path, program)
    assert files_beside(path) == ["tasks.db"]
    assert count_tasks(path) == 0


@pytest.mark.parametrize(("call", "is_emptied"), [("add_task(1)", True), ("depth()", False)])
def test_an_unrelated_process_closes_beside_an_idle_child(path, call, is_emptied):
    """The write lock of a mere reader could make a transaction of the application fail."""
    program = f"""{_IDLE_CHILD}
other = f"import lychgate\\nwith lychgate.Sql({{url!r}}) as backend: backend.{call}"
subprocess.run([sys.executable, "-c", other], check=True)
print(os.path.getsize(path + "-wal") == 0)
"""
    assert in_another_process(path, program) == str(is_emptied)


def test_a_child_that_has_not_used_the_queue_does_not_connect(path):
    """It would hang if another thread of its parent was inside SQLite at the fork."""
    program = """
own, backend = connect(), lychgate.Sql(url)
backend.add_task(0)
if os.fork() == 0:
    sqlite3.connect = lambda *args, **kwargs: print("connected", flush=True)
    backend.close()
    sys.exit()
os.wait()
"""
    assert in_another_process(path, program) == ""


def test_without_a_child_the_exit_does_not_connect(path):
    """By then, another copy of SQLite may have the file open, and ours cannot see its locks."""
    program = """
with lychgate.Sql(url) as backend:
    backend.add_task(0)
own = connect()
sqlite3.connect = lambda *args, **kwargs: print("connected", flush=True)
"""
    assert in_another_process(path, program) == ""


def test_a_transaction_that_has_read_can_write_after_our_close(path: Path) -> None:
    """SQLite would let us empty the log under this reader, and then refuse its write."""
    program = f"""{_IDLE_CHILD}
own.executescript("PRAGMA wal_checkpoint; BEGIN; SELECT * FROM sqlite_schema")
backend.close()
own.execute("DELETE FROM lychgate_tasks")
own.commit()
"""
    in_another_process(path, program)
    assert count_tasks(path) == 0


def test_after_its_child_has_ended_a_reader_leaves_a_shared_log_alone(path: Path) -> None:
    """Emptying it takes the write lock, which can make another's deferred transaction fail."""
    program = """
own = connect()
if os.fork() == 0:
    os._exit(0)
os.wait()
own.close()
"""
    with closing(sqlite3.connect(path)) as writer:
        writer.execute("CREATE TABLE orders (number)")
        in_another_process(path, program)
        assert Path(f"{path}-wal").stat().st_size > 0


def test_without_a_child_close_leaves_a_shared_log_alone(sqlite_url: str, path: Path) -> None:
    """A program that opens a queue for each request would otherwise pay for a checkpoint."""
    with closing(sqlite3.connect(path)) as application:
        application.execute("SELECT * FROM sqlite_schema").fetchall()
        before = path.stat().st_size
        with Sql(sqlite_url) as backend:
            backend.add_task("x" * 100_000)
        assert path.stat().st_size == before


@pytest.mark.parametrize("before", ["SELECT 1", "PRAGMA wal_checkpoint"])
def test_no_writer_restarts_the_log_under_our_checkpoint(path: Path, before: str) -> None:
    """A checkpoint that went on to copy frames could meet the WAL-reset bug."""
    program = f"""{_IDLE_CHILD}
connection_class = lychgate.sql.sqlite.SqliteConnection
rows = connection_class.rows

def write_first(connection, statement, *values):
    if "wal_checkpoint" in statement:
        own.execute("PRAGMA wal_checkpoint")
        header = open(path + "-wal", "rb").read(32)
        own.execute("PRAGMA user_version = 1")
        has_restarted = open(path + "-wal", "rb").read(32) != header
        result = rows(connection, statement, *values)
        print(has_restarted and result[0][2] > 0)
        return result
    return rows(connection, statement, *values)

connection_class.rows = write_first
own.execute({before!r})
backend.close()
connection_class.rows = rows
"""
    assert in_another_process(path, program) == "False"


def test_two_backends_close_at_the_same_moment(
    sqlite_url: str, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each close then sees the other connection, for which a third one stands in here."""
    close = SqliteConnection.close

    def close_beside_another(connection: SqliteConnection) -> None:
        monkeypatch.undo()
        with subprocess.Popen(other, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            assert process.stdout is not None and process.stdout.readline()
            close(connection)

    program = """
import os, sqlite3, sys
own = sqlite3.connect(sys.argv[1])
print(own.execute("SELECT 1 FROM sqlite_schema").fetchall(), flush=True)
sys.stdin.read()
os._exit(0)
"""
    other = [sys.executable, "-c", program, str(path)]
    with Sql(sqlite_url) as backend:
        backend.add_task(0)
        monkeypatch.setattr(SqliteConnection, "close", close_beside_another)
    assert files_beside(path) == ["tasks.db"]


def test_the_locks_of_a_child_end_with_it(path: Path) -> None:
    """It ends without `close`, like the child of a pool, and has used inherited descriptors."""
    program = f"""
own = connect()
if os.fork() == 0:
    backend = lychgate.Sql(url)
    backend.add_task(0)
    os._exit(0)
os.wait()
{_PRINT_LOCK_ON_INDEX}
own.close()
print(os.path.exists(path + "-wal"))
"""
    assert in_another_process(path, program) == "False"


def test_the_close_of_a_child_leaves_the_lock_of_its_parent(path: Path) -> None:
    program = f"""
own, backend = connect(), lychgate.Sql(url)
wait, wake = os.pipe()
if os.fork() == 0:
    os.read(wait, 1)
    backend.add_task(0)
    backend.close()
    os._exit(0)
backend.add_task(1)
os.write(wake, b".")
os.wait()
{_PRINT_LOCK_ON_INDEX}
"""
    assert in_another_process(path, program) == "locked"


def test_a_connection_before_the_import(path: Path) -> None:
    program = f"""
import os, sqlite3, sys
path = sys.argv[1]
own = sqlite3.connect(path)
own.execute("SELECT * FROM sqlite_schema").fetchall()
import lychgate
lychgate.Sql("sqlite:///" + path).close()
{_PRINT_LOCK_ON_INDEX}
"""
    assert subprocess.check_output([sys.executable, "-c", program, path], text=True) == ""


def test_the_index_is_built_anew_before_the_child_runs(path: Path) -> None:
    """The child has mapped all of the old index, and would get SIGBUS beyond the file's end."""
    program = """
import os, sqlite3, subprocess, sys
path = sys.argv[1]
wait, wake = os.pipe()
os.register_at_fork(after_in_child=lambda: os.read(wait, 1))
import lychgate
own = sqlite3.connect(path)
own.execute("SELECT * FROM sqlite_schema").fetchall()
os.truncate(path + "-shm", 65_536)
if os.fork() == 0:
    os._exit(0)
own.close()
sqlite3.connect(path).execute("SELECT * FROM sqlite_schema").fetchall()
os.write(wake, b".")
os.wait()
assert os.path.getsize(path + "-shm") == 65_536
"""
    subprocess.run([sys.executable, "-c", program, path], check=True)
