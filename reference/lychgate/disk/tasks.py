"""Decides when the log of `core/wal.py` is fsynced, and which process has a waiting task.

A *worker* keeps its log, and adopts the logs that nobody holds. A *producer* runs no tasks. Half a
second after its first task it closes its log, which a worker then adopts exactly as if the producer
had ended (U10, W15). It does so while tasks keep coming, too, because a worker that tries the lock
now and then would never win it from a busy producer.
"""

from __future__ import annotations

import enum
import errno
import math
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

from lychgate.backend import Depth, is_running
from lychgate.core.fs import Fs, OpenMode, Status, closing
from lychgate.core.lines import body_of
from lychgate.core.wal import Replay, Wal, replay
from lychgate.disk.failures import Reporting
from lychgate.disk.foreign import is_foreign_log, not_understood
from lychgate.disk.format import WalAdd, decode_payload, parse_wal
from lychgate.disk.group_commit import GroupCommit
from lychgate.errors import ClosedError, StorageError
from lychgate.ids import TaskIds, added_at
from lychgate.records import JSON, Codec
from lychgate.stats import Stats
from lychgate.threads import Locks

HAND_OVER_S = 0.5
"""A producer closes its log this many seconds after the first task in it."""

FILES_MAX = 50
"""If no worker runs, logs pile up. Above this number, a producer merges them into one."""

_HEAD_BYTES = 128  # The checksum and the id of the first line of a log fit into this.


class Role(enum.Enum):
    UNDECIDED = "undecided"  # Nobody has called `set_running`. The first call makes this a worker.
    WORKER = "worker"
    PRODUCER = "producer"


class Change(NamedTuple):
    """Holds a line for the log, its task's key, and the due time, which is None for a removal."""

    key: bytes
    line: bytes
    due_at: float | None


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
        """Return True if the period is over, or may be because the clock was set back (U11)."""
        if self.due_at == math.inf:
            return False
        began = self.due_at - self._period
        return now >= self.due_at or now < began - self._SLACK_S


class Tasks:
    """Manages the log of one process. Any thread may call any method. They raise `StorageError`."""

    def __init__(
        self,
        fs: Fs,
        threads: Locks,
        directory: str,
        prefix: str,
        fsync_frequency: float,
        stats: Stats,
        role: Role,
    ) -> None:
        self._fs = fs
        self._directory = directory
        self._stats = stats
        self.role = role
        self.ids = TaskIds(fs)
        self._wal = Wal(fs, directory, prefix)
        self._writers = GroupCommit[Change](threads, self._write)
        self._fsync_timer = Timer(fsync_frequency)
        self._hand_over_timer = Timer(HAND_OVER_S)
        self._due_here = 0  # A producer has added this many due tasks to its present log.
        self._due_in_closed_logs: dict[str, int] = {}
        self._foreign: dict[str, Status] = {}  # These logs are read again only if they change.
        self.is_closed = False

    def change(self, changes: list[Change]) -> None:
        """Add and remove tasks. The kernel has the lines when this returns (W8)."""
        self._writers.submit(changes)

    def lines(self, keys: Iterable[bytes] | None = None) -> list[bytes]:
        """Return the lines of all waiting tasks, or of those that have one of these keys (W7)."""

        def collect() -> list[bytes]:
            self._begin_call()
            with suppress(StorageError):  # A reader needs no fsync, and the next writer is told.
                self._sync_if_due(self._fs.now())
            waiting = self._wal.waiting
            if keys is None:
                return list(waiting.values())
            return [waiting[key] for key in dict.fromkeys(keys) if key in waiting]

        return self._writers.alone(collect)

    def adopt_oldest(self, added_before: float) -> list[bytes]:
        """Adopt only one orphan with tasks, because other workers may be idle. Return its lines."""

        def adopt() -> list[bytes]:
            self._check_open()
            others = [path for path in self._paths() if path != self._wal.own_path]
            for began_at, path in sorted((self._began_at(path), path) for path in others):
                if began_at >= added_before:
                    break
                if (orphan := self._adopt(path)) and orphan.tasks:
                    return list(orphan.tasks.values())
            return []

        return self._writers.alone(adopt)

    def set_running(self, running: bool) -> None:
        """Become a worker, or become a producer and leave all tasks to the workers."""

        def change_role() -> None:
            self._check_open()
            if not running:
                self.role = Role.PRODUCER
                self._hand_over_timer.start(self._fs.now())  # A `tick` repeats a failed attempt.
                self._hand_over()
            elif self.role is not Role.WORKER:
                self._due_here = 0
                self._hand_over_timer.stop()
                self.role = Role.WORKER

        self._writers.alone(change_role)

    def tick(self, now: float) -> float:
        """Do what is due at `now`. Return when to call again, or infinity (D1)."""

        def do_what_is_due() -> float:
            self._sync_if_due(now)
            if self._hand_over_timer.is_due(now):
                self._hand_over()
            return min(self._fsync_timer.due_at, self._hand_over_timer.due_at)

        return self._writers.alone(do_what_is_due)

    def sync(self) -> None:
        self._writers.alone(self._sync)

    def backlog(self) -> int:
        """Return how many due tasks this producer has added that no worker has adopted (U5)."""
        return self._writers.alone(self._backlog)

    def depth(self, codec: Codec = JSON) -> Depth:
        """Count the tasks of all processes, whose logs are read without their locks (U17)."""
        tasks: dict[str, WalAdd] = {}
        since: dict[str, float] = {}  # A task that a living worker runs has no entry here.
        for path in self._paths():
            with (
                self._unless_unreadable(path),
                closing(self._fs, self._fs.open(path, OpenMode.READ)) as fd,
            ):
                if self._is_foreign(path, fd):
                    continue
                records = (parse_wal(body_of(line)) for line in replay(self._fs, fd).tasks.values())
                # An id that the caller chose has no time, so the last write must stand in for it.
                written_at = self._fs.status(fd).modified_at
                for task in records:
                    if isinstance(task, WalAdd):
                        tasks[task.task_id] = task
                        if not self._is_running(decode_payload(codec, task.payload), fd):
                            due_at = task.publish_at or added_at(task.task_id)
                            since[task.task_id] = due_at or written_at
        now = self._fs.now()
        due = [task_id for task_id, task in tasks.items() if (task.publish_at or 0.0) <= now]
        ages = [max(0.0, now - since[task_id]) for task_id in due if task_id in since]
        return Depth(len(tasks), len(due), max(ages, default=None))

    def close(self) -> None:
        def close_log() -> None:
            self.is_closed = True
            try:
                with suppress(StorageError):  # `Wal.close` tries again, with a new file.
                    self._sync()
            finally:
                with Reporting("close", self._directory, is_definite=lambda: False):
                    self._wal.close()

        self._writers.alone(close_log)

    # The thread that calls one of the following methods has the turn.

    def _check_open(self) -> None:
        if self.is_closed:
            raise ClosedError("this backend was closed; open a new one")

    def _begin_call(self) -> None:
        """Adopt all orphans before the first call, unless the process has chosen a role (W2)."""
        self._check_open()
        if self.role is Role.UNDECIDED:
            for path in self._paths():
                self._adopt(path)
            self.role = Role.WORKER

    def _write(self, changes: list[Change]) -> None:
        self._begin_call()
        added = {change.key for change in changes if change.due_at is not None}
        # The removal of an unknown task needs no line (W10).
        lines = [line for key, line, _ in changes if key in added or key in self._wal.waiting]
        if lines:
            self._append(lines)
        elif self._wal.needs_rewrite:
            self._sync()  # This may repeat a removal whose fsync has failed (W9).
        now = self._fs.now()
        if lines:
            self._fsync_timer.start(now)
        if self.role is Role.PRODUCER:
            self._due_here += sum(it.due_at is not None and it.due_at <= now for it in changes)
            self._hand_over_timer.start(now)
        self._sync_if_due(now)
        if self._hand_over_timer.is_due(now):
            try:
                self._hand_over()
            except StorageError:  # The tasks are stored, and the next call tries again.
                self._stats.count("wal_handovers_failed")

    def _append(self, lines: list[bytes]) -> None:
        # A write that fails leaves its last line torn, but it may have completed earlier ones.
        with Reporting("writing the log", self._directory, is_definite=lambda: len(lines) == 1):
            try:
                self._wal.append(lines)
            except OSError:
                self._stats.count("wal_appends_failed")
                self._fsync_timer.start(self._fs.now())  # A tick drops what was half written.
                raise

    def _sync_if_due(self, now: float) -> None:
        if self._fsync_timer.is_due(now):  # W3
            self._sync()

    def _sync(self) -> None:
        with Reporting("the fsync of the log", self._directory, is_definite=lambda: False):
            try:
                self._wal.sync()
            except OSError as error:
                if error.errno != errno.ESTALE:
                    self._stats.count("wal_fsyncs_failed")
                    raise
                self._stats.count("wal_files_displaced")
                self._wal.sync()  # This writes the tasks from memory to a new file (D37).
        self._fsync_timer.stop()

    def _adopt(self, path: str) -> Replay | None:
        with Reporting("adopting a log", self._directory):
            try:
                orphan = self._wal.adopt(path) if self._may_adopt(path) else None
            except OSError:
                if self._read(path) is not None:
                    raise  # The orphan is readable, so the error would hit the next one as well.
                self._stats.count("wal_files_unreadable")  # It must not stop the others (W14).
                return None
        if orphan is not None:
            self.ids.observe_all(orphan.tasks)
            self._stats.count("wal_files_merged")
            self._stats.count("wal_lines_skipped", orphan.skipped)
        return orphan

    def _hand_over(self) -> None:
        """Make the log durable, and leave it to the workers."""
        paths = self._paths()
        if len(paths) > FILES_MAX:
            for path in paths:
                if self._adopt(path) is not None:
                    self._due_here += self._due_in_closed_logs.pop(path, 0)
        self._sync()  # If this fails, memory keeps the tasks for the next attempt.
        if self._wal.own_path is not None:
            self._due_in_closed_logs[self._wal.own_path] = self._due_here
        self._due_here = 0
        self._hand_over_timer.stop()
        self._forget_adopted_logs({*paths, self._wal.own_path or ""})
        with Reporting("closing the log", self._directory, is_definite=lambda: False):
            self._wal.close()

    def _backlog(self) -> int:
        if self._due_in_closed_logs:
            self._forget_adopted_logs(set(self._paths()))
        return self._due_here + sum(self._due_in_closed_logs.values())

    def _forget_adopted_logs(self, existing: set[str]) -> None:
        for path in self._due_in_closed_logs.keys() - existing:
            del self._due_in_closed_logs[path]

    # The following methods only read, and need no turn.

    def _began_at(self, path: str) -> float:
        """Return when the first task of a log was added, or zero if its id does not tell."""
        with suppress(OSError), closing(self._fs, self._fs.open(path, OpenMode.READ)) as fd:
            match self._fs.read(fd, 0, _HEAD_BYTES).split(b":", 3):
                case [_, b"add", key, _]:
                    return added_at(key.decode("latin-1"))
        return 0.0

    @contextmanager
    def _unless_unreadable(self, path: str) -> Iterator[None]:
        """End the block if a log cannot be read, and report that unless it has been adopted."""
        try:
            yield
        except FileNotFoundError:
            pass
        except OSError as error:
            message = f"the tasks in {path!r} are not counted ({error.strerror}); check that file"
            self._stats.report("wal_files_unreadable", message)

    def _may_adopt(self, path: str) -> bool:
        """Return False if a log is gone, or is foreign: adoption would delete it (F3)."""
        try:
            with closing(self._fs, self._fs.open(path, OpenMode.READ)) as fd:
                return not self._is_foreign(path, fd)
        except FileNotFoundError:
            return False

    def _is_foreign(self, path: str, fd: int) -> bool:
        """Return True if we understand no line of a log, and tell the operator so."""
        status = self._fs.status(fd)
        if self._foreign.get(path) != status and not is_foreign_log(self._fs, fd):
            return False
        self._foreign[path] = status
        self._stats.report("foreign_files", not_understood(path))
        return True

    def _is_running(self, value: object, log: int) -> bool:
        """Return True if a queue has claimed the task, and its process still holds the log."""
        if not is_running(value):
            return False
        is_orphan = self._fs.try_lock(log)
        if is_orphan:
            self._fs.unlock(log)
        return not is_orphan

    def _paths(self) -> list[str]:
        with Reporting("listing the logs", self._directory):
            return self._wal.paths()

    def _read(self, path: str) -> Replay | None:
        """Read a log without locking it. Return None if it is gone or unreadable."""
        try:
            with closing(self._fs, self._fs.open(path, OpenMode.READ)) as fd:
                return replay(self._fs, fd)
        except OSError:
            return None
