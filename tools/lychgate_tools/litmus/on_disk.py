"""The steps of a litmus program as real system calls."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

from lychgate_tools.litmus.program import LitmusStep


class RealDirectory:
    """Runs a program in a directory. Its descriptors stay open until `close`."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._open: dict[int, int] = {}  # The key is the inode.

    def take(self, step: LitmusStep) -> None:
        """Make the one system call of a step."""
        verb = step.verb
        path = self.root / step.path
        if verb == "create":
            fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
            self._open[os.fstat(fd).st_ino] = fd
        elif verb == "append":
            fd = self._descriptor(path)
            _write(fd, step.data, os.fstat(fd).st_size)
        elif verb == "write":
            _write(self._descriptor(path), step.data, offset=step.number)
        elif verb == "truncate":
            os.ftruncate(self._descriptor(path), step.number)
        elif verb == "fsync":
            os.fsync(self._descriptor(path))
        elif verb == "fdatasync":
            getattr(os, "fdatasync", os.fsync)(self._descriptor(path))  # macOS has only fsync.
        elif verb == "fsyncdir":
            on_directory(path, os.fsync)
        elif verb == "sync":
            self.sync_all()
        elif verb == "link":
            os.link(path, self.root / step.to)
        elif verb == "rename":
            os.rename(path, self.root / step.to)
        else:
            {"mkdir": os.mkdir, "rmdir": os.rmdir, "unlink": os.unlink}[verb](path)

    def _descriptor(self, path: Path) -> int:
        """Return the descriptor of the file at `path`. Each inode is opened only once."""
        inode = os.stat(path).st_ino
        if inode not in self._open:
            self._open[inode] = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        return self._open[inode]

    def sync_all(self) -> None:
        """Make everything durable that was written."""
        os.sync()

    def close(self) -> None:
        for fd in self._open.values():
            os.close(fd)
        self._open.clear()


def on_directory(path: Path, call: Callable[[int], None]) -> None:
    """Open a directory, pass its descriptor to `call`, and close it."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        call(fd)
    finally:
        os.close(fd)


def _write(fd: int, data: bytes, offset: int) -> None:
    written = os.pwrite(fd, data, offset)
    assert written == len(data), "these file systems have room"
