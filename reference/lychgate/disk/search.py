"""Finds lines by their first bytes. That is far faster than parsing every line of a large file."""

from __future__ import annotations

from collections.abc import Iterator

from lychgate_core.fs import Fs, read_exactly
from lychgate_core.lines import HEADER_BYTES, LINE_BYTES_MAX

WINDOW_BYTES = 256 * 1024


def lines_starting_with(fs: Fs, fd: int, end: int, start: bytes) -> Iterator[bytes]:
    """Yield the lines before offset `end` whose body begins with `start`, the last one first.

    A line must end at `end`. The checksums of the lines are not checked.
    """
    for body_offset in _offsets_backward(fs, fd, end, start):
        # A body follows its checksum. The match counts only if a line begins with that checksum.
        offset = body_offset - HEADER_BYTES
        follows_newline = offset > 0 and read_exactly(fs, fd, offset - 1, 1) == b"\n"
        if offset == 0 or follows_newline:
            yield _line_at(fs, fd, offset, end)


def _offsets_backward(fs: Fs, fd: int, end: int, wanted: bytes) -> Iterator[int]:
    """Yield each offset at which these bytes occur, the highest first."""
    overlap = len(wanted) - 1  # The bytes may begin in one window, and end in the next.
    for stop in range(end, 0, -WINDOW_BYTES):
        first = max(0, stop - WINDOW_BYTES)
        window = read_exactly(fs, fd, first, min(stop + overlap, end) - first)

        found = window.rfind(wanted)
        while found >= 0:
            yield first + found
            found = window.rfind(wanted, 0, found + overlap)  # The next match must begin earlier.


def _line_at(fs: Fs, fd: int, offset: int, end: int) -> bytes:
    """Return the line that begins at `offset`. One that is too long to be valid is cut."""
    line = bytearray()
    while offset < end and len(line) <= LINE_BYTES_MAX and not line.endswith(b"\n"):
        window = read_exactly(fs, fd, offset, min(WINDOW_BYTES, end - offset))
        text, newline, _ = window.partition(b"\n")
        line += text + newline
        offset += len(window)
    return bytes(line)
