"""Gives `lychgate dead` access to the dead tasks of a disk backend whose workers keep running.

Records are read from a snapshot (`DeadTasks.snapshot`), so listing a million of them keeps no
worker waiting. Changes go through the engine's own `DeadTasks` and `Tasks`, and therefore have
the engine's guarantees.

The command never adopts the WAL of a dead worker, because no worker could run those tasks while
the command holds them. An action that only reads writes nothing, except that it creates a missing
lock file. `verify` does not even do that.
"""

from __future__ import annotations

import errno
import os
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import takewhile

from lychgate import Codec, DeadTask, StorageError
from lychgate.core.dead_letters import Snapshot
from lychgate.core.fs import OpenMode
from lychgate.core.lines import body_of, end_of_last_line, is_valid
from lychgate.disk.backend import PREFIX
from lychgate.disk.dead_tasks import DeadTasks
from lychgate.disk.failures import Reporting
from lychgate.disk.foreign import (
    check_dead_file,
    check_names,
    deleted,
    had_dead_file,
    not_understood,
)
from lychgate.disk.format import dead_line, parse_dead, quote_id, wal_add_line
from lychgate.disk.names import check_prefix, dead_data_name, dead_lock_name
from lychgate.disk.os_fs import OsFs
from lychgate.disk.tasks import Change, Role, Tasks
from lychgate.stats import Stats
from lychgate.threads import OsThreads
from lychgate_tools.operate.dead.records import (
    AS_STORED,
    NOT_A_DEAD_TASK,
    BadRecord,
    DeadRecord,
    Ref,
    digest_of,
    problem_of,
)
from lychgate_tools.operate.directory import require_directory
from lychgate_tools.operate.lines import TORN_DEAD_TASK, Line, lines_of
from lychgate_tools.ui import ExitCode, UserError

_SYNC_S = 3600.0  # The command calls `sync` after each batch, so it needs no periodic fsync.

_NO_LOCK = frozenset({errno.EROFS, errno.EACCES, errno.EPERM})
"""Opening the lock file fails with these errors if this user may only read the store."""


class DiskDeadLetters:
    """Gives access to the dead-letter store of one path and prefix."""

    def __init__(self, path: str, prefix: str) -> None:
        require_directory(path)
        self._fs = OsFs()
        self._directory = self._fs.resolve(path)
        name = dead_data_name(check_prefix(prefix))
        self.shown = f"{path}/{name}"
        self.pasted = shlex.join([path, *([] if prefix == PREFIX else ["--prefix", prefix])])
        self._live = self._fs.resolve(f"{self._directory}/{name}")
        self._lock_path = self._fs.resolve(f"{self._directory}/{dead_lock_name(prefix)}")
        threads, stats = OsThreads(), Stats()
        self._check_files(prefix, stats)
        if not os.path.isfile(self._live):
            raise UserError(
                f"there is no store in {path!r}, because it has no file {name}; check the path, "
                "or give the store's --prefix",
                ExitCode.USAGE,
            )
        self._dead = DeadTasks(self._fs, threads, self._live, self._lock_path, stats)
        # This role adopts no WAL by itself, and keeps its own WAL until the command closes it.
        self._tasks = Tasks(self._fs, threads, self._directory, prefix, _SYNC_S, stats, Role.WORKER)
        self._snapshot: Snapshot | None = None
        self.damaged = 0

    def _check_files(self, prefix: str, stats: Stats) -> None:
        """Reject a foreign store, and report a deleted file, before the lock file is touched."""
        with suppress(OSError):  # An action that needs an unreadable file reports the error.
            for other in check_names(self._fs, self._directory, prefix):
                stats.report("foreign_files", not_understood(other))
        with suppress(OSError):
            if os.path.lexists(self._live):
                check_dead_file(self._fs, self._live, self._lock_path)
            elif had_dead_file(self._fs, self._lock_path):
                raise UserError(deleted(self._live), ExitCode.FAULT)

    # --- reading ------------------------------------------------------------------------------

    def _open(self, lock: bool) -> None:
        self._forget()
        try:
            self._snapshot = self._dead.snapshot("reading") if lock else self._unlocked_snapshot()
        except StorageError as error:
            if error.errno not in _NO_LOCK or error.filename != self._lock_path:
                raise
            self._snapshot = self._unlocked_snapshot()
        if self._snapshot is None:
            raise UserError(deleted(self._live), ExitCode.FAULT)

    def _unlocked_snapshot(self) -> Snapshot:
        """Open the file without the lock. A concurrent change may make this fail."""
        with Reporting("reading", self._live):
            fd = self._fs.open(self._live, OpenMode.READ)
            size = self._fs.status(fd).size
            return Snapshot(fd, end_of_last_line(self._fs, fd, size), size)

    def records(self) -> Iterator[DeadRecord]:
        self.damaged = 0
        self._open(lock=True)
        for line in _lines(self._snapshot):
            dead = None if line.body is None else parse_dead(AS_STORED, line.body)
            if line.body is None or dead is None:
                self.damaged += 1
                continue
            self._tasks.ids.observe(dead.task_id)
            yield DeadRecord(dead, Ref(digest_of(line.body), line.offset, line.length))

    def load(self, ref: Ref) -> DeadRecord | None:
        assert self._snapshot is not None, "load follows records"
        line = os.pread(self._snapshot.fd, ref.size, ref.place)
        dead = parse_dead(AS_STORED, body_of(line)) if is_valid(line) else None
        return None if dead is None else DeadRecord(dead, ref)

    def verify(self) -> Iterator[BadRecord]:
        self._open(lock=os.path.exists(self._lock_path))
        for line in _lines(self._snapshot):
            if what := _wrong(line.body):
                yield BadRecord(self._live, line.offset, line.length, what)
        if self._snapshot is not None and self._snapshot.end < self._snapshot.size:
            _, end, size = self._snapshot
            yield BadRecord(self._live, end, size - end, f"torn line: {TORN_DEAD_TASK}")

    # --- changes ------------------------------------------------------------------------------

    def remove(self, refs: Sequence[Ref]) -> int:
        digests = {ref.digest for ref in refs}
        return self._dead.drop(lambda line: digest_of(body_of(line)) in digests) if digests else 0

    def check(self, dead: DeadTask) -> None:
        dead_line(AS_STORED, dead)

    def restore(self, batch: Sequence[DeadTask]) -> None:
        self._dead.add([dead_line(AS_STORED, dead) for dead in batch])

    def add_task(self, codec: Codec, task_id: str, task: object) -> None:
        line = wal_add_line(codec, task_id, task, None)
        self._tasks.change([Change(quote_id(task_id), line, 0.0)])

    def sync(self) -> None:
        self._tasks.sync()

    def close(self) -> None:
        self._forget()
        self._tasks.close()

    def _forget(self) -> None:
        snapshot, self._snapshot = self._snapshot, None
        if snapshot is not None:
            self._fs.close(snapshot.fd)


def _lines(snapshot: Snapshot | None) -> Iterator[Line]:
    """Yield the lines that were complete when the snapshot was taken."""
    if snapshot is not None:
        with open(snapshot.fd, "rb", closefd=False) as file:
            yield from takewhile(lambda line: line.offset < snapshot.end, lines_of(file))


def _wrong(body: bytes | None) -> str | None:
    if body is None:
        return "damaged line: its checksum does not match its content"
    dead = parse_dead(AS_STORED, body)
    return f"foreign line: {NOT_A_DEAD_TASK}" if dead is None else problem_of(dead)
