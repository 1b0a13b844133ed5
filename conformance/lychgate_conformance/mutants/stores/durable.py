"""A small correct store on two plain files that survives a power cut.

    {prefix}tasks   {prefix}dead   one line for each record: CRC, blank, JSON
    {prefix}lock    flock, held by every call

A new record is appended and fsynced. Any other change writes a temporary file and renames it. After
a change has failed, the file is rewritten before the next change, because data that a failed fsync
leaves in the cache may never reach the disk. Other processes do not know of that failure, so each
append also writes the newline before it again. `conformance/lychgate_selftest/durable.txt` has the
mutants of this store.
"""

from __future__ import annotations

import fcntl
import json
import os
import secrets
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, ClassVar

from lychgate_conformance.store_helpers import dead_record

Row = dict[str, Any]


@contextmanager
def opened(path: str, flags: int) -> Iterator[int]:
    fd = os.open(path, flags | os.O_CLOEXEC, 0o600)
    try:
        yield fd
    finally:
        os.close(fd)


class DurableCalls:
    """Complete writes, fsyncs and lines with a checksum, for one directory."""

    directory: str

    def sync_directory(self, directory: str) -> None:
        with opened(directory, os.O_RDONLY) as fd:
            os.fsync(fd)

    def sync_file(self, fd: int) -> None:
        os.fsync(fd)

    def write(self, fd: int, data: bytes) -> None:
        view = memoryview(data)
        while view:
            view = view[os.write(fd, view) :]

    def make_directory(self) -> None:
        """Create the directory with its parents, and fsync the parent of each new one.

        The last one is fsynced even if it exists, because its creator may have died before its own
        fsync.
        """
        missing = [self.directory]
        while not os.path.isdir(parent := os.path.dirname(missing[-1])):
            missing.append(parent)
        for directory in reversed(missing):
            os.makedirs(directory, mode=0o700, exist_ok=True)
            self.sync_directory(os.path.dirname(directory))

    def line(self, row: object) -> bytes:
        body = json.dumps(row, separators=(",", ":")).encode("ascii")
        return b"%08x %b\n" % (zlib.crc32(body), body)


class Durable(DurableCalls):
    """A task store with two data files and a lock file."""

    capabilities: ClassVar[Mapping[str, object]] = {
        "pending_scope": "all",
        "fsync_policy": "always",
        "survives_host_crash": True,
        "uses_path": True,
    }

    def __init__(
        self, path: str = "storage", prefix: str = "deferred-", fsync_frequency: float = 0.5
    ) -> None:
        if "/" in prefix or "\0" in prefix:
            raise ValueError("a prefix is the start of a file name")
        self.directory = os.path.abspath(path)
        self.frequency = fsync_frequency
        self.unsure: set[str] = set()  # The last change of these files has failed.
        self.make_directory()
        self.tasks, self.dead = (self.file(prefix + name) for name in ("tasks", "dead"))
        self.lock = self.file(prefix + "lock")
        with self.locked():
            for file in (self.tasks, self.dead):
                self.recover(file)

    def file(self, name: str) -> str:
        return os.path.join(self.directory, name)

    # --- files --------------------------------------------------------------------------------

    def recover(self, file: str) -> None:
        """Create a data file if it is missing, and make its name durable."""
        if self.is_there(file):
            self.sync_directory(self.directory)
            return
        os.close(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600))
        try:
            self.sync_directory(self.directory)
        except OSError:
            os.unlink(file)  # Otherwise the next process would trust its name.
            raise

    def is_there(self, file: str) -> bool:
        """Tell whether a file exists. Raise OSError in doubt, because it may hold tasks."""
        try:
            os.stat(file)
        except FileNotFoundError:
            return False
        return True

    def row(self, line: bytes) -> Row | None:
        """Return the record of a line, or None if its checksum is wrong."""
        if line[8:9] != b" " or line[:8] != b"%08x" % zlib.crc32(line[9:].rstrip(b"\n")):
            return None
        row: Row = json.loads(line[9:])
        return row

    def append(self, file: str, row: Row) -> None:
        """Cut off a torn line, if there is one, and append a record durably."""
        with open(file, "rb") as found:
            content = found.read()
        with opened(file, os.O_WRONLY) as fd:
            whole = content.rfind(b"\n") + 1
            if whole < len(content):
                os.ftruncate(fd, whole)
            if whole > 0:  # Without this newline on the disk, the line before would swallow ours.
                os.pwrite(fd, b"\n", whole - 1)
            os.lseek(fd, 0, os.SEEK_END)
            self.write(fd, self.line(row))
            self.sync_file(fd)
        self.sync_directory(self.directory)  # The file's creator may have died before this fsync.

    def write_temporary(self, file: str, rows: Iterable[Row]) -> str:
        """Write these rows to a temporary file beside `file`, fsync it, and return its name."""
        temporary = f"{file}.new"
        with opened(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC) as fd:
            self.write(fd, b"".join(map(self.line, rows)))
            self.sync_file(fd)
        return temporary

    def replace(self, file: str, rows: Iterable[Row]) -> None:
        """Replace the content of a file with these rows, atomically and durably."""
        os.rename(self.write_temporary(file, rows), file)
        self.sync_directory(self.directory)

    def rows(self, file: str) -> list[Row]:
        """Return the valid records of a file."""
        with open(file, "rb") as found:
            lines = [
                line for line in found.read().splitlines(keepends=True) if line.endswith(b"\n")
            ]
        return [row for row in map(self.row, lines) if row is not None]

    @contextmanager
    def locked(self) -> Iterator[None]:
        with opened(self.lock, os.O_RDWR | os.O_CREAT) as fd:
            fcntl.flock(fd, fcntl.LOCK_EX)
            yield

    @contextmanager
    def changing(self, file: str) -> Iterator[None]:
        """Hold the lock for a change. If the previous change failed, rewrite the file first.

        A file stays in `unsure` if the block raises. After a failed fsync, the cache may show data
        that the disk will never get, and only a new copy makes that data durable.
        """
        with self.locked():
            if file in self.unsure:
                self.replace(file, self.rows(file))
            self.unsure.add(file)
            yield
            self.unsure.discard(file)

    # --- the methods --------------------------------------------------------------------------

    def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        new = secrets.token_hex(12) if task_id is None else task_id
        row = {"id": new, "task": task, "publish_at": publish_at}
        with self.changing(self.tasks):
            rows = self.rows(self.tasks)
            if any(stored["id"] == new for stored in rows):
                self.replace(self.tasks, [*(stored for stored in rows if stored["id"] != new), row])
            else:
                self.append(self.tasks, row)
        return new

    def remove_task(self, task_id: str) -> None:
        with self.changing(self.tasks):
            self._keep(self.tasks, lambda row: row["id"] != task_id)

    def pending_tasks(self) -> list[tuple[str, object, float | None]]:
        with self.locked():
            rows = self.rows(self.tasks)
        return [(row["id"], row["task"], row["publish_at"]) for row in rows]

    def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        record = dead_record(task_id, context, exception, task_class, attempts)
        with self.changing(self.dead):
            self.append(self.dead, record)

    def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[Row]:
        with self.locked():
            rows = self.rows(self.dead)
        last = None if limit is None else offset + limit
        return rows[offset:last]

    def find_dead_task(self, task_id: str) -> Row | None:
        found = [row for row in self.list_dead_tasks() if row["task_id"] == task_id]
        return found[-1] if found else None

    def remove_dead_tasks(self, task_ids: Iterable[str]) -> int:
        ids = frozenset(task_ids)
        with self.changing(self.dead):
            gone = self._keep(self.dead, lambda row: row["task_id"] not in ids)
        return len({row["task_id"] for row in gone})

    def _keep(self, file: str, wanted: Callable[[Row], bool]) -> list[Row]:
        """Remove the rows that are not wanted, and return them."""
        rows = self.rows(file)
        gone = [row for row in rows if not wanted(row)]
        if gone:
            self.replace(file, [row for row in rows if wanted(row)])
        return gone

    def sync(self) -> None:
        """Do nothing, because every change was fsynced before it was acknowledged."""

    def close(self) -> None:
        """Do nothing, because nothing is held between two calls."""
