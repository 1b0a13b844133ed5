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
from struct import pack
from typing import NamedTuple
from zlib import crc32

from lychgate.records import RECORD_BYTES_MAX

LINE_BYTES_MAX = RECORD_BYTES_MAX
"""The longest line, in bytes, that is written or read."""

HEADER_BYTES = 9
"""The CRC and its colon."""

_MAY_BE_VALID = re.compile(rb"[0-9a-f]{8}:|[0-9a-f]{0,8}\Z")  # the start of a line


def seal(body: bytes) -> bytes:
    """The line for a body, newline included."""
    assert b"\n" not in body, "a body is one line"
    line = b"%08x:%b\n" % (crc32(body), body)
    assert is_valid(line[:-1]), "what is written can be read"
    return line


def unseal(text: bytes) -> bytes | None:
    """The body of a line without its newline, None when it does not carry the CRC of that body."""
    body = text[HEADER_BYTES:]
    return body if text[:HEADER_BYTES] == b"%08x:" % crc32(body) else None


def is_valid(text: bytes) -> bool:
    """Whether `text`, a line without its newline, carries the CRC of its body."""
    return unseal(text) is not None


def all_valid(texts: list[bytes]) -> bool:
    """The same of many lines at once, at a quarter of the cost a line."""
    crcs = [crc32(text[HEADER_BYTES:]) for text in texts]
    return all_match([text[:HEADER_BYTES] for text in texts], crcs)


def all_match(headers: list[bytes], crcs: list[int]) -> bool:
    """Whether these headers of lines say these CRCs, written as `seal` writes them."""
    found = pack(f">{len(crcs)}I", *crcs).hex(":", 4) + ":" if crcs else ""
    return found.encode("ascii") == b"".join(headers)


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


class Line(NamedTuple):
    """A complete line: where it is, newline included, and its body, None for a bad one."""

    offset: int
    length: int
    body: bytes | None


class LineScanner:
    """Splits a stream of chunks into lines, holding at most one line that may be valid."""

    def __init__(self, offset: int = 0) -> None:
        self._start = offset  # where the line in hand begins in the file
        self.torn_bytes = 0  # its bytes so far
        self._parts: list[bytes] = []  # the same bytes, unless the line cannot be valid
        self._hopeless = False

    def feed(self, chunk: bytes) -> Iterator[Line]:
        """The lines that `chunk` completes, in order."""
        first = self.torn_bytes + chunk.find(b"\n") + 1  # its length, with the bytes in hand
        for text in self.texts(chunk):
            length, first = first or len(text) + 1, 0
            yield Line(self._start, length, unseal(text))
            self._start += length

    def texts(self, chunk: bytes) -> list[bytes]:
        """The same as bare texts without newlines, unchecked; one that was not held is empty."""
        texts = chunk.split(b"\n")
        last = texts.pop()
        if texts and self.torn_bytes:
            self._hold(texts[0])
            texts[0] = b"".join(self._parts)
            self._parts, self.torn_bytes, self._hopeless = [], 0, False
        self._hold(last)
        return texts

    def texts_with(self, part: bytes, chunk: bytes) -> list[bytes]:
        """Those of `texts` that contain `part`, found without a look at the others. The first text
        is always there, for it may have begun in an earlier chunk."""
        assert part and b"\n" not in part, "a part of a line"
        start, end = chunk.find(b"\n") + 1, chunk.rfind(b"\n") + 1
        found = self.texts(chunk[:start])
        while (at := chunk.find(part, start, end)) >= 0:
            start = chunk.find(b"\n", at) + 1
            found.append(chunk[chunk.rfind(b"\n", 0, at) + 1 : start - 1])
        self._hold(chunk[end:])
        return found

    def _hold(self, piece: bytes) -> None:
        self.torn_bytes += len(piece)
        if self._hopeless or not piece:
            return
        self._parts.append(piece)
        if len(self._parts[0]) < HEADER_BYTES:
            self._parts = [b"".join(self._parts)]
        if self.torn_bytes > LINE_BYTES_MAX or not _MAY_BE_VALID.match(self._parts[0]):
            self._parts, self._hopeless = [], True
