"""Lines: the unit of both stores. Pure functions and one bounded-memory scanner.

    crc32 as 8 hex digits ':' body '\\n'

A line is valid when its terminating newline is there and the CRC (zlib's CRC-32 of the body) is
written exactly as `seal` writes it. Everything else is torn (no newline, D16) or bad (D11, D12).
A body never holds a newline; `seal` asserts it.

Memory: a line that cannot be valid (no CRC in front, or longer than LINE_BYTES_MAX) is skipped as
it streams by, so that 200 MB of NULs cost no more than one chunk (D28, F3).
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from io import BytesIO
from struct import pack
from typing import NamedTuple
from zlib import crc32

from lychgate.records import RECORD_BYTES_MAX

LINE_BYTES_MAX = RECORD_BYTES_MAX
"""The longest line, in bytes, that is written or read."""

HEADER_BYTES = 9
"""The CRC and its colon."""

_HEADER, _BODY = slice(HEADER_BYTES), slice(HEADER_BYTES, -1)
_MAY_BE_VALID = re.compile(rb"[0-9a-f]{8}:|[0-9a-f]{0,8}\Z")  # the start of a line


def seal(body: bytes) -> bytes:
    """The line for a body, newline included."""
    assert b"\n" not in body, "a body is one line"
    return b"%08x:%b\n" % (crc32(body), body)


def unseal(text: bytes) -> bytes | None:
    """The body of a line without its newline, None when it does not carry the CRC of that body."""
    body = text[HEADER_BYTES:]
    return body if text[:HEADER_BYTES] == b"%08x:" % crc32(body) else None


def all_valid(lines: list[bytes]) -> bool:
    """Whether each line, newline included, carries its CRC; four times as fast as `unseal`."""
    crcs = [crc32(line[_BODY]) for line in lines]
    found = pack(f">{len(crcs)}I", *crcs).hex(":", 4) + ":" if crcs else ""
    return found.encode("ascii") == b"".join([line[_HEADER] for line in lines])


def windows_backward(size: int, window: int) -> Iterator[tuple[int, int]]:
    """(offset, length) pairs that cover `size` bytes from the end to the front (D11).

    pre: size >= 0 and window > 0
    """
    end = size
    while end > 0:
        start = max(0, end - window)
        yield start, end - start
        end = start


def end_of_last_line(data: bytes) -> int:
    """The naive definition of the tail scan: where the last complete line of `data` ends."""
    return data.rfind(b"\n") + 1


def starts_backward(data: bytes, start: bytes, is_first: bool) -> Iterator[int]:
    """Offsets of the lines whose body begins with `start`, the last one first, found without a look
    at the others. `is_first` says that a line begins where `data` does."""
    found = len(data)
    while (found := data.rfind(start, HEADER_BYTES, found + len(start) - 1)) >= 0:
        offset = found - HEADER_BYTES
        if data.startswith(b"\n", offset - 1) if offset else is_first:
            yield offset


class Line(NamedTuple):
    """A complete line: where it is, newline included, and its body, None for a bad one."""

    offset: int
    length: int
    body: bytes | None


class LineScanner:
    """Splits a stream of chunks into lines, holding at most one line that may be valid."""

    def __init__(self) -> None:
        self._start = 0  # where the line in hand begins in the file
        self.torn_bytes = 0  # its bytes so far
        self._parts: list[bytes] = []  # the same bytes, unless the line cannot be valid
        self._hopeless = False

    def feed(self, chunk: bytes) -> Iterator[Line]:
        """The lines that `chunk` completes, in order."""
        first = self.torn_bytes + chunk.find(b"\n") + 1  # its length, with the bytes in hand
        for line in self.lines(chunk):
            length, first = first or len(line), 0
            yield Line(self._start, length, unseal(line[:-1]))
            self._start += length

    def lines(self, chunk: bytes) -> list[bytes]:
        """The same as bytes, unchecked. Of a line that was not held, only the newline is left."""
        lines = BytesIO(chunk).readlines()  # five times as fast as `split`
        torn = lines.pop() if lines and not chunk.endswith(b"\n") else b""
        if lines and self.torn_bytes:
            self._hold(lines[0][:-1])
            lines[0] = b"".join([*self._parts, b"\n"])
            self._parts, self.torn_bytes, self._hopeless = [], 0, False
        self._hold(torn)
        return lines

    def _hold(self, piece: bytes) -> None:
        self.torn_bytes += len(piece)
        if self._hopeless or not piece:
            return
        self._parts.append(piece)
        if len(self._parts[0]) < HEADER_BYTES:
            self._parts = [b"".join(self._parts)]
        if self.torn_bytes > LINE_BYTES_MAX or not _MAY_BE_VALID.match(self._parts[0]):
            self._parts, self._hopeless = [], True
