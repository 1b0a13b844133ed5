"""The lock that excludes a second instance (L3), with a dirty flag that records a clean end.

The same steps and the same dirty flag as the dead-task store's (`programs/lock.py`), held for
the life of an instance. One attempt, no waiting: the second process is told. The lock excludes
processes, and instances of one process; it is no thread lock (L13).
"""

from __future__ import annotations

import errno

from lychgate.core.lock import DIRTY_FLAG, clean_flag
from lychgate.delivery.errors import DeliveryLocked
from lychgate.delivery.programs.fs import Facts
from lychgate.delivery.programs.op import StepError, with_undo
from lychgate.delivery.programs.steps import (
    CheckLock,
    ClearMark,
    CloseLock,
    LockTry,
    OpenLock,
    ReadMark,
    SetMark,
)

_ATTEMPTS_MAX = 100  # somebody replaces the lock file again and again


class InstanceLock:
    """The lock of one directory, as one instance holds it."""

    def __init__(self, path: str, facts: Facts) -> None:
        self._path = path
        self._facts = facts
        self._fd: int | None = None
        self.is_trusted = False  # the last instance ended cleanly, in this boot
        self.is_used = False  # some instance ended cleanly here, so there is a queue (L16)

    @property
    def held(self) -> bool:
        return self._fd is not None

    async def take(self) -> None:
        """Take the lock and read the dirty flag. Raises DeliveryLocked if it is taken."""
        for _ in range(_ATTEMPTS_MAX):
            self._fd = await OpenLock(self._path)
            named = await with_undo(self._attempt(self._fd), self.release)
            if named:
                mark = await with_undo(self._read(self._fd), self.release)
                self.is_trusted = mark == clean_flag(self._facts.boot())
                self.is_used = mark.startswith(b"clean ")
                return
            await self.release()
        raise DeliveryLocked(f"somebody keeps replacing {self._path}")

    async def _attempt(self, fd: int) -> bool:
        if not await LockTry(fd):
            raise DeliveryLocked(f"another instance has {self._path}; close it first (lsof)")
        return await CheckLock(fd, self._path)

    async def _read(self, fd: int) -> bytes:
        return await ReadMark(fd, 0, len(DIRTY_FLAG))

    async def mark_unfinished(self) -> None:
        """Before the first change."""
        assert self._fd is not None
        await _write(SetMark(self._fd, DIRTY_FLAG))

    async def mark_clean(self) -> None:
        """After the last change is durable."""
        assert self._fd is not None
        await _write(ClearMark(self._fd, clean_flag(self._facts.boot())))

    async def release(self) -> None:
        """Closing the only descriptor frees the lock. Safe to repeat."""
        if self._fd is None:
            return
        fd, self._fd = self._fd, None
        try:
            await CloseLock(fd)
        except StepError:
            pass  # a failed close(2) has closed the descriptor all the same


async def _write(op: SetMark | ClearMark) -> None:
    """A flag that is written in part is dirty, and the instance must know."""
    if await op != len(DIRTY_FLAG):
        raise StepError(op.action, OSError(errno.EIO, "short write to the lock file"))
