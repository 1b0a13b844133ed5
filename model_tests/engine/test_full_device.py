"""A start that has no room for its copy says how much it needs, and gives back what it took."""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Callable
from pathlib import Path

import pytest

from lychgate import Disk, Limits, Queue, Registry, StorageError, StoreUnavailable, TaskCall
from lychgate.delivery import DeliveryQueue
from lychgate.disk.os_fs import OsFs


class SmallDevice(OsFs):
    """Lets the files of one directory grow to `size` bytes in all."""

    def __init__(self, directory: Path, size: int) -> None:
        super().__init__()
        self._directory, self._size = directory, size

    def append(self, fd: int, data: bytes) -> int:
        free = self._size - used(self._directory)
        if data and free <= 0:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return super().append(fd, data[:free])


def used(directory: Path) -> int:
    return sum(path.stat().st_size for path in directory.iterdir())


def needed(start: Callable[[], object]) -> int:
    with pytest.raises(StorageError) as raised:
        start()
    found = re.search(r"needs ([\d,]+) free bytes", str(raised.value))
    assert found and raised.value.errno == errno.ENOSPC
    return int(found[1].replace(",", ""))


@pytest.mark.parametrize("lacks", [7000, 0], ids=["for the items", "for the manifest"])
def test_a_delivery_queue(tmp_path: Path, lacks: int) -> None:
    def start(room: int) -> DeliveryQueue:
        return DeliveryQueue(tmp_path, fs=SmallDevice(tmp_path, before + room))

    with DeliveryQueue(tmp_path) as queue:
        for _ in range(20):
            queue.enqueue(b"x" * 1000)
    (tmp_path / "queue.lock").write_bytes(b"".ljust(64))  # A kill also leaves a dirty flag.
    before = used(tmp_path)
    size = needed(lambda: start(0))
    assert needed(lambda: start(size - lacks)) == size and used(tmp_path) == before
    with start(size + 100) as queue:
        assert len(queue.items()) == 20


def test_a_log_that_is_adopted(tmp_path: Path) -> None:
    """The process has a task of its own, and can go on with it."""
    with Disk(tmp_path) as ended:
        ended.add_tasks([("x" * 1000, None)] * 20)
    with Disk(tmp_path, fs=SmallDevice(tmp_path, used(tmp_path) + 10_000)) as disk:
        disk.add_task("own")
        before = used(tmp_path)
        size = needed(disk.pending_tasks)
        assert used(tmp_path) == before
        disk.add_task("another")
    with Disk(tmp_path, fs=SmallDevice(tmp_path, used(tmp_path) + size + 1000)) as disk:
        assert len(disk.pending_tasks()) == 22


@pytest.mark.parametrize("large_is_first", [False, True])
def test_a_log_that_is_too_large_stops_no_other_task(tmp_path: Path, large_is_first: bool) -> None:
    """The worker reports the error when it has nothing else to do, and no task runs twice."""
    tasks, ran = Registry(), list[str]()
    note = tasks.task(name="note")(lambda word: ran.append(word))
    with Queue(Disk(tmp_path), registry=tasks) as large:
        large.enqueue_many([TaskCall(note, "x" * 1000)] * 20)
    [log] = tmp_path.glob("deferred-0-*-*-*")
    log.rename(tmp_path / f"deferred-0-{1970 if large_is_first else 9999}0101-1-{'0' * 16}")
    with Queue(Disk(tmp_path), registry=tasks) as small:
        small.enqueue(note, "small")
    disk = Disk(tmp_path, fs=SmallDevice(tmp_path, used(tmp_path) + 10_000))
    with Queue(disk, Limits(1, store_timeout=0), registry=tasks) as queue:
        queue.enqueue(note, "own")
        with pytest.raises(StoreUnavailable, match="free bytes"):
            queue.run(until_idle=True)
    assert sorted(ran) == ["own", "small"]
    with Queue(Disk(tmp_path), registry=tasks) as queue:
        queue.run(until_idle=True)
    assert len(ran) == 22


def test_a_log_that_is_rewritten(tmp_path: Path) -> None:
    """After a write has failed, each call first copies the waiting tasks to a new file."""
    disk = Disk(tmp_path, fs=(device := SmallDevice(tmp_path, 30_000)))
    disk.add_tasks([("x" * 1000, None)] * 20)
    assert needed(lambda: disk.add_task("x" * 15_000)) > 35_000
    assert needed(disk.sync) < (size := needed(lambda: disk.add_task("small")))
    device._size = used(tmp_path) + size
    with disk:
        disk.add_task("small")
        assert len(disk.pending_tasks()) == 21


def test_dead_tasks_are_listed_and_removed_on_a_full_device(tmp_path: Path) -> None:
    with Disk(tmp_path) as disk:
        disk.add_dead_task("order", "x" * 50_000, ValueError(), "shop.send", 21)
    (tmp_path / "deferred-dead_tasks.lock").write_bytes(b"clean an-earlier-boot".ljust(64))
    with Disk(tmp_path, fs=SmallDevice(tmp_path, used(tmp_path))) as disk:
        assert disk.remove_dead_tasks(dead.task_id for dead in disk.list_dead_tasks()) == 1
    assert used(tmp_path) == 64
