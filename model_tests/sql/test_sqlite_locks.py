"""On SQLite, no copy of the files and no fork costs a task, and our locks hinder nobody (Q16)."""

from __future__ import annotations

import gc
import os
import shutil
import sqlite3
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from lychgate import Queue, Sql, SqlError, task
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from lychgate.sql.sqlite_log import Log, Progress
from model_tests.harness.database import ask
from model_tests.sql.sqlite_programs import PRELUDE, count_tasks, files_beside, in_another_process

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has these locks")

_ADD_AND_DIE = "lychgate.Sql(url).add_task(0)\nos._exit(0)"
_TRY_TO_WRITE = """
try:
    sqlite3.connect(path, timeout=0).execute("BEGIN IMMEDIATE")
except sqlite3.OperationalError as error:
    print(error)
"""


@task(name="test_sqlite_locks.send")
def send() -> None: ...


@pytest.fixture
def path(sqlite_url: str) -> Path:
    return Path(sqlite_url.removeprefix("sqlite:///"))


@pytest.fixture
def application(path: Path) -> Iterator[sqlite3.Connection]:
    with closing(sqlite3.connect(path)) as connection:
        connection.execute("SELECT * FROM sqlite_schema").fetchall()
        yield connection


def read_as_plain_files(path: Path) -> None:
    for file in path.parent.glob(f"{path.name}*"):
        file.read_bytes()


def test_a_process_reads_the_files_and_closes_last(sqlite_url: str, path: Path) -> None:
    with Sql(sqlite_url) as backend:
        backend.add_task("before")
        read_as_plain_files(path)
        in_another_process(path, _ADD_AND_DIE)
        backend.add_task("after")
        in_another_process(path, _ADD_AND_DIE)
    assert count_tasks(path) == 4


def test_nobody_builds_the_index_anew_under_a_process_that_has_read_it(
    sqlite_url: str, path: Path
) -> None:
    """That would shorten a file which the process has mapped, and could end it with SIGBUS."""
    index = Path(f"{path}-shm")
    with Sql(sqlite_url) as backend:
        backend.add_task("task")
        size = index.stat().st_size + 32_768
        os.truncate(index, size)  # Only a new index would lose this tail.

        read_as_plain_files(path)
        in_another_process(path, "connect()")
        assert index.stat().st_size == size


def test_the_files_are_read_in_the_middle_of_a_write(sqlite_url: str, path: Path) -> None:
    """SQLite would let a second writer in, and one commit would overwrite the other."""
    other_writer = """
lychgate.sql.sqlite.BUSY_MS = 50
try:
    lychgate.Sql(url).add_task(0)
except lychgate.SqlError as error:
    print(error.code, error.definite)
"""
    with closing(driver_of(sqlite_url, str).connect()) as writer:
        writer.begin(write=True)
        read_as_plain_files(path)
        assert in_another_process(path, other_writer) == "SQLITE_BUSY True"
        assert in_another_process(path, _TRY_TO_WRITE) == "database is locked"

        writer.commit()
        assert in_another_process(path, other_writer) == ""
        assert in_another_process(path, _TRY_TO_WRITE) == ""


def test_the_application_commits_before_we_have_copied_the_write_lock(
    sqlite_url: str, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    secure_write = Log.secure_write

    def lose_the_lock_first(log: Log, before: Progress) -> bool:
        monkeypatch.undo()
        read_as_plain_files(path)
        in_another_process(path, "with connect() as own: own.execute('DELETE FROM lychgate_tasks')")
        return secure_write(log, before)

    with Sql(sqlite_url) as backend:
        backend.add_task("deleted")
        monkeypatch.setattr(Log, "secure_write", lose_the_lock_first)
        backend.add_task("task")
    assert count_tasks(path) == 1


@pytest.mark.parametrize("fork", ["os.fork", "ctypes.PyDLL(None).fork"])
@pytest.mark.parametrize("imports_early", [True, False])
def test_a_writer_dies_and_its_parent_has_its_descriptors(
    path: Path, fork: str, imports_early: bool
) -> None:
    program = f"""
import ctypes, os, sqlite3, sys
if {imports_early}:
    import lychgate
own = sqlite3.connect(sys.argv[1], timeout=0)
own.execute("SELECT * FROM sqlite_schema").fetchall()
if {fork}() == 0:
    from lychgate.sql.options import driver_of
    writer = driver_of("sqlite:///" + sys.argv[1], str).connect()
    writer.begin(write=True)
    os._exit(7)
assert os.waitstatus_to_exitcode(os.wait()[1]) == 7
own.execute("BEGIN IMMEDIATE")
"""
    subprocess.run([sys.executable, "-c", program, path], check=True)


def test_a_writer_dies_and_its_child_has_its_descriptors(path: Path) -> None:
    program = """
from lychgate.sql.options import driver_of
own = connect()
wait, wake = os.pipe()
if os.fork() == 0:
    os.close(wake)
    os.read(wait, 1)  # This ends when the parent has died.
    own.execute("BEGIN IMMEDIATE")
    print("written", flush=True)
    os._exit(0)
writer = driver_of(url, str).connect()
writer.begin(write=True)
os._exit(0)
"""
    assert in_another_process(path, program) == "written"


def test_one_backend_closes_and_another_stays_protected(sqlite_url: str, path: Path) -> None:
    with Sql(sqlite_url) as backend:
        backend.add_task("before")
        Sql(sqlite_url).close()
        read_as_plain_files(path)

        in_another_process(path, "connect().close()")
        assert Path(f"{path}-wal").exists()


def test_a_program_that_enqueues_only_in_its_own_transactions(
    sqlite_url: str, path: Path, application: sqlite3.Connection
) -> None:
    with Queue(Sql(sqlite_url)) as queue:
        for _ in range(3):
            with application:
                queue.options(transaction=application).enqueue(send)
            read_as_plain_files(path)
            in_another_process(path, "connect().close()")
        assert count_tasks(path) == 3


@pytest.mark.parametrize("forks", [1, 3])
def test_a_fork_and_a_copy_within_the_transaction_of_a_task(path: Path, forks: int) -> None:
    program = f"""
send = lychgate.task(name="send")(lambda: None)
own = connect()
with lychgate.Queue(lychgate.Sql(url)) as queue:
    with own:
        queue.options(transaction=own).enqueue(send)
        for _ in range({forks}):
            subprocess.run(["true"], preexec_fn=os.setsid)
        open(path, "rb").close()
        monitor = "import sys, lychgate; lychgate.Sql(sys.argv[1]).close()"
        subprocess.run([sys.executable, "-c", monitor, url], check=True)
    add_and_die(1)
own.close()
"""
    in_another_process(path, program)
    assert count_tasks(path) == 2


@pytest.mark.parametrize("growth", [1, 100_000])
def test_a_connection_whose_log_is_already_gone(
    sqlite_url: str, path: Path, application: sqlite3.Connection, growth: int
) -> None:
    """We came too late, so we store nothing, and keep the connection from deleting the new log."""
    with Queue(Sql(sqlite_url)) as queue:
        with application:
            application.execute("CREATE TABLE orders (number)")
        read_as_plain_files(path)
        in_another_process(path, f"with lychgate.Sql(url) as sql: sql.add_task('x' * {growth})")
        in_another_process(path, _ADD_AND_DIE)

        for transaction in (None, application):
            with pytest.raises(SqlError, match="close all its connections") as refused:
                queue.options(transaction=transaction).enqueue(send)
            assert refused.value.definite

        application.close()
        queue.enqueue(send)
    assert count_tasks(path) == 3


@pytest.mark.parametrize("parent_closes_first", [True, False])
@pytest.mark.parametrize("opens_before_fork", [True, False])
def test_a_child_inherits_a_connection_and_enqueues(
    path: Path, parent_closes_first: bool, opens_before_fork: bool
) -> None:
    program = f"""
own = connect()
backend = lychgate.Sql(url) if {opens_before_fork} else None
(from_child, to_parent), (from_parent, to_child) = os.pipe(), os.pipe()

if os.fork() == 0:
    backend = backend or lychgate.Sql(url)
    if not {parent_closes_first}:
        backend.add_task("first")
    os.write(to_parent, b".")
    os.read(from_parent, 1)
    backend.add_task("second")
    add_and_die(3)
    backend.add_task("fourth")
    os._exit(0)

os.close(to_parent)
os.read(from_child, 1)
own.close()
os.write(to_child, b".")
assert os.wait()[1] == 0
"""
    in_another_process(path, program)
    assert count_tasks(path) == (3 if parent_closes_first else 4)


@pytest.mark.parametrize("creator", ["lychgate", "application"])
def test_a_child_closes_its_inherited_connection_late(tmp_path: Path, creator: str) -> None:
    """It must not delete the log of a dead process. We know the file by its id or from `Sql`."""
    path = tmp_path / "tasks.db"
    if creator == "application":
        path.touch()
    apply(driver_of(f"sqlite:///{path}", str))

    program = f"""
if {creator == "application"}:
    lychgate.Sql(url).close()
own = connect()
wait, wake = os.pipe()
if os.fork() == 0:
    os.read(wait, 1)
    own.close()
    os._exit(0)

own.close()
add_and_die(1)
os.write(wake, b".")
os.wait()
"""
    in_another_process(path, program)
    assert files_beside(path) == ["tasks.db"], "the child was the last user, so it has tidied up"
    assert count_tasks(path) == 1


def test_the_parent_closes_before_the_child_runs(path: Path) -> None:
    """The child's first hook waits, so that lychgate's own hook comes late."""
    program = f"""
import os
wait, wake = os.pipe()
os.register_at_fork(after_in_child=lambda: os.read(wait, 1))
{PRELUDE}
own = connect()
if os.fork() == 0:
    lychgate.Sql(url).add_task(0)
    os._exit(0)
own.close()
has_log = os.path.exists(path + "-wal")
os.write(wake, b".")
os.wait()
assert has_log
"""
    subprocess.run([sys.executable, "-c", program, path], check=True)
    assert count_tasks(path) == 1


def test_a_fork_leaves_other_databases_alone(tmp_path: Path) -> None:
    program = """
own = connect()
own.execute("PRAGMA journal_mode = WAL")
own.execute("CREATE TABLE orders (number)")
wait, wake = os.pipe()
if os.fork() == 0:
    os.read(wait, 1)
    os._exit(0)
print(own.execute("PRAGMA journal_mode = DELETE").fetchone()[0])
os.write(wake, b".")
"""
    assert in_another_process(tmp_path / "other.db", program) == "delete"


@pytest.mark.parametrize("is_ours", [True, False], ids=["ours", "the application's"])
def test_no_writer_begins_during_our_checkpoint(sqlite_url, path, monkeypatch, is_ours):
    """Before SQLite 3.51.3, such a writer can restart the log unnoticed, and lose commits."""
    size = 30_000_000  # The checkpoint of this commit is long enough for the second writer.
    monkeypatch.setattr("lychgate.sql.sqlite.BUSY_MS", 0)
    monkeypatch.setattr(gc, "collect", lambda: 0)
    if is_ours:  # The turns must be enough, as they have to be after some forks.
        monkeypatch.setattr("lychgate.sql.sqlite_log.may_lock_index", lambda database: False)
    driver = driver_of(sqlite_url, str)

    with closing(driver.connect()) as first, closing(driver.connect()) as second:
        first.begin(write=True)
        first.change("CREATE TABLE imported AS SELECT zeroblob(:size)", {"size": size})
        committer = threading.Thread(target=first.commit)
        committer.start()

        while True:
            try:
                if is_ours:
                    second.begin(write=True)
                else:
                    second.inner.execute("BEGIN IMMEDIATE")
                break
            except sqlite3.OperationalError as error:
                assert error.sqlite_errorname == "SQLITE_BUSY"
                time.sleep(0.001)
        copied = path.stat().st_size
        committer.join()
    assert copied > size


def test_no_checkpoint_begins_while_we_restart_the_log(
    sqlite_url: str, application: sqlite3.Connection
) -> None:
    """That is the other half of the same bug. Any other write lets a checkpoint run."""

    def checkpoint_is_refused() -> bool:
        [(is_busy, _, _)] = application.execute("PRAGMA wal_checkpoint").fetchall()
        return bool(is_busy)

    with closing(driver_of(sqlite_url, str).connect()) as writer:
        application.execute("CREATE TABLE orders (number)")
        writer.begin(write=True)
        assert not checkpoint_is_refused()
        writer.commit()

        writer.begin(write=True)  # The whole log has been copied, so this write would restart it.
        assert checkpoint_is_refused()
        writer.commit()
        assert not checkpoint_is_refused()


def test_the_first_enqueue_in_a_transaction_that_others_wait_for(sqlite_url, path, application):
    """We connect during that transaction, while a migration has our writers' turn."""
    migration = threading.Thread(target=apply, args=[driver_of(sqlite_url, str)])
    with Queue(Sql(sqlite_url)) as queue:
        with closing(driver_of(sqlite_url, str).connect()) as observer, application:
            application.execute("BEGIN IMMEDIATE")
            migration.start()
            while observer.log.take_turn(wait_s=0):
                observer.log.end_turn()
                time.sleep(0.01)

            queue.options(transaction=application).enqueue(send)
            assert migration.is_alive()
        migration.join()
    assert count_tasks(path) == 1


def test_a_damaged_database_is_not_blamed_on_the_locks(sqlite_url: str, path: Path) -> None:
    os.truncate(path, 4096)
    with pytest.raises(SqlError, match="restore it from a copy"):
        Sql(sqlite_url)
    assert files_beside(path) == ["tasks.db"]


def test_a_backup_without_wal_mode_takes_tasks(path: Path, tmp_path: Path) -> None:
    backup = tmp_path / "backup.db"
    with closing(sqlite3.connect(path)) as database:
        database.execute("VACUUM INTO ?", [str(backup)])
    assert ask(f"sqlite:///{backup}", "PRAGMA journal_mode") == [("delete",)]

    with Sql(f"sqlite:///{backup}") as backend:
        backend.add_task("task")
    assert count_tasks(backup) == 1


@pytest.mark.parametrize("ending", ["", "del backend", "backend.close()"])
def test_after_an_orderly_exit_the_database_alone_has_all_tasks(path: Path, ending: str) -> None:
    in_another_process(path, f"backend = lychgate.Sql(url)\nbackend.add_task(0)\n{ending}")
    assert files_beside(path) == ["tasks.db"]
    assert count_tasks(shutil.copy(path, path.with_name("copy.db"))) == 1


def test_a_handler_of_the_exit_enqueues_and_closes(path: Path) -> None:
    """It was registered first, so it runs after the finalizers."""
    program = f"""
import atexit
atexit.register(lambda: (backend.add_task(1), backend.depth(), backend.close()))
{PRELUDE}
backend = lychgate.Sql(url)
backend.add_task(0)
"""
    subprocess.run([sys.executable, "-c", program, path], check=True)
    assert files_beside(path) == ["tasks.db"]
    assert count_tasks(path) == 2


def test_no_descriptor_outlives_the_last_connection(
    sqlite_url: str, path: Path, application: sqlite3.Connection
) -> None:
    """One that did would keep the volume busy."""
    with Sql(sqlite_url) as backend:
        backend.add_task("task")
    application.close()

    open_files = [os.path.realpath(link) for link in Path("/proc/self/fd").iterdir()]
    assert not [name for name in open_files if name.startswith(str(path.parent))]
    assert files_beside(path) == ["tasks.db"]


def test_the_last_backend_hands_back_its_lock_on_the_index(
    sqlite_url: str, path: Path, application: sqlite3.Connection
) -> None:
    """A recent SQLite would otherwise never delete the log, or copy it into the database."""
    is_in_use = """
import fcntl
try:
    fcntl.lockf(os.open(path + "-shm", os.O_RDWR), fcntl.LOCK_EX | fcntl.LOCK_NB, 1, 128)
except BlockingIOError:
    print("in use")
"""
    with Sql(sqlite_url) as backend:
        backend.add_task("task")
        Sql(sqlite_url).close()
        read_as_plain_files(path)
        assert in_another_process(path, is_in_use) == "in use"

    assert in_another_process(path, is_in_use) == "in use", "the application has its lock again"
    read_as_plain_files(path)  # This ends only SQLite's kind of lock.
    assert in_another_process(path, is_in_use) == ""


def test_our_close_leaves_the_locks_of_the_application(
    sqlite_url: str, path: Path, application: sqlite3.Connection
) -> None:
    with Sql(sqlite_url) as backend:
        backend.add_task("task")
        read_as_plain_files(path)
        application.execute("BEGIN IMMEDIATE")

    assert in_another_process(path, _TRY_TO_WRITE) == "database is locked"
    assert Path(f"{path}-wal").exists()


def test_a_connection_does_not_look_at_all_descriptors(sqlite_url, monkeypatch):
    looked_at = []
    fstat = os.fstat

    with ExitStack() as files:
        for _ in range(500):
            files.enter_context(open(os.devnull))
        monkeypatch.setattr(os, "fstat", lambda fd: looked_at.append(fd) or fstat(fd))

        with Sql(sqlite_url) as backend:
            backend.add_task("task")
            backend.depth()
    assert len(looked_at) < 100
