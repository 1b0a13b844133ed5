"""The lines of a WAL or a dead-letter file with their offsets, which show where damage is."""

from __future__ import annotations

from collections.abc import Iterator
from typing import BinaryIO, NamedTuple

from lychgate_core.lines import CHUNK_BYTES, HEADER_BYTES, LINE_BYTES_MAX, body_of, is_valid

TORN_DEAD_TASK = "it has no newline, because its write has not finished; the next add removes it"


class Line(NamedTuple):
    """The offset and length of a line in bytes, and its body if its checksum is right."""

    offset: int
    length: int
    body: bytes | None
    is_torn: bool


def lines_of(file: BinaryIO) -> Iterator[Line]:
    """Yield the lines of a file from its start. A line that cannot be valid is not buffered."""
    offset = file.seek(0)
    while piece := file.readline(CHUNK_BYTES):
        line = bytearray(piece)
        length = len(piece)

        # A long line comes in several pieces. A valid one begins with a checksum and a colon.
        while not piece.endswith(b"\n") and (piece := file.readline(CHUNK_BYTES)):
            length += len(piece)
            has_header = line[HEADER_BYTES - 1 : HEADER_BYTES] == b":"
            if has_header and length <= LINE_BYTES_MAX:
                line += piece

        text = bytes(line)
        body = None
        if text.endswith(b"\n") and is_valid(text):
            body = body_of(text)
        yield Line(offset, length, body, is_torn=not piece.endswith(b"\n"))
        offset += length
