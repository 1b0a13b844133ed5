"""The limit on files that are large but mostly unwritten, such as preallocated logs."""

from __future__ import annotations

import errno
import os
from typing import BinaryIO

from lychgate_conformance.errors import NotTested

UNWRITTEN_MAX = 32 << 20
"""Every crash state holds all bytes of its files, also those that were only reserved, so we refuse
files with more unwritten bytes than this."""


class TooMuchReserved(NotTested):
    """A file is far larger than the data in it, so its crash states would take too long."""

    def __init__(self, name: str, size: int) -> None:
        super().__init__(
            f"{name} is {size >> 20:,} MiB large, but most of that space is only reserved. Crash "
            f"states can be built for at most {UNWRITTEN_MAX >> 20} MiB of unwritten space in all. "
            "Configure the program to use smaller files, or not to preallocate them"
        )


def read_whole(file: BinaryIO, path: str) -> bytes:
    """Return the bytes of a real file. Raise TooMuchReserved if too many of them are unwritten."""
    size = os.fstat(file.fileno()).st_size
    if size > UNWRITTEN_MAX and size - _written_bytes(file.fileno()) > UNWRITTEN_MAX:
        raise TooMuchReserved(os.path.basename(path), size)
    os.lseek(file.fileno(), 0, os.SEEK_SET)
    return file.read()


def _written_bytes(fd: int) -> int:
    """Return the size of a file without its holes and its preallocated space."""
    total = end = 0
    while True:
        try:
            start = os.lseek(fd, end, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:  # No data follows.
                return total
            raise
        end = os.lseek(fd, start, os.SEEK_HOLE)
        total += end - start
