"""Stores dead tasks as the lines of `lychgate_core/dead_letters.py`, and reads them back.

The threads of one process take turns before they try the lock file, so that they do not poll for it
against each other, and so that their adds share an fsync. A reader has the turn and the lock only
while it opens the file.
"""

from __future__ import annotations

import errno
import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import TypeVar

from lychgate.disk.damage import DamagedLines, SavingDeadLetters
from lychgate.disk.failures import Reporting
from lychgate.disk.foreign import check_dead_file, deleted, had_dead_file
from lychgate.disk.format import IdFilter, failed_at, id_field, parse_dead, record_id
from lychgate.disk.group_commit import GroupCommit
from lychgate.disk.search import lines_starting_with
from lychgate.errors import DeadTasksLockTimeout
from lychgate.log import store_log
from lychgate.records import Codec, DeadTask
from lychgate.stats import Stats
from lychgate.threads import Locks
from lychgate_core import lock
from lychgate_core.dead_letters import Snapshot
from lychgate_core.fs import Fs, closing
from lychgate_core.lines import body_of, complete_lines, is_valid

R = TypeVar("R")


class DeadTasks:
    """Lets the threads of one process use the dead-letter file. Any thread may call any method.

    The methods raise `DeadTasksLockTimeout` and `StorageError`.
    """

    def __init__(
        self,
        fs: Fs,
        threads: Locks,
        live_path: str,
        lock_path: str,
        damaged: DamagedLines,
        stats: Stats,
    ) -> None:
        self._fs = fs
        self._live_path = live_path
        self._lock_path = lock_path
        self._stats = stats
        self._letters = SavingDeadLetters(fs, live_path, lock_path, damaged)
        self._expects_file = True  # This is false in a new store, and after a loss was reported.
        self.writers = GroupCommit[bytes](threads, self._add, lock.WAIT_SECONDS)
        """`writers.submit(lines)` appends sealed lines, which are durable on return."""

    def prepare(self) -> None:
        """Create the file if it is missing, and reject one that another program has written.

        A missing file causes a warning only while `_expects_file` says that there should be one.
        """
        with Reporting("opening", self._live_path):
            # The lock file says whether a dead-letter file has existed. We ask before we look for
            # that file, because another worker may create it meanwhile.
            self._expects_file = had_dead_file(self._fs, self._lock_path)
            is_new = not self._expects_file
            try:
                check_dead_file(self._fs, self._live_path, self._lock_path)
            except FileNotFoundError:
                self._report_missing_file()
            except OSError as error:
                if error.errno != errno.ESTALE:  # ESTALE means that another worker is repairing it.
                    raise
            else:
                self._expects_file = True

        self._alone("opening", self._letters.prepare)
        if is_new:
            self._expects_file = True  # It has just been created.

    def remove(self, ids: frozenset[bytes]) -> int:
        """Drop all lines of these stored ids, and return how many of the ids had one."""
        wanted = IdFilter(ids)
        self._drop(wanted.matches)
        return len(wanted.found)

    def _drop(self, is_chosen: Callable[[bytes], bool]) -> int:
        """Drop the valid lines that are chosen, and return their number."""
        remove = partial(self._letters.remove, is_chosen)
        removal = self._alone("remove_dead_tasks", remove, definite=False)
        self._stats.count("dead_lines_dropped", removal.damaged)
        return removal.chosen

    def expire(self, cutoff: float) -> float:
        """Drop the tasks that died at or before `cutoff`.

        Return when the oldest remaining task died, or infinity if none remains.
        """
        oldest_kept = math.inf

        def is_expired(line: bytes) -> bool:
            nonlocal oldest_kept
            died_at = failed_at(body_of(line))
            if died_at is None:
                return False  # Another program has written this line.
            if died_at > cutoff:
                oldest_kept = min(oldest_kept, died_at)
            return died_at <= cutoff

        # Most sweeps find nothing, so we read the file before we pay for a copy of it.
        with self._reading("retention") as snapshot:
            has_expired = any(map(is_expired, self._valid_lines(snapshot)))
        if has_expired:
            dropped = self._drop(is_expired)
            self._stats.count("dead_tasks_expired", dropped)
        return oldest_kept

    def page(self, codec: Codec, limit: int | None, offset: int) -> list[DeadTask]:
        """Return up to `limit` records in the file's order, after the first `offset`."""
        found: list[DeadTask] = []
        with self._reading("list_dead_tasks") as snapshot:
            for body in map(body_of, self._valid_lines(snapshot)):
                is_record = record_id(body) is not None
                if is_record and offset > 0:
                    offset -= 1  # A record before the page is not worth parsing.
                elif is_record and (dead := parse_dead(codec, body)) is not None:
                    found.append(dead)
                else:  # The checksum is right, but the line is not one of our records.
                    self._stats.count("dead_lines_skipped")
                    self._stats.report("foreign_files", _foreign_lines(self._live_path))

                if len(found) == limit:
                    break
        return found

    def find(self, codec: Codec, stored_id: bytes) -> DeadTask | None:
        """Return the newest valid record of an id."""
        with self._reading("find_dead_task") as snapshot:
            if snapshot is None:
                return None

            # The search goes backwards, so the first valid line is the newest.
            start = id_field(stored_id)
            for line in lines_starting_with(self._fs, snapshot.fd, snapshot.end, start):
                if is_valid(line):
                    dead = parse_dead(codec, body_of(line))
                    if dead is not None:
                        return dead
                self._stats.count("dead_lines_skipped")
        return None

    @contextmanager
    def _reading(self, action: str) -> Iterator[Snapshot | None]:
        """Keep the file open during a block, which gets None if there is no file.

        The block runs without the lock. Its `OSError` becomes a `StorageError` that names `action`.
        """
        snapshot = self._alone(action, self._letters.snapshot)
        if snapshot is None:
            yield None
            return

        with closing(self._fs, snapshot.fd), Reporting(action, self._live_path):
            if snapshot.end < snapshot.size:  # A torn line follows the last complete one.
                self._stats.count("dead_tails_skipped")
            yield snapshot

    def _valid_lines(self, snapshot: Snapshot | None) -> Iterator[bytes]:
        """Yield the complete lines whose checksum is right, and count the others."""
        if snapshot is None:
            return
        for lines in complete_lines(self._fs, snapshot.fd, snapshot.end):
            for line in lines:
                if is_valid(line):
                    yield line
                else:
                    self._stats.count("dead_lines_skipped")

    def _add(self, lines: list[bytes]) -> None:
        self._call("add_dead_task", partial(self._letters.add, b"".join(lines)), definite=False)
        self._expects_file = True

    def _alone(self, action: str, method: Callable[[], R], definite: bool = True) -> R:
        """Call a method of the core while no other thread of this process uses it."""
        return self.writers.alone(partial(self._call, action, method, definite))

    def _call(self, action: str, method: Callable[[], R], definite: bool) -> R:
        """Call a method of the core, in this thread's turn, and translate its errors.

        `action` is for the message. `definite` says that a failure has certainly changed nothing.
        """
        try:
            with Reporting(action, self._live_path, definite):
                return method()
        except lock.LockTimeout as error:
            self._stats.count("lock_timeouts")
            advice = "call again, or look for the process that holds it (lsof)"
            raise DeadTasksLockTimeout(f"{error}; {advice}") from None
        finally:
            # The core does not log. It only notes that it has found no file.
            if self._letters.has_missed_live_file:
                self._letters.has_missed_live_file = False
                self._report_missing_file()

    def _report_missing_file(self) -> None:
        """Warn once that the file was deleted. A new store has no file yet, and gets no warning."""
        if self._expects_file:
            self._expects_file = False
            self._stats.count("dead_files_missing")
            store_log.warning("%s", deleted(self._live_path))


def _foreign_lines(path: str) -> str:
    return (
        f"{path!r} contains records of another program or version, which are kept but not listed. "
        "`lychgate inspect` shows them"
    )
