"""The steps of the engine: the table that spec, engine and docs share.

Rules of this file
  * One class, one action of the spec (`spec/*.tla`), one call on the port. `lychgate check` and the
    tidy test compare this table with the actions of the spec and the labels of the docs.
  * Steps are grouped by the file they touch: lock file, dead-task data, staging, WAL, directory.
  * What a program does with a result is not here but in `lock.py`, `disk/dead_tasks.py` and
    `disk/wal.py`.
"""

from __future__ import annotations

from typing import ClassVar

from lychgate.core.fs import OpenMode, Status
from lychgate.delivery.programs.fs import Fs
from lychgate.delivery.programs.mutex import Bell
from lychgate.delivery.programs.op import Op, step

# --- generic shapes ---------------------------------------------------------------------------


@step
class _Open(Op[int]):
    path: str
    _mode: ClassVar[OpenMode] = OpenMode.READ

    def perform(self, fs: Fs) -> int:
        return fs.open(self.path, self._mode)


@step
class _Close(Op[None]):
    fd: int

    def perform(self, fs: Fs) -> None:
        fs.close(self.fd)


@step
class _Read(Op[bytes]):
    """Up to `size` bytes from `offset`; fewer mean the end of the file."""

    fd: int
    offset: int
    size: int

    def perform(self, fs: Fs) -> bytes:
        return fs.read(self.fd, self.offset, self.size)


@step
class _Append(Op[int]):
    """Bytes written, which may be fewer than given (F2)."""

    fd: int
    data: bytes

    def perform(self, fs: Fs) -> int:
        return fs.append(self.fd, self.data)


@step
class _Truncate(Op[None]):
    fd: int
    size: int

    def perform(self, fs: Fs) -> None:
        fs.truncate(self.fd, self.size)


@step
class _Fsync(Op[None]):
    fd: int
    waits_for_disk = True

    def perform(self, fs: Fs) -> None:
        fs.fsync(self.fd)


@step
class _FsyncDir(Op[None]):
    path: str
    waits_for_disk = True

    def perform(self, fs: Fs) -> None:
        fs.fsync_dir(self.path)


@step
class _Unlink(Op[None]):
    path: str

    def perform(self, fs: Fs) -> None:
        fs.unlink(self.path)


@step
class _TryLock(Op[bool]):
    """True when the lock is now held, False when another description holds it."""

    fd: int

    def perform(self, fs: Fs) -> bool:
        return fs.try_lock(self.fd)


@step
class _Unlock(Op[None]):
    fd: int

    def perform(self, fs: Fs) -> None:
        fs.unlock(self.fd)


@step
class _IsNamed(Op[bool]):
    """Whether the path still names the locked inode (D24, W11)."""

    fd: int
    path: str

    def perform(self, fs: Fs) -> bool:
        return fs.is_named(self.fd, self.path)


@step
class _Overwrite(Op[int]):
    fd: int
    data: bytes

    def perform(self, fs: Fs) -> int:
        return fs.overwrite(self.fd, 0, self.data)


# --- waiting and directories ------------------------------------------------------------------


@step
class Sleep(Op[None]):
    """Wait between two attempts on a lock, or for a turn; the only step that yields to other
    callers (D14). A bell ends it early."""

    seconds: float
    bell: Bell | None = None

    def perform(self, fs: Fs) -> None:
        fs.sleep(self.seconds, self.bell)


@step
class MakeDir(Op[None]):
    path: str

    def perform(self, fs: Fs) -> None:
        fs.make_dir(self.path)


class FsyncParent(_FsyncDir):
    """Makes a directory that was just made durable in its parent (D22)."""


# --- the lock file (DeadTasks.tla) -------------------------------------------------------


class OpenLock(_Open):
    _mode = OpenMode.LOCK


class LockTry(_TryLock):
    """One attempt on the dead-task lock. The flag in memory is already held (D15)."""


class CheckLock(_IsNamed): ...


class ReadMark(_Read):
    """Reads the dirty flag: was the last change finished, in this boot, with no failure (D32)?"""


class SetMark(_Overwrite):
    """Marks the store unfinished, before the first change of an operation."""


class ClearMark(_Overwrite):
    """Marks the store finished: everything before it is durable, names included."""


class Unlock(_Unlock): ...


class CloseLock(_Close): ...


# --- dead-task data and staging (DeadTasks.tla) ------------------------------------------


class OpenData(_Open):
    """Opens the live file by its path; only ever under the lock, never kept (D13)."""

    _mode = OpenMode.APPEND


@step
class StatData(Op[Status]):
    fd: int

    def perform(self, fs: Fs) -> Status:
        return fs.status(self.fd)


class ReadTail(_Read):
    """Reads backward for the last newline (D11)."""


class TruncateTail(_Truncate): ...


class AppendRecord(_Append): ...


class FsyncData(_Fsync): ...


class CloseData(_Close): ...


class ReadLive(_Read):
    """Reads the live file: to copy it, or, without the lock, to list and to find."""

    waits_for_disk = True


class CreateStaging(_Open):
    """A new inode every time: a reused one could show its old bytes after a crash (D29)."""

    _mode = OpenMode.CREATE_NEW


class UnlinkStaging(_Unlink): ...


@step
class MatchOwner(Op[None]):
    """Gives staging the live file's mode and owner (D27)."""

    fd: int
    mode: int
    uid: int
    gid: int

    def perform(self, fs: Fs) -> None:
        fs.set_owner(self.fd, self.mode, self.uid, self.gid)


class WriteStaging(_Append): ...


class FsyncStaging(_Fsync): ...


class CloseStaging(_Close): ...


@step
class RenameStaging(Op[None]):
    staging: str
    live: str

    def perform(self, fs: Fs) -> None:
        fs.rename(self.staging, self.live)


class FsyncDir(_FsyncDir):
    """Makes the live name durable."""


# --- the WAL (spec/wal/Wal.tla) -------------------------------------------------------------------


@step
class ListWals(Op[list[str]]):
    path: str

    def perform(self, fs: Fs) -> list[str]:
        return fs.list_dir(self.path)


class ClaimOpen(_Open):
    """Opens a file that another process may own, or may have left."""


class ClaimTry(_TryLock): ...


class ClaimCheck(_IsNamed):
    """A lock won on an unlinked file is worth nothing (W11)."""


class ReadWal(_Read): ...


class CreateWal(_Open):
    _mode = OpenMode.CREATE_NEW


class OwnTry(_TryLock):
    """Locks a file that was just created; never waits (W11)."""


class OwnCheck(_IsNamed):
    """Between creation and lock another process may have taken and unlinked the new file."""


class AppendWal(_Append): ...


class TruncateWal(_Truncate):
    """Takes back the bytes of an append that failed part way (W6)."""


class CopyWal(_Append):
    """Writes a batch of live records into the new file: rotation and merging (W5)."""


class FsyncWal(_Fsync): ...


class FsyncWalDir(_FsyncDir):
    """Makes the names of WAL files durable: one that came, or one that went."""


class UnlinkWal(_Unlink):
    """Before the lock goes: unlink, then close (W11)."""


class CloseWal(_Close): ...
