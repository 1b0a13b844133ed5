"""The errors that can be injected into a simulated process.

A `SimulatedFault` is one of these:
  * An error (`code`). The call fails without an effect, with two exceptions. A write may first
    return after `keep` bytes, and the next write then fails. A failed fsync may lose the data that
    was not yet durable, as `loss` says.
  * A short read or write (`keep`, with `code` 0). It transfers fewer bytes, and reports no error.

Real systems do all of these, so the engine must survive them. Some file systems, such as ext4 with
data=journal, report a lost write only at the *next* fsync. No program can survive that, so it is
left to the file-system models with lying flushes (`powercut/models.py`).
"""

from __future__ import annotations

import enum
import errno
from dataclasses import dataclass

NEVER = 1 << 62
"""A call number that no run reaches."""


class Loss(enum.Enum):
    """The effect of a failed fsync on the data that was not yet durable."""

    KEPT = "kept"  # The data stays dirty, so a later fsync writes it.
    CLEAN = "clean"  # The cache still shows the data, but no fsync will write it (ext4, xfs).
    REVERTED = "reverted"  # The data disappears from the cache too (btrfs).


class Lasting(enum.Enum):
    """The duration of an injected error."""

    ONCE = "once"
    CALL = "call"  # Every later call with the same name fails too.
    ALL = "all"  # Every later call fails too.


@dataclass(frozen=True, slots=True)
class SimulatedFault:
    """One error that is injected into one process."""

    at: int
    """The number of the call that fails. Each process counts its calls from 1."""
    code: int = 0
    """The errno, or 0 if the call reports no error."""
    keep: int = 0
    """The number of bytes after which a read or a write returns early, unless it is 0."""
    lasting: Lasting = Lasting.ONCE
    loss: Loss = Loss.CLEAN
    lost: int = -1
    """A bit mask of the dirty blocks or names that a failed fsync loses. -1 means all."""

    def __str__(self) -> str:
        what = errno.errorcode.get(self.code, "short") if self.code else f"short by {self.keep}"
        extra = "" if self.loss is Loss.CLEAN else f", {self.loss.value}"
        return f"{what} at call {self.at} ({self.lasting.value}{extra})"


SYNC_CALLS = frozenset(("fsync", "fsync_dir"))
"""The calls whose failure may lose data that was not yet durable."""
