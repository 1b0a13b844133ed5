"""Decides when the core's write-ahead log is fsynced, and when the logs of others are adopted.

A task stays in the log of the process that added it, until that process removes it or ends.
The log is then an orphan, which the next process adopts that asks for its tasks.
"""

from __future__ import annotations

import errno
import math
from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple

from lychgate.disk.failures import Reporting
from lychgate.disk.foreign import is_foreign_log, not_understood
from lychgate.disk.group_commit import GroupCommit
from lychgate.errors import ClosedError, StorageError
from lychgate.ids import TaskIds
from lychgate.stats import Stats
from lychgate.threads import Locks
from lychgate_core.fs import Fs, OpenMode, Status, closing
from lychgate_core.wal import Replay, Wal, replay


class Change(NamedTuple):
    """A line for the log, its task's key, and whether the line adds or removes the task."""

    key: bytes
    line: bytes
    is_addition: bool


class Timer:
    """Measures a period from the first change on. Times are seconds of the wall clock."""

    _SLACK_S = 1.0  # The caller of `tick` may have read the clock before it waited for its turn.

    def __init__(self, period: float) -> None:
        self._period = period
        self.due_at = math.inf

    def start(self, now: float) -> None:
        """Make sure that the timer is due one period from now, or earlier."""
        if not self.is_due(now):
            self.due_at = min(self.due_at, now + self._period)

    def stop(self) -> None:
        self.due_at = math.inf

    def is_due(self, now: float) -> bool:
        """Return True if the period is over, or may be because the clock was set back."""
        if self.due_at == math.inf:
            return False
        if self._period == 0:  # A clock that is set back by less than the slack must not delay it.
            return True
        began = self.due_at - self._period
        return now >= self.due_at or now < began - self._SLACK_S


class Tasks:
    """Manages the log of one process. Any thread may call any method. They raise `StorageError`."""

    def __init__(
        self,
        fs: Fs,
        threads: Locks,
        directory: str,
        wal: Wal,
        fsync_frequency: float,
        stats: Stats,
    ) -> None:
        self._fs = fs
        self._directory = directory
        self._stats = stats

        self.ids = TaskIds(fs)
        self._wal = wal
        self.writers = GroupCommit[Change](threads, self._write)
        self._fsync_timer = Timer(fsync_frequency)

        # `newly_adopted` has not yet returned these keys. The value says whether `pending` has.
        self._adopted: dict[bytes, bool] = {}
        self._foreign: dict[str, Status] = {}  # These logs are read again only if they change.
        self.is_closed = False

    def pending(self) -> list[bytes]:
        """Adopt all orphans, and return the lines of all waiting tasks."""

        def collect() -> list[bytes]:
            self._adopt_orphans()
            with suppress(StorageError):  # A reader needs no fsync, and the next writer is told.
                self._sync_if_due(self._fs.now())

            # `newly_adopted` will still return these tasks, but the caller has now seen them.
            self._adopted = dict.fromkeys(self._adopted, True)
            return list(self._wal.waiting.values())

        return self.writers.alone(collect)

    def newly_adopted(self) -> list[bytes]:
        """Adopt all orphans, and return the lines that were adopted since the last call.

        This includes those that `pending` or a failed call has adopted, unless they have changed.
        An orphan that cannot be adopted is an error only when we have no new task to return.
        """

        def collect() -> list[bytes]:
            try:
                self._adopt_orphans()
            except StorageError:
                # `_adopted` says for each key whether `pending` has already returned its task.
                has_unseen_task = not all(self._adopted.values())
                if not has_unseen_task:
                    raise

            keys, self._adopted = self._adopted, {}
            return [self._wal.waiting[key] for key in keys if key in self._wal.waiting]

        return self.writers.alone(collect)

    def tick(self, now: float) -> float:
        """Fsync the log if that is due at `now`. Return when to call again, or infinity."""
        self.writers.alone(lambda: self._sync_if_due(now))
        return self._fsync_timer.due_at

    def sync(self) -> None:
        self.writers.alone(self._sync)

    def close(self) -> None:
        """Fsync and close the log, while no other thread uses it."""

        def close_log() -> None:
            self.is_closed = True
            try:
                with suppress(StorageError):  # `Wal.close` tries again, with a new file.
                    self._sync()
            finally:
                # On a full device, the error says how much room the tasks need. We measure that
                # now, because `Wal.close` forgets them.
                size = self._size()
                with Reporting("close", self._directory, definite=False, needs=lambda: size):
                    self._wal.close()

        self.writers.alone(close_log)

    # The thread that calls one of the following methods has the turn.

    def _check_open(self) -> None:
        if self.is_closed:
            raise ClosedError("this backend was closed; open a new one")

    def _write(self, changes: list[Change]) -> None:
        """Add and remove tasks. The kernel has the lines when this returns."""
        self._check_open()

        # The removal of an unknown task needs no line, because our log has none that adds it.
        added = {change.key for change in changes if change.is_addition}
        lines = []
        for change in changes:
            if change.key in added or change.key in self._wal.waiting:
                lines.append(change.line)

        if lines:
            self._append(lines)
        elif self._wal.needs_rewrite:
            self._sync()  # This may repeat a removal whose fsync has failed.

        # The caller knows a task that it has changed, so `newly_adopted` must not return it.
        for change in changes:
            self._adopted.pop(change.key, None)
        self._sync_if_due(self._fs.now())

    def _append(self, lines: list[bytes]) -> None:
        """Write lines to the log, and schedule their fsync."""
        # A write that fails leaves its last line torn, but it may have completed earlier ones. So
        # only for a single line is it definite that a failure has changed nothing.
        definite = len(lines) == 1
        with Reporting("writing the log", self._directory, definite, lambda: self._size(lines)):
            try:
                self._wal.append(lines)
            except OSError:
                self._stats.count("wal_appends_failed")
                raise
            finally:
                self._fsync_timer.start(self._fs.now())  # A tick also drops what was half written.

    def _sync_if_due(self, now: float) -> None:
        """Fsync once `fsync_frequency` seconds have passed since the first unsynced change."""
        if self._fsync_timer.is_due(now):
            self._sync()

    def _sync(self) -> None:
        """Make the log durable, even if somebody has deleted or replaced its file (ESTALE)."""
        with Reporting("the fsync of the log", self._directory, definite=False, needs=self._size):
            try:
                self._wal.sync()
            except OSError as error:
                if error.errno != errno.ESTALE:
                    self._stats.count("wal_fsyncs_failed")
                    raise
                self._stats.count("wal_files_displaced")
                self._wal.sync()  # This writes the tasks from memory to a new file.
        self._fsync_timer.stop()

    def _size(self, new_lines: Iterable[bytes] = ()) -> int:
        """Return the bytes of a rewritten log with these lines. A rewrite follows every failure."""
        return sum(map(len, self._wal.waiting.values())) + sum(map(len, new_lines))

    def _adopt_orphans(self) -> None:
        """Take over the tasks of each log whose process has ended.

        We raise the first error only after we have tried every log, because a smaller one may still
        fit on a full device.
        """
        self._check_open()
        with Reporting("listing the logs", self._directory):
            paths = self._wal.paths()

        errors: list[StorageError] = []
        for path in paths:
            if path == self._wal.own_path:
                continue
            try:
                orphan = self._adopt(path)
            except StorageError as error:
                errors.append(error)
                continue

            if orphan is not None:
                self._adopted |= dict.fromkeys(orphan.tasks, False)  # No caller has seen them yet.
                self.ids.observe_all(orphan.tasks)  # Our next ids must sort after these.
                self._stats.count("wal_files_merged")
                self._stats.count("wal_lines_skipped", orphan.skipped)

        if errors:
            raise errors[0]

    def _adopt(self, path: str) -> Replay | None:
        """Adopt a log, or return None if it is locked, gone, foreign or unreadable."""
        try:
            return self._wal.adopt(path) if self._may_adopt(path) else None
        except OSError as error:
            # If the fault lies with that log, it must not keep us from adopting the others.
            orphan = self._read(path)
            if orphan is None:
                message = f"the log {path!r} cannot be read ({error.strerror}); check that file"
                self._stats.report("wal_files_unreadable", message)
                return None

            # The log is readable, so the copy has failed. The error says how much room it needs.
            orphan_size = sum(map(len, orphan.tasks.values()))
            size = max(self._size(), orphan_size)
            with Reporting("adopting a log", self._directory, needs=lambda: size):
                raise

    def _may_adopt(self, path: str) -> bool:
        """Return False if a log is gone, or is foreign: adoption would delete it."""
        try:
            with closing(self._fs, self._fs.open(path, OpenMode.READ)) as fd:
                return not self._is_foreign(path, fd)
        except FileNotFoundError:
            return False

    def _is_foreign(self, path: str, fd: int) -> bool:
        """Return True if we understand no line of a log, and tell the operator so."""
        status = self._fs.status(fd)
        is_known_foreign = self._foreign.get(path) == status  # It has not changed since we read it.
        if not is_known_foreign and not is_foreign_log(self._fs, fd):
            return False

        self._foreign[path] = status
        self._stats.report("foreign_files", not_understood(path))
        return True

    def _read(self, path: str) -> Replay | None:
        """Read a log without locking it. Return None if it is gone or unreadable."""
        try:
            with closing(self._fs, self._fs.open(path, OpenMode.READ)) as fd:
                return replay(self._fs, fd)
        except OSError:
            return None
