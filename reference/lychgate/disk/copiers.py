"""A compaction of the dead-letter file keeps all valid lines except some (D12)."""

from __future__ import annotations

from collections.abc import Callable

from lychgate.disk.format import id_field, id_starts, record_id
from lychgate.disk.lines import HEADER_BYTES, LineScanner, all_valid

SEARCHED_MAX = 5
"""Ids up to which searching a chunk for each of them is faster than a look at each line."""


class Dropping:
    """Drops and counts the lines whose body is `chosen`, and bad ones. A torn tail is no line."""

    def __init__(self, chosen: Callable[[bytes], bool]) -> None:
        self._chosen = chosen
        self._scanner = LineScanner()
        self.count = self.bad = 0

    def feed(self, chunk: bytes) -> bytes:
        """The bytes to write for the bytes read."""
        lines = self._scanner.lines(chunk)
        valid = lines if all_valid(lines) else [line for line in lines if all_valid([line])]
        self.bad += len(lines) - len(valid)
        block = b"".join(valid)
        if not self._may_drop(block, valid):
            return block
        kept = [line for line in valid if not self._chosen(line[HEADER_BYTES:-1])]
        self.count += len(valid) - len(kept)
        return b"".join(kept)

    def _may_drop(self, block: bytes, lines: list[bytes]) -> bool:
        return True


class DroppingIds(Dropping):
    """Drops the lines of these ids. It finds most blocks free of them without parsing a line."""

    def __init__(self, ids: frozenset[bytes]) -> None:
        super().__init__(self._has_id)
        self.found: set[bytes] = set()  # the ids whose lines were dropped
        self._ids = ids
        self._starts = {task_id.partition(b'"')[0] for task_id in ids}

    def _may_drop(self, block: bytes, lines: list[bytes]) -> bool:
        if len(self._ids) > SEARCHED_MAX:
            return not self._starts.isdisjoint(id_starts(lines))
        return any(id_field(task_id) in block for task_id in self._ids)

    def _has_id(self, body: bytes) -> bool:
        task_id = record_id(body)
        if task_id not in self._ids:
            return False
        self.found.add(task_id)
        return True
