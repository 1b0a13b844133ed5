"""Play the two counterexamples of the original design on real ext4, XFS and Btrfs.

Chapter 6 reports these results. Each file system lies on a loop device, and a power cut is a copy
of that device at the moment when the last append has returned. The device is mounted in a process
of its own, because that needs a new mount namespace.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from lychgate.disk.os_fs import OsFs
from lychgate_core.dead_letters import DeadLetters
from lychgate_core.lines import seal
from lychgate_dev.real_disks import jobs
from lychgate_dev.real_disks.blocklog import BLOCK_BYTES
from lychgate_dev.real_disks.filesystems import FILE_SYSTEMS
from lychgate_dev.real_disks.fuse import BlockServer
from lychgate_dev.real_disks.machine import LoopDisk
from lychgate_dev.real_disks.real import MountedDirectory

Add = Callable[[Path, bytes], None]
X, Y = seal(b"x" * 200), seal(b"y" * 200)


def original_add(path: Path, line: bytes) -> None:
    """Repair the tail, append and fsync, as the original design does."""
    with open(path, "ab", buffering=0) as file:
        content = path.read_bytes()
        if not content.endswith(b"\n"):
            file.truncate(content.rfind(b"\n") + 1)
        file.write(line)
        os.fsync(file)


def our_add(path: Path, line: bytes) -> None:
    DeadLetters(OsFs(), str(path), f"{path}.lock").add(line)


def fsync_fails(disk: LoopDisk, path: Path, add: Add) -> None:
    """The disk rejects the writes of x, so the fsync of its append fails."""
    disk.device.ask(BlockServer.reject, b"x" * 8)
    with pytest.raises(OSError, match="Input/output error"):
        add(path, X)
    disk.device.ask(BlockServer.reject, None)


def killed_after_rename(disk: LoopDisk, path: Path, add: Add) -> None:
    """A compaction renames its durable copy, and never fsyncs the directory."""
    with open(copy := path.with_suffix(".tmp"), "wb", buffering=0) as file:
        file.write(X)
        os.fsync(file)
    copy.rename(path)


def is_y_kept(
    disk: LoopDisk, add: Add, fault: Callable[[LoopDisk, Path, Add], None], end_of_x: int
) -> bool:
    """Let a fault happen, append y, and cut the power. An append of x would end at `end_of_x`."""
    disk.device.ask(BlockServer.use, "made")
    with disk.mounted() as root:
        path = root / "dead"
        path.touch()
        add(path, seal(b"o" * (end_of_x - len(X) - len(seal(b"")))))
        MountedDirectory(root).sync_all()
        fault(disk, path, add)
        add(path, Y)
        disk.device.ask(BlockServer.keep, "cut")
    disk.device.ask(BlockServer.use, "cut")
    with disk.mounted() as root:
        return Y in (root / "dead").read_bytes().splitlines(keepends=True)


def play(name: str, place: str) -> None:
    page_end = 2 * BLOCK_BYTES
    with closing(LoopDisk(FILE_SYSTEMS[name], Path(place))) as disk:
        disk.make()
        assert not is_y_kept(disk, original_add, fsync_fails, page_end)
        assert is_y_kept(disk, our_add, fsync_fails, page_end)
        # If y shares a page with the newline of x, its fsync writes that page again.
        assert is_y_kept(disk, original_add, fsync_fails, page_end - 1)
        assert is_y_kept(disk, original_add, fsync_fails, page_end + 1)
        # These file systems make a rename durable with the next fsync of the file.
        assert is_y_kept(disk, original_add, killed_after_rename, page_end)


@pytest.mark.slow
@pytest.mark.parametrize("name", FILE_SYSTEMS)
def test_a_failed_fsync_loses_a_record_and_a_kill_does_not(name: str, tmp_path: Path) -> None:
    if missing := jobs.missing(FILE_SYSTEMS[name]):
        pytest.skip(missing)
    (tmp_path / "disk").mkdir()
    words = [sys.executable, __file__, name, str(tmp_path / "disk")]
    done = subprocess.run(words, capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, done.stderr


if __name__ == "__main__":
    play(*sys.argv[1:])
