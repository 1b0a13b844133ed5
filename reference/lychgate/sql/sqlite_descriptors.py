"""Finds the descriptors through which SQLite has a database open in this process.

Closing any descriptor of a file ends all POSIX locks of the process on that file. So we cannot open
a database or its index ourselves, and borrow SQLite's descriptors instead.
"""

from __future__ import annotations

import errno
import fcntl
import os
import re
from collections.abc import Iterator
from pathlib import Path


def open_databases() -> set[str]:
    """Return the databases in WAL mode that this process has open. SQLite maps each one's index."""
    try:
        maps = Path("/proc/self/maps").read_bytes()
    except OSError:
        return set()
    return set(map(os.fsdecode, re.findall(rb" (/.*)-shm$", maps, re.MULTILINE)))


def find_descriptor(file: os.stat_result, likely: list[int], below_fd: int) -> int:
    """Return a descriptor through which SQLite writes a file, or raise FileNotFoundError."""

    def candidates() -> Iterator[int]:  # A server may have very many, so we list them last.
        yield from likely
        yield from reversed(range(below_fd))
        yield from map(int, os.listdir("/dev/fd"))

    for fd in candidates():
        if is_descriptor_of(file, fd):
            return fd
    raise FileNotFoundError(errno.ENOENT, "the database was replaced while it was opened")


def is_descriptor_of(file: os.stat_result, fd: int) -> bool:
    """Return True if `fd` reads and writes this file. That of a copy only reads, and soon ends."""
    try:
        if not os.path.samestat(file, os.fstat(fd)):
            return False
        return fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDWR
    except OSError:  # The number is unused, or belongs to a file on a broken mount.
        return False
