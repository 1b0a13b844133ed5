"""Test the disk backend with large, deep and hostile values, and at the limits of the system.

See requirements D25, D30, D31 and F3.
"""

from __future__ import annotations

import errno
import inspect
import json
import os
import resource
import sys
import threading
import traceback
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from lychgate import ClosedError, ConfigError, Disk, LychgateError, Refused, StorageError
from lychgate_core.nesting import NESTING_MAX
from model_tests.engine.faults import Store, no_leak

pytestmark = pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")


def test_sixteen_megabytes_are_stored(store: Store) -> None:
    """A large task, context or id survives a restart and a compaction (D25)."""
    big = "\n\0é" + "x" * 16 * 1024 * 1024
    store.add(big, "task")
    store.add_dead("first")
    store.add_dead("big", {"payload": big})
    store.add_dead("x" * 100_000)
    assert store.remove_dead("first") == 1
    store.kill()
    again = Store(store.path).open()
    ((_, task, _),) = again.disk.pending_tasks()
    assert task == big
    found = again.disk.find_dead_task("big")
    assert found is not None and found.context == {"payload": big}
    assert again.dead() == ["big", "x" * 100_000]
    again.kill()


def test_what_is_too_large_is_refused_before_anything_happens(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The backend rejects a record that is too large before it makes any system call (D25)."""
    monkeypatch.setattr("lychgate_core.lines.LINE_BYTES_MAX", 1000)
    for call in (lambda: store.add("x" * 1000), lambda: store.add_dead("a", "x" * 1000)):
        with pytest.raises(Refused, match="the limit is 1000"):
            call()
        assert store.trace == []
    store.add("x" * 900)


def test_a_context_too_deep_for_its_reader_is_given_as_bytes(store: Store) -> None:
    """The value is written with a shallow call stack, and read with one that is almost full.

    See requirements D25, D30 and W7.
    """
    deep: object = "core"
    for _ in range(NESTING_MAX):
        deep = [deep]
    store.add_dead("deep", deep)
    store.add_dead("flat")
    store.add(deep, "task")

    def read(depth: int) -> tuple[object, object]:
        if depth:
            return read(depth - 1)
        found = store.disk.find_dead_task("deep")
        assert found is not None and len(store.dead()) == 2
        ((_, task, _),) = store.disk.pending_tasks()
        return found.context, task

    assert read(0) == (deep, deep)
    text = json.dumps(deep).encode()
    free_frames = sys.getrecursionlimit() - len(inspect.stack(0))
    for value in read(free_frames - NESTING_MAX + 10):
        assert value == deep or getattr(value, "data") == text


def test_ids_of_every_kind_in_both_stores(store: Store) -> None:
    """The WAL and the dead-letter file both keep unusual ids distinct (D25)."""
    ids = [
        ":",
        "\n",
        "\0",
        "%3A",
        "a:b",
        "\ud800",
        "\udfff",
        "é",
        "e\u0301",
        "\u2028",
        "😀",
        '"',
        "\\",
        '\\"',
        "a" * 300,
        " ",
        "rem",
        "\x7f",
        "{}",
        "'",
        "\r\n",
        "add:x:0:1",
    ]
    for name in ids:
        store.add(name, name)
        store.add_dead(name, name)
    assert store.pending() == ids and store.dead() == ids
    for name in ids:
        found = store.disk.find_dead_task(name)
        assert found is not None and found.context == name
    for name in ids[::2]:
        store.remove(name)
        assert store.remove_dead(name) == 1
    store.kill()
    again = Store(store.path).open()
    assert again.pending() == ids[1::2] and again.dead() == ids[1::2]
    again.kill()


def test_ids_to_remove_may_come_from_anywhere(store: Store) -> None:
    """Any iterable of ids works. If it raises, it does so before the lock is taken (D12)."""
    for name in "abc":
        store.add_dead(name)

    def broken() -> Iterator[str]:
        yield "a"
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        store.disk.remove_dead_tasks(broken())
    for ids in ("abc", [1], [""], [None], 3):
        kind, said = (TypeError, "not iterable") if ids == 3 else (Refused, "id")
        with pytest.raises(kind, match=said):
            store.disk.remove_dead_tasks(ids)  # type: ignore[arg-type]  # It is wrong on purpose.
        assert store.trace == []
    assert store.disk.remove_dead_tasks(name for name in "ax") == 1
    assert store.disk.remove_dead_tasks({"b", "c"}) == 2
    assert store.disk.remove_dead_tasks(iter(())) == 0 and store.trace == []


def test_invalid_numbers_are_rejected(store: Store) -> None:
    """The backend rejects invalid attempts, limits and offsets (D2, D25)."""
    # The type Any lets these values pass the type checker.
    wrong: list[Any] = [-1, 1.5, True, "3", None, -(10**5000)]
    for number in wrong:
        with pytest.raises(Refused):
            store.disk.add_dead_task("a", None, None, "Job", number)
        with pytest.raises(Refused):
            store.disk.list_dead_tasks(0, number)
        if number is not None:
            with pytest.raises(Refused):
                store.disk.list_dead_tasks(number)
    with pytest.raises(Refused):
        store.disk.add_dead_task("a", None, None, "Job", 10**5000)
    assert store.trace == []


@pytest.mark.parametrize("path", ["", "a\0b", 3, None, b"bytes"])
def test_an_invalid_path_is_rejected(path: object) -> None:
    """An invalid path raises ConfigError (D5)."""
    with pytest.raises(ConfigError):
        Disk(path)  # type: ignore[arg-type]  # It is wrong on purpose.


@pytest.mark.parametrize("frequency", [-1, "1", None, True, float("nan"), float("inf"), 10**400])
def test_an_invalid_frequency_is_rejected(tmp_path: Path, frequency: object) -> None:
    """An invalid `fsync_frequency` is rejected before any file is created (D5, W9)."""
    with pytest.raises(ConfigError):
        Disk(tmp_path / "storage", fsync_frequency=frequency)  # type: ignore[arg-type]  # the test
    assert not (tmp_path / "storage").exists()


def test_threads_that_race_with_a_close(tmp_path: Path) -> None:
    """Each call succeeds or reports that the backend is closed, and no file stays open (F2)."""
    for _ in range(5):
        with no_leak():
            store = Disk(tmp_path, fsync_frequency=1000)
            added: list[str] = []
            failures: list[BaseException] = []

            def work() -> None:
                try:
                    while True:
                        added.append(store.add_task(1))
                        store.list_dead_tasks()
                        store.remove_dead_tasks(["x"])
                except ClosedError:
                    pass
                except BaseException as error:
                    failures.append(error)

            threads = [threading.Thread(target=work) for _ in range(3)]
            for thread in threads:
                thread.start()
            while len(added) < 10 and not failures:
                pass
            store.close()
            for thread in threads:
                thread.join()
            assert not failures
            with Disk(tmp_path) as store:
                found = [task_id for task_id, _, _ in store.pending_tasks()]
                assert sorted(found) == sorted(added)
                for task_id in found:
                    store.remove_task(task_id)


# --- Real limits of the operating system ---------------------------------------------------------


def _in_child(limit: int, soft: int, path: Path) -> bool:
    """Fill a store under a resource limit, and lift the limit. Return True if all checks pass."""
    pid = os.fork()
    if pid == 0:
        try:
            _fill(limit, soft, path)
            os._exit(7)
        except BaseException:
            traceback.print_exc()
        finally:
            os._exit(3)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 7


def _fill(limit: int, soft: int, path: Path) -> None:
    store = Disk(path)
    store.add_dead_task("first", None, None, "Job", 1)
    tasks, dead, failed = [store.add_task("first")], ["first"], 0
    hard = resource.getrlimit(limit)[1]
    # This limits the numbers of descriptors, so count from the first free number.
    if limit == resource.RLIMIT_NOFILE:
        free = os.dup(0)
        os.close(free)
        soft += free
    resource.setrlimit(limit, (soft, hard))
    for n in range(60):
        try:
            tasks.append(store.add_task("x" * 100))
        except StorageError as error:
            assert error.errno in (errno.EFBIG, errno.EMFILE)
            failed += 1
        try:
            store.add_dead_task(f"d{n}", "x" * 100, None, "Job", 1)
            dead.append(f"d{n}")
        except StorageError as error:
            assert error.errno in (errno.EFBIG, errno.EMFILE)
            failed += 1
        try:
            store.remove_dead_tasks(["unknown"])
        except LychgateError:
            failed += 1
    assert failed
    resource.setrlimit(limit, (hard, hard))
    tasks.append(store.add_task("last"))
    store.add_dead_task("last", None, None, "Job", 1)
    assert [found[0] for found in store.pending_tasks()] == tasks
    assert [found.task_id for found in store.list_dead_tasks()] == [*dead, "last"]
    store.close()
    with Disk(path) as again:
        assert [found[0] for found in again.pending_tasks()] == tasks
        assert "wal_lines_skipped" not in again.stats()


def test_files_that_may_not_grow(tmp_path: Path) -> None:
    """The kernel first returns real short writes, and then errors (F2)."""
    assert _in_child(resource.RLIMIT_FSIZE, 3001, tmp_path)


def test_a_process_that_runs_out_of_descriptors(tmp_path: Path) -> None:
    """The store survives EMFILE wherever it opens a file (F2)."""
    for spare in (0, 1):
        assert _in_child(resource.RLIMIT_NOFILE, spare, tmp_path / str(spare))
