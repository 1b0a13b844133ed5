"""Before `Disk` drops a damaged line, it saves that line beside the store (D42)."""

from __future__ import annotations

import errno
import logging
import shutil
import stat
from contextlib import suppress
from itertools import count

import pytest

from lychgate import Disk, StorageError
from lychgate_conformance import crash_states
from lychgate_core.lines import CHUNK_BYTES, seal
from lychgate_core.lock import FLAG_BYTES
from model_tests.engine.faults import Fault, FaultyFs, no_leak
from model_tests.harness.needs import needs_strace

LOGS, DEAD = "deferred-0-*", "deferred-dead_tasks-0"


def adopt(disk, path):
    disk.pending_tasks()


def remove(disk, path):
    disk.remove_dead_tasks(["a"])


def expire(disk, path):
    disk.tick(4e9)


def remove_nothing_after_a_reboot(disk, path):
    (path / "deferred-dead_tasks.lock").write_bytes(b"dirty".ljust(FLAG_BYTES))
    disk.remove_dead_tasks(["unknown"])


DROPS = [(LOGS, adopt), (DEAD, remove), (DEAD, expire), (DEAD, remove_nothing_after_a_reboot)]


def open_disk(path, fs=None):
    return Disk(path, fs=fs or FaultyFs(), dead_tasks_retention_period=1e-9)


def damaged_store(path, pattern, offset=20, value="text"):
    """Store a, b and c as waiting and as dead tasks. Damage one line of b, and return it."""
    with Disk(path, fs=FaultyFs()) as disk:
        for task_id in "abc":
            disk.add_task(value, None, task_id)
            disk.add_dead_task(task_id, value, ValueError(), "Job", 1)

    [file] = path.glob(pattern)
    first, second, third = file.read_bytes().splitlines(keepends=True)
    damaged = second[:offset] + b"\xff" + second[offset + 1 :]
    file.write_bytes(first + damaged + third + b"a torn tail")
    return damaged


def saved(path):
    return [file.read_bytes() for file in path.glob("deferred-damaged-*")]


def files_with(line, path):
    return [file.name for file in path.iterdir() if line in file.read_bytes()]


@pytest.mark.parametrize(("pattern", "drop"), DROPS)
def test_a_dropped_line_is_saved_counted_and_reported(tmp_path, caplog, pattern, drop):
    line = damaged_store(tmp_path, pattern)
    next(tmp_path.glob(pattern)).chmod(0o640)
    with caplog.at_level(logging.WARNING), open_disk(tmp_path) as disk:
        drop(disk, tmp_path)
        assert disk.stats()["damaged_lines_saved"] == 1

    [name] = files_with(line, tmp_path)
    assert saved(tmp_path) == [line] and name in caplog.text
    assert stat.S_IMODE((tmp_path / name).stat().st_mode) == 0o640
    with open_disk(tmp_path) as disk:  # The saved file is no part of the store.
        disk.pending_tasks()
        assert disk.stats().keys() == {"wal_files_merged"}


@pytest.mark.parametrize(("pattern", "drop"), DROPS[:2])
def test_a_long_line_without_a_header_is_saved_whole(tmp_path, pattern, drop):
    """Readers leave out the middle of such a line."""
    line = damaged_store(tmp_path, pattern, offset=8, value="x" * 3 * CHUNK_BYTES)
    with open_disk(tmp_path) as disk:
        drop(disk, tmp_path)
    assert saved(tmp_path) == [line]


def test_a_valid_line_that_adoption_does_not_understand_is_saved_too(tmp_path):
    with open_disk(tmp_path) as disk:
        disk.add_task(1)
    [log] = tmp_path.glob(LOGS)
    lines = seal(b"other:verb") + b"no checksum\n"
    log.write_bytes(log.read_bytes() + lines)

    with open_disk(tmp_path) as disk:
        assert len(disk.pending_tasks()) == 1 and disk.stats()["damaged_lines_saved"] == 2
    assert saved(tmp_path) == [lines]


def test_a_torn_tail_is_not_saved(tmp_path):
    """An ordinary kill leaves one, and it was never acknowledged."""
    with open_disk(tmp_path) as disk:
        disk.add_task(1)
        disk.add_dead_task("a", 1, ValueError(), "Job", 1)
    for file in (*tmp_path.glob(LOGS), tmp_path / DEAD):
        file.write_bytes(file.read_bytes() + b"0123")

    with open_disk(tmp_path) as disk:
        disk.pending_tasks()
        disk.remove_dead_tasks(["a"])
    assert saved(tmp_path) == []


def append(disk, path):
    disk.add_dead_task("d", 1, ValueError(), "Job", 1)


def append_after_a_reboot(disk, path):
    (path / "deferred-dead_tasks.lock").write_bytes(b"dirty".ljust(FLAG_BYTES))
    append(disk, path)


@pytest.mark.parametrize("ending", [b"\x0b", b"\0", b""])
@pytest.mark.parametrize("value", ["text", "x" * 2 * CHUNK_BYTES], ids=["short", "long"])
@pytest.mark.parametrize(
    ("pattern", "drop"), [*DROPS, (DEAD, append), (DEAD, append_after_a_reboot)]
)
def test_a_last_line_is_saved_if_its_newline_is_wrong_and_not_just_missing(
    tmp_path, caplog, pattern, drop, value, ending
):
    with Disk(tmp_path, fs=FaultyFs()) as disk:
        for task_id in "ab":
            disk.add_task(value, None, task_id)
            disk.add_dead_task(task_id, value, ValueError(), "Job", 1)
    [file] = tmp_path.glob(pattern)
    first, last = file.read_bytes().splitlines()
    file.write_bytes(first + b"\n" + last + ending)

    with open_disk(tmp_path) as disk:
        drop(disk, tmp_path)
        assert disk.stats().get("damaged_lines_saved", 0) == len(ending)
    assert saved(tmp_path) == ([last + ending] if ending else [])
    assert ("are damaged" in caplog.text) == bool(ending)


@pytest.mark.parametrize(("pattern", "drop"), DROPS[:2])
def test_no_error_loses_the_line_or_saves_it_twice(tmp_path, pattern, drop):
    line = damaged_store(tmp_path / "first", pattern)
    for failing_call in count():
        path = shutil.copytree(tmp_path / "first", tmp_path / str(failing_call))
        fs = FaultyFs()
        with no_leak(), open_disk(path, fs) as disk:
            fs.arm(Fault(failing_call, OSError(errno.ENOSPC, "injected")))
            with suppress(StorageError):
                drop(disk, path)
            has_failed = len(fs.calls) > failing_call
            assert files_with(line, path)

            fs.arm(None)
            drop(disk, path)
        assert saved(path) == [line]
        if not has_failed:
            break


@needs_strace
@pytest.mark.parametrize(("pattern", "drop"), DROPS[:2])
def test_no_power_cut_loses_the_line(tmp_path, pattern, drop):
    path = tmp_path / "store"
    line = damaged_store(path, pattern)
    with Disk(path) as disk:
        states = crash_states(lambda: drop(disk, path), tmp_path)

    endings = set()
    for state in states:
        assert files_with(line, state / "store")
        with open_disk(state / "store") as disk:
            drop(disk, state / "store")
        endings.add(tuple(saved(state / "store")))
    assert endings == {(line,)}
