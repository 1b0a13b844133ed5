"""Test how a worker adopts WAL files, and skips foreign ones (W2, W4, W5, W11, W12, W14, F3)."""

from __future__ import annotations

import errno
import os
from pathlib import Path
from unittest import mock

import pytest

from lychgate import Disk, StorageError
from lychgate_core import wal
from lychgate_core.lines import seal
from model_tests.engine.faults import Fault, Store


def write(path: Path, number: int, *lines: bytes) -> Path:
    """Write a WAL file as a dead process would have left it."""
    file = path / f"deferred-0-20260101-1-{number:016x}"
    file.write_bytes(b"".join(lines))
    return file


def add(task_id: str, task: object = None) -> bytes:
    return seal(f"add:{task_id}:0:{'null' if task is None else task}".encode())


def rem(task_id: str) -> bytes:
    return seal(f"rem:{task_id}".encode())


def start(path: Path) -> Store:
    return Store(path).open()


# --- Merging -------------------------------------------------------------------------------------


def test_a_worker_that_starts_adopts_all_orphans(tmp_path: Path) -> None:
    """The worker merges the logs that nobody owns into one log of its own (W2, W5)."""
    write(tmp_path, 1, add("a"), add("b"), rem("a"))
    write(tmp_path, 2, add("c"))
    write(tmp_path, 3, add("d"), rem("d"))
    store = start(tmp_path)
    assert store.pending() == ["b", "c"]
    assert len(store.wal_files()) == 1 and store.stats()["wal_files_merged"] == 3
    store.kill()


def test_the_waiting_tasks_of_all_files_are_merged(tmp_path: Path) -> None:
    """A removal in one file never removes a task that waits in another, in either order (W12)."""
    write(tmp_path, 1, add("a"), rem("b"))
    write(tmp_path, 2, add("b"), rem("a"))
    store = start(tmp_path)
    assert sorted(store.pending()) == ["a", "b"]
    store.close()
    assert sorted(start(tmp_path).pending()) == ["a", "b"]


def test_the_same_id_in_two_files_is_one_task(tmp_path: Path) -> None:
    """The task is listed once, and one removal deletes it (W12)."""
    write(tmp_path, 1, add("a", 1))
    write(tmp_path, 2, add("a", 2))
    store = start(tmp_path)
    assert store.pending() == ["a"]
    store.remove("a")
    store.close()
    assert start(tmp_path).pending() == []


# --- Damage --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "junk",
    [
        b"junk\n",
        b"\0" * 5000 + b"\n",
        add("x")[:-1] + b"x\n",
        b"\n",
        seal(b"new:kind"),
        seal(b"add:a"),
        seal(b"add:c:soon:1"),
        seal(b"add:\xff:0:1"),
        seal(b""),
    ],
    ids=lambda junk: repr(junk[:16]),
)
@pytest.mark.parametrize("place", [0, 1, 2])
def test_damaged_lines_are_skipped_and_counted(tmp_path: Path, junk: bytes, place: int) -> None:
    """The lines before and after a damaged line are kept (W7, W14)."""
    lines = [add("a"), add("b")]
    lines.insert(place, junk)
    write(tmp_path, 1, *lines)
    store = start(tmp_path)
    assert store.stats()["wal_lines_skipped"] == 1 and store.pending() == ["a", "b"]
    store.kill()


def test_a_task_that_cannot_be_read_is_kept(tmp_path: Path) -> None:
    """The task is listed and copied like the others, and can be removed by its id (W7)."""
    write(tmp_path, 1, seal(b"add:a:0:{broken"), add("b"))
    store = start(tmp_path)
    assert store.pending() == ["a", "b"]
    store.close()
    again = start(tmp_path)
    assert again.pending() == ["a", "b"]
    again.remove("a")
    assert again.pending() == ["b"]
    again.kill()


def test_foreign_files_are_left_alone(tmp_path: Path) -> None:
    """The store skips directories, links and FIFOs with a log's name, and files with other names.

    See requirements W14 and F3.
    """
    (tmp_path / f"deferred-0-20260101-1-{1:016x}").mkdir()
    (tmp_path / f"deferred-0-20260101-1-{2:016x}").symlink_to("target")
    (tmp_path / "target").write_bytes(add("x"))
    os.mkfifo(tmp_path / f"deferred-0-20260101-1-{3:016x}")
    (tmp_path / f"deferred-1-20260101-1-{4:016x}").write_bytes(add("y"))
    (tmp_path / f"deferred-0-20260101-1-{5:016x}.tmp").write_bytes(add("z"))
    write(tmp_path, 6, add("a"))
    before = {path.name for path in tmp_path.iterdir()} - {f"deferred-0-20260101-1-{6:016x}"}
    store = start(tmp_path)
    assert store.pending() == ["a"] and store.stats()["wal_files_unreadable"] == 3
    store.remove("a")
    store.close()
    left = {path.name for path in tmp_path.iterdir()} - {"deferred-dead_tasks-0"}
    assert left - {"deferred-dead_tasks.lock"} == before
    assert (tmp_path / "target").read_bytes() == add("x")


def test_a_disk_full_of_files_that_cannot_be_merged(tmp_path: Path) -> None:
    """The worker fails to start but loses nothing, and it starts when there is space again (F2)."""
    write(tmp_path, 1, add("a"))
    write(tmp_path, 2, add("b"))
    store = Store(tmp_path)
    store.fs.arm(Fault(0, OSError(errno.ENOSPC, "full"), count=99, only="append"))
    with pytest.raises(StorageError, match="free space"):
        store.open()
    store.kill()
    again = start(tmp_path)
    assert sorted(again.pending()) == ["a", "b"] and len(again.wal_files()) == 1
    again.kill()


# --- Races for file names ------------------------------------------------------------------------


# --- Names and directories -----------------------------------------------------------------------


def test_a_relative_path_is_resolved_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The store keeps its directory when the process changes its working directory (W14)."""
    (tmp_path / "one").mkdir()
    (tmp_path / "two").mkdir()
    monkeypatch.chdir(tmp_path / "one")
    with Disk("storage") as store:
        store.add_task(1)
        monkeypatch.chdir(tmp_path / "two")
        store.add_task(2)
        store.add_dead_task("a", None, None, "Job", 1)
        assert len(store.pending_tasks()) == 2 and len(store.list_dead_tasks()) == 1
    assert list((tmp_path / "two").iterdir()) == []
    with Disk(tmp_path / "one" / "storage") as store:
        assert len(store.pending_tasks()) == 2


def test_a_file_in_place_of_the_directory(tmp_path: Path) -> None:
    """The error says that a file is in the way (F3)."""
    (tmp_path / "file").touch()
    for path in ("file", "file/below", "file/further/below"):
        with pytest.raises(StorageError, match="a file is in the place of a directory") as raised:
            Disk(tmp_path / path)
        assert f"failed at {str(tmp_path / 'file')!r} " in str(raised.value)


def test_the_new_name_says_day_and_process(store: Store) -> None:
    """A log is named `{prefix}{VERSION}-{date}-{pid}-{random}` (W2)."""
    store.add(1)
    name = store.wal_files()[0].name
    assert name.startswith("deferred-0-2") and name.split("-")[3] == str(os.getpid())


# --- Other programs change the log of a live process ---------------------------------------------


@pytest.mark.parametrize("how", ["deleted", "renamed", "replaced", "directory", "cut", "cut short"])
@pytest.mark.parametrize("frequency", [0.0, 0.5])
def test_somebody_else_touches_the_file_in_use(tmp_path: Path, how: str, frequency: float) -> None:
    """The next fsync notices the change, and writes the waiting tasks to a new file (D37)."""
    store = Store(tmp_path / "store", frequency=frequency).open()
    store.add(1, "a")
    store.add(2, "b")
    store.add(3, "done")
    store.disk.sync()
    (path,) = store.wal_files()
    match how:
        case "deleted":
            path.unlink()
        case "renamed":
            path.rename(tmp_path / "elsewhere")
        case "replaced":
            (tmp_path / "copy").write_bytes(path.read_bytes())
            (tmp_path / "copy").replace(path)
        case "directory":
            store.path.rename(tmp_path / "moved")
            store.path.mkdir()
        case "cut":
            os.truncate(path, 0)
        case "cut short":
            os.truncate(path, path.read_bytes().index(b"\n") + 1)
    store.remove("done")
    store.add(4, "c")
    store.disk.sync()
    assert store.stats()["wal_files_displaced"] == 1
    assert set(store.pending()) == {"a", "b", "c"}
    store.check_clean()
    store.kill()
    again = Store(tmp_path / "store").open()
    assert set(again.pending()) == {"a", "b", "c"}
    again.close()


@pytest.mark.parametrize("then", ["nothing", "rotation", "append", "fsync"])
@pytest.mark.parametrize("content", [b"", add("old") * 9, b"x" * 500], ids=["cut", "old", "torn"])
def test_somebody_overwrites_the_file_in_use(
    tmp_path: Path, content: bytes, then: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Neither a rotation nor a failed call hides the change, and later tasks survive (D37)."""
    monkeypatch.setattr(wal, "ROTATE_BYTES", 1000)
    store = Store(tmp_path, frequency=3600).open()
    store.add(1, "a")
    store.disk.sync()
    store.wal_files()[0].write_bytes(content)
    store.fs.arm(Fault(0, OSError(errno.ENOSPC, "full"), only=then))
    errors = []
    for task_id in "bcd":
        try:
            store.add("x" * (1000 if then == "rotation" else 50), task_id)
            store.disk.sync()
        except StorageError as error:
            errors.append(error.errno)
    assert errno.ESTALE not in errors
    pending = store.pending()
    store.check_clean()
    store.kill()
    with Disk(tmp_path) as again:
        assert [it[0] for it in again.pending_tasks()] == pending
    assert {"a", "d"} <= {*pending} <= {*"abcd"}


@pytest.mark.parametrize("error", [KeyboardInterrupt, TimeoutError])
def test_an_interrupted_write_is_not_mistaken_for_a_foreign_change(
    store: Store, error: type[Exception]
) -> None:
    """A signal handler raises after the write, which must not look like a foreign change (D37)."""
    store.add(1, "a")

    def interrupted(fd: int, data: bytes) -> int:
        os.writev(fd, [data])
        raise error

    with mock.patch("os.write", interrupted), pytest.raises((error, StorageError)):
        store.remove("a")
    store.add(2, "b")
    assert store.pending() == ["a", "b"] and "wal_files_displaced" not in store.stats()


def test_a_missing_directory_is_reported_until_it_is_back(tmp_path: Path) -> None:
    """While the directory is missing, the store acknowledges nothing and loses nothing (D37)."""
    store = Store(tmp_path / "store").open()
    store.add(1, "a")
    store.path.rename(tmp_path / "moved")
    for _ in range(2):
        with pytest.raises(StorageError, match="create the directory again"):
            store.add(2, "b")
    store.path.mkdir()
    store.add(3, "c")
    store.kill()
    again = Store(tmp_path / "store").open()
    assert {"a", "c"} <= set(again.pending())
    again.close()
