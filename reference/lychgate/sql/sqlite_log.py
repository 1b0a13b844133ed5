"""Guards the write-ahead log of a SQLite database, for as long as one connection is open.

Our writers take turns by an `flock` on the log, from before BEGIN until after COMMIT. SQLite's own
lock for writers is not enough, for two reasons. A task that copies the `-shm` file drops it in the
middle of another thread's commit. And it does not cover the checkpoint with which a COMMIT may end.
Before SQLite 3.51.3, a checkpoint can miss that another connection has just restarted the log, and
mark new commits as copied, which loses them ("the WAL-reset bug"). SQLite keeps no locks on the log
itself, so we may open and close that file freely. The application's connections take no turns, so
`prepare_write` and `secure_write` keep them out with SQLite's own locks.

After a failed fsync, Linux shows a commit in the log that it will never write to the disk. That is
harmless while any connection stays open, because the next commit overwrites it. But a connection
that finds no other one recovers the log, trusts that commit, and appends to it. A power cut then
leaves a hole, and loses all that follows. So we write a recovered log again, whoever has recovered
it. The checkpoint in SQLite's `close` is no cure, because it hides its failure. SQLite's page
"WAL-mode File Format" describes the fields of the index that tell us about a recovery.
"""

from __future__ import annotations

import os
import struct
import time
import weakref
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from lychgate.sql.sqlite_files import as_trouble, errors_as_trouble, lock_within
from lychgate.sql.sqlite_forks import may_lock_index, take_charge
from lychgate.sql.sqlite_locks import IndexLocks, Presence
from lychgate_core.posix import PosixFs

_INDEX_HEADER = struct.Struct("=16sI76xI28xI")
_LOG_HEADER_BYTES = 32
_FRAME_HEADER_BYTES = 24
_CHUNK_BYTES = 1 << 20
_CHECKPOINT_WAIT_S = 0.001


class Progress(NamedTuple):
    """What the index says about the log. The numbers count frames."""

    version: bytes  # This includes iChange, which each commit raises.
    length: int  # SQLite calls this mxFrame.
    copied: int  # This is nBackfill. Checkpoints have copied these frames into the database.
    attempted: int  # This is nBackfillAttempted.


class Log:
    """The log of a database that a connection has just read. Its methods raise `Trouble`."""

    def __init__(self, database: str) -> None:
        self._database = database
        self._path = f"{database}-wal"
        self._fs = PosixFs()
        self._has_turn = False

        with errors_as_trouble(self._path):
            self.fd = os.open(self._path, os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC)
            try:
                self._presence = Presence(database, below_fd=self.fd)
            except BaseException:
                os.close(self.fd)
                raise

        self._index_locks = IndexLocks(self._presence.index_fd)
        self._may_lock_index = may_lock_index(database)

        # A program may drop its backend, or exit, without `close`. Its other handlers of the exit
        # may still write after ours has run, so the descriptor stays open then.
        self._finalizers = [
            _Finalizer(self, self._index_locks.release, at_exit=False),
            _Finalizer(self, self._presence.hand_back, at_exit=True),
            _Finalizer(self, partial(os.close, self.fd), at_exit=False),
        ]

    def take_turn(self, wait_s: float) -> bool:
        """Shut out our other writers until `end_turn`. Return False if that takes too long."""
        take_charge(self._database)
        try:  # Each write passes here, and `errors_as_trouble` would cost more than the lock.
            self._has_turn = lock_within(self._fs, self.fd, wait_s)
        except OSError as error:
            raise as_trouble(error, self._path) from error
        return self._has_turn

    def progress(self) -> Progress:
        try:
            header = os.pread(self._presence.index_fd, _INDEX_HEADER.size, 0)
        except OSError as error:
            raise as_trouble(error, self._path) from error
        return Progress(*_INDEX_HEADER.unpack(header))

    def prepare_write(self) -> Progress | None:
        """Return the argument for `secure_write`. After None, the caller must try again."""
        before = self.progress()
        will_restart_log = 0 < before.length == before.copied
        if will_restart_log and self._may_lock_index:
            with errors_as_trouble(self._path):
                if not self._index_locks.keep_out_checkpoints():
                    time.sleep(_CHECKPOINT_WAIT_S)
                    return None
        return before

    def secure_write(self, before: Progress) -> bool:
        """After BEGIN IMMEDIATE, keep the application's writers out until `end_turn`.

        Return False if the caller must begin again, because another connection has come between.
        """
        if not self._may_lock_index:
            return True

        try:
            # SQLite may have lost its lock before we copied it, and then have missed a commit.
            return self._index_locks.copy_write_lock() and self.progress() == before
        except OSError as error:
            raise as_trouble(error, self._path) from error

    def is_spent(self) -> bool:
        """Return True if the database has all that the log has, and nobody has begun to read it."""
        progress = self.progress()
        with errors_as_trouble(self._path):
            return progress.length == progress.copied and not self._index_locks.has_first_reader()

    def end_turn(self) -> None:
        if not self._has_turn:
            return
        try:
            self._index_locks.release()
            self._fs.unlock(self.fd)
        except OSError as error:
            raise as_trouble(error, self._path) from error
        self._has_turn = False

    def make_durable(self, page_bytes: int) -> bool:
        """Write the frames that a failed fsync may have dropped. Return False if there are none.

        The caller must be in a read transaction, which keeps writers from restarting the log.
        """
        # Each connection asks, because once in each process would lose a task if another process's
        # fsync failed in between. Nor can we skip the bytes that we have made durable before,
        # because a repeated transaction can write the same bytes again, and then fail its fsync.
        # A rewrite at every connect would make a small task copy the whole log of a large import.
        # A recovery sets `attempted` to the length of the log, and a checkpoint catches up.
        progress = self.progress()
        if progress.attempted <= progress.copied:
            return False

        size = _LOG_HEADER_BYTES + progress.attempted * (_FRAME_HEADER_BYTES + page_bytes)
        with errors_as_trouble(self._path):
            self._write_again(size)
            try:
                self._fs.fsync(self.fd)
            except OSError:
                # Pages were dropped again, and the checkpoint in SQLite's `close` must not trust
                # them. Half of it would change pages of the database that the log cannot restore.
                self._write_again(size)
                raise
        return True

    def _write_again(self, size: int) -> None:
        """Write the start of the log over itself, so that the next fsync covers it."""
        offset = 0
        while chunk := os.pread(self.fd, min(_CHUNK_BYTES, size - offset), offset):
            offset += os.pwrite(self.fd, chunk, offset)

    def close(self) -> None:
        """Give up all locks. The connection must close afterwards, and outside a transaction."""
        try:
            self.end_turn()
        finally:
            for finalizer in self._finalizers:
                finalizer.run()


class _Finalizer:
    """Runs a step once: when asked to, when its owner is collected, or perhaps at the exit."""

    def __init__(self, owner: object, step: Callable[[], None], at_exit: bool) -> None:
        self._step: Callable[[], None] | None = step
        self._pid = os.getpid()
        weakref.finalize(owner, self.run).atexit = at_exit

    def run(self) -> None:
        step, self._step = self._step, None
        if step is not None and os.getpid() == self._pid:  # A child may share its parent's locks.
            with suppress(OSError):  # Every lock ends with its descriptor at the latest.
                step()
