"""Correct stores, each of which differs from ours in a way that a suite may take for a bug.

All of them are `Durable` with one habit changed, and must pass every scenario.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from lychgate_conformance.mutants.stores.durable import Durable, Row, opened


class OwnIds(Durable):
    """A store that chooses the id of every task, as most queues do."""

    capabilities = {**Durable.capabilities, "caller_ids": False}

    def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        return super().add_task(task, publish_at, f"job-{secrets.token_hex(8)}")


class Header(Durable):
    """A store whose files begin with a header of 16 bytes, which says where the last record ends.

    An append makes its record durable, and then commits it by overwriting the header in place.
    The header has no checksum, because neither a kill nor a disk tears a write inside one sector.
    """

    HEADER_BYTES = 16

    def header(self, size: int) -> bytes:
        return b"%015d\n" % size

    def content(self, file: str) -> bytes:
        """Return the committed lines of a file. A new file is empty, and has no header yet."""
        with open(file, "rb") as found:
            header, rest = found.read(self.HEADER_BYTES), found.read()
        return rest[: int(header or b"0")]

    def rows(self, file: str) -> list[Row]:
        lines = self.content(file).splitlines(keepends=True)
        return [row for row in map(self.row, lines) if row is not None]

    def append(self, file: str, row: Row) -> None:
        size, line = len(self.content(file)), self.line(row)
        if size == 0:
            self.replace(file, [row])
            return
        with opened(file, os.O_WRONLY) as fd:
            os.lseek(fd, self.HEADER_BYTES + size, os.SEEK_SET)
            self.write(fd, line)
            self.sync_file(fd)
            os.lseek(fd, 0, os.SEEK_SET)
            self.write(fd, self.header(size + len(line)))
            self.sync_file(fd)
        self.sync_directory(self.directory)  # The file's creator may have died before this fsync.

    def write_temporary(self, file: str, rows: Iterable[Row]) -> str:
        lines, temporary = b"".join(map(self.line, rows)), f"{file}.new"
        with opened(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC) as fd:
            self.write(fd, self.header(len(lines)) + lines)
            self.sync_file(fd)
        return temporary


class WriterThread(Durable):
    """A store in which one thread makes all writes, while the caller waits for the result."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.writer = ThreadPoolExecutor(1)

    def append(self, file: str, row: Row) -> None:
        self.writer.submit(super().append, file, row).result()

    def replace(self, file: str, rows: Iterable[Row]) -> None:
        self.writer.submit(super().replace, file, rows).result()

    def close(self) -> None:
        self.writer.shutdown()


class OneByOne(Durable):
    """A store that removes dead tasks one at a time, so that a crash may leave half a removal."""

    def remove_dead_tasks(self, task_ids: Iterable[str]) -> int:
        ids = frozenset(task_ids)
        with self.changing(self.dead):
            rows = self.rows(self.dead)
            gone = [row for row in rows if row["task_id"] in ids]
            for row in gone:
                rows.remove(row)
                self.replace(self.dead, rows)
        return len({row["task_id"] for row in gone})


class TakesToRead(Durable):
    """A store that can list its dead tasks only by taking them out and putting them back."""

    capabilities = {**Durable.capabilities, "passive_reads": False}

    def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[Any]:
        with self.locked():
            rows = self.rows(self.dead)
            self.replace(self.dead, [])
        with self.locked():
            self.replace(self.dead, rows)
        return super().list_dead_tasks(limit, offset)
