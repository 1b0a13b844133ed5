"""A removal from a large store copies without the lock, so adds go on (D40, spec/LargeRemoval.tla).

    under the lock      open the live file, and create staging
    without the lock    copy the existing records, as a reader would (D36), and fsync the copy
    under the lock      copy the new records, fsync, and publish

Rules of this file
  * A removal holds `flock` on the live file, so a second one waits for it.
  * If the flag is dirty, or somebody has replaced or overwritten a file (D37), it copies under the
    lock after all. That copy repairs the store, and needs space only for the records that stay.
  * Both files stay open until the lock is free, because the last close of a large file takes long.
"""

from __future__ import annotations

import errno
from contextlib import suppress
from functools import partial
from zlib import crc32

from lychgate.core import lock
from lychgate.core.io import read_all
from lychgate.core.op import StepError, with_undo
from lychgate.core.steps import (
    CheckData,
    CloseData,
    CloseStaging,
    CopyTry,
    CopyUnlock,
    EmptyStaging,
    FsyncStaging,
    MatchOwner,
    ReadLastLine,
    Sleep,
    StatData,
    UnlinkStaging,
)
from lychgate.disk.copiers import Dropping
from lychgate.disk.dead_tasks import CHUNK_BYTES, Attempt, DeadStore, InTurn, Snapshot
from lychgate.disk.lines import windows_backward
from lychgate.errors import DeadTasksLockTimeout, StorageError

LARGE_BYTES = 4 * 1024 * 1024
"""The largest file that a removal copies under the lock, which saves an fsync."""


class Removal(Snapshot):
    """The files of a removal, and how far it came."""

    staging: int | None = None
    checksum = 0  # while the line before `end` is the same, all new records stand behind it
    has_rival = False  # another removal has locked the live file
    is_final = False  # it can no longer be undone: the copy may be the live file

    async def close(self) -> None:
        """Safe to repeat. A failure changes nothing for the caller: a failed close has closed."""
        if self.fd is None:
            return
        with suppress(StepError):
            await CopyUnlock(self.fd)  # unlike a close, this can be repeated after an interrupt
        if self.staging is not None:
            with suppress(StepError):
                if not self.is_final:  # its name may belong to another call by now
                    await EmptyStaging(self.staging, 0)
            with suppress(StepError):
                fd, self.staging = self.staging, None
                await CloseStaging(fd)
        with suppress(StepError):
            fd, self.fd = self.fd, None
            await CloseData(fd)


class LargeDeadStore(DeadStore):
    """The store for files of any size."""

    async def _remove(self, dropping: Dropping, in_turn: InTurn) -> None:
        sleeps = lock.sleeps(self._facts)
        while self._facts.size(self._live) > LARGE_BYTES:
            removal = await self._try_removal(dropping, in_turn)
            if removal.is_final:
                return
            if not removal.has_rival:
                dropping.reset()
                break
            if not dropping.waits or next(sleeps, None) is None:
                self._stats.count("lock_timeouts", dropping.waits)
                raise DeadTasksLockTimeout(
                    f"another removal is still copying {self._live}; "
                    "call again, or look for the process that has it open (lsof)"
                )
            await Sleep(lock.LOCK_SLEEP_S)  # never shorter: each attempt takes the lock from adds
        await DeadStore._remove(self, dropping, in_turn)

    async def _try_removal(self, dropping: Dropping, in_turn: InTurn) -> Removal:
        """Unless the result is final, the store is unchanged."""
        removal = Removal()

        async def steps() -> None:
            await in_turn(lambda: self._locked(partial(self._begin, removal)))
            if removal.fd is not None and removal.staging is not None:
                await self._copy_part(removal.fd, removal.staging, dropping, 0, removal.end)
                await FsyncStaging(removal.staging)
                await in_turn(lambda: self._locked(partial(self._end, removal, dropping)))
            await removal.close()

        try:
            await self._reporting(with_undo(steps(), removal.close), [])
        except StorageError as error:  # ESTALE: somebody has replaced or resized a file
            if error.errno != errno.ESTALE or removal.is_final:
                raise
        return removal

    async def _begin(self, removal: Removal, attempt: Attempt) -> None:
        if await self._lock.is_clean(attempt.held):
            await self._look(removal)
        if removal.fd is not None:
            removal.has_rival = not await CopyTry(removal.fd)
            if not removal.has_rival:
                removal.checksum = await _last_line_checksum(removal.fd, removal.end)
                removal.staging = await self._create_staging()

    async def _end(self, removal: Removal, dropping: Dropping, attempt: Attempt) -> None:
        live, staging = removal.fd, removal.staging
        assert live is not None and staging is not None, "the removal has begun"
        if not await self._lock.is_clean(attempt.held) or not await CheckData(live, self._live):
            return
        checksum = await _last_line_checksum(live, removal.end)
        if checksum != removal.checksum or dropping.scanner.torn_bytes:
            return  # somebody has overwritten the file: even if it is restored, the copy is torn
        status = await StatData(live)
        await MatchOwner(staging, status.mode, status.uid, status.gid)
        await self._copy_part(live, staging, dropping, removal.end, status.size)
        await FsyncStaging(staging)
        if not dropping.count:
            await UnlinkStaging(self._staging)
            removal.is_final = True
            return
        await self._lock.set_mark(attempt.held)
        removal.is_final = True
        await self._commit(attempt, dropping)


async def _last_line_checksum(fd: int, end: int) -> int:
    """The CRC of the chunks that hold the last line before `end`."""
    checksum = 0
    for offset, length in windows_backward(end, CHUNK_BYTES):
        chunk = await read_all(ReadLastLine, fd, offset, length)
        checksum = crc32(chunk, checksum)
        if b"\n" in chunk[: end - offset - 1]:  # apart from the line's own newline
            break
    return checksum
