"""A start that has no room for its copy says how much it needs, and gives back what it took."""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Callable
from pathlib import Path

import pytest

from lychgate import DeliveryQueue, Disk, StorageError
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
