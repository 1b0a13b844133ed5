"""Cells of the WAL: how the content of a file in module Wal stands for bytes, and back.

A record of module Wal, `+a` or `-a`, is a line of two cells, its front and its back, which carries
the newline. Here the line is the engine's own, cut in its middle.
"""

from __future__ import annotations

import re
from functools import lru_cache

from dev.walk.dead_tasks_cells import cells_of_lines
from lychgate.disk.format import WalAdd, parse_wal, wal_add_line, wal_remove_line
from lychgate.records import JSON

TORN = bytes(5) + b"0123"
"""A tail that a crash has torn: no cell, and no line."""


def line_of(record: str) -> bytes:
    """The line that the engine writes for a record of the model."""
    task = record[1:]
    return wal_add_line(JSON, task, task, None) if record[0] == "+" else wal_remove_line(task)


_FRONT = re.compile(rb"[0-9a-f]{8}:(add|rem):(\w+)")


@lru_cache(maxsize=4096)
def wal_cells(data: bytes) -> tuple[str, ...]:
    """The cells of lines with any payload, and of a line's front."""
    return cells_of_lines(data, _name_of, _name_in_front)


def _name_of(body: bytes) -> str | None:
    record = parse_wal(body)
    if record is None:
        return None
    return f"{'+' if isinstance(record, WalAdd) else '-'}{record.task_id}"


def _name_in_front(line: bytes) -> str | None:
    front = _FRONT.match(line)
    return None if front is None else f"{'+' if front[1] == b'add' else '-'}{front[2].decode()}"
