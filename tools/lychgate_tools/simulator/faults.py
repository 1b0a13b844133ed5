"""Describes an injected error, and lists the errors that each system call can return.

A `SimulatedFault` is one of these:
  * An error (`code`). The call fails without an effect, with two exceptions. A write may first
    return after `keep` bytes, and the next write then fails. A failed fsync may lose the data that
    was not yet durable, as `loss` says.
  * A short read or write (`keep`, with `code` 0). It transfers fewer bytes, and reports no error.
  * A cancellation (`cancels`). The call succeeds or fails as above, but the caller gets the
    cancellation, and learns neither the result nor the error.

Real systems do all of these, so the engine must survive them (F2, W9). Some file systems, such as
ext4 with data=journal, report a lost write only at the *next* fsync. No program can survive that,
so it is left to the file-system models with lying flushes (`crash/models.py`).
"""

from __future__ import annotations

import enum
import errno
from dataclasses import dataclass

NEVER = 1 << 62
"""No run reaches this call number."""


class Loss(enum.Enum):
    """Describes what a failed fsync does to the data that was not yet durable."""

    KEPT = "kept"  # The data stays dirty, so a later fsync writes it.
    CLEAN = "clean"  # The cache still shows the data, but no fsync will write it (ext4, xfs).
    REVERTED = "reverted"  # The data disappears from the cache too (btrfs).


class Lasting(enum.Enum):
    """Describes how long an injected error lasts."""

    ONCE = "once"
    CALL = "call"  # Every later call with the same name fails too.
    ALL = "all"  # Every later call fails too.


@dataclass(frozen=True, slots=True)
class SimulatedFault:
    """Describes one error that is injected into one process."""

    at: int
    """This is the number of the call that fails. Each process counts its calls from 1."""
    code: int = 0
    keep: int = 0
    lasting: Lasting = Lasting.ONCE
    loss: Loss = Loss.CLEAN
    lost: int = -1
    """This is a bit mask of the dirty blocks or names that a failed fsync loses. -1 means all of
    them.
    """
    cancels: bool = False

    def __str__(self) -> str:
        what = errno.errorcode.get(self.code, "short") if self.code else f"short by {self.keep}"
        if self.cancels:
            what = f"cancellation, {what}" if self.code else "cancellation"
        extra = "" if self.loss is Loss.CLEAN else f", {self.loss.value}"
        return f"{what} at call {self.at} ({self.lasting.value}{extra})"


_IO = (errno.EIO,)
_PATH = (errno.EACCES, errno.EIO, errno.ENOMEM)
_SPACE = (errno.ENOSPC, errno.EDQUOT)

CALL_ERRORS: dict[str, tuple[int, ...]] = {
    "open": (*_PATH, *_SPACE, errno.EMFILE, errno.ENFILE, errno.EROFS, errno.EINTR, errno.EPERM),
    "close": (*_IO, *_SPACE, errno.EINTR),
    "read": (*_IO, errno.EINTR),
    "append": (*_IO, *_SPACE, errno.EFBIG, errno.EINTR, errno.EROFS),
    "overwrite": (*_IO, *_SPACE, errno.EFBIG, errno.EINTR, errno.EROFS),
    "truncate": (*_IO, *_SPACE, errno.EFBIG, errno.EINTR, errno.EPERM, errno.EROFS),
    "fsync": (*_IO, *_SPACE, errno.EROFS, errno.EINTR),
    "status": (*_IO, errno.ENOMEM),
    "set_owner": (*_IO, errno.EPERM, errno.EROFS),
    "is_named": _PATH,
    "try_lock": (errno.EINTR, errno.ENOLCK),
    "unlock": (errno.EINTR, errno.ENOLCK),
    "fsync_dir": (*_PATH, *_SPACE, errno.EMFILE, errno.ENFILE, errno.EINTR),
    "rename": (*_PATH, *_SPACE, errno.EROFS, errno.EPERM, errno.EBUSY),
    "unlink": (*_PATH, errno.EROFS, errno.EPERM, errno.EBUSY),
    "make_dir": (*_PATH, *_SPACE, errno.EROFS, errno.EMLINK),
    "list_dir": (*_PATH, errno.EMFILE, errno.ENFILE),
    "sleep": (),
}
"""Each call of the port can return these errors for reasons outside the program (F2)."""

SHORT_CALLS = frozenset(("read", "append", "overwrite"))
"""These calls may transfer fewer bytes than they were asked to."""

SYNC_CALLS = frozenset(("fsync", "fsync_dir"))
"""If one of these calls fails, data that was not yet durable may be lost."""
