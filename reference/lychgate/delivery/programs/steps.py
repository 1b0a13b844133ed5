"""The steps of the delivery queue on its directory and its lock file, and the shapes of all steps.

One class is one action of spec/delivery/Delivery.tla, and makes one call on the port.
"""

from __future__ import annotations

from typing import ClassVar

from lychgate.core.fs import OpenMode
from lychgate.delivery.programs.fs import Fs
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


# --- directories ------------------------------------------------------------------------------


@step
class MakeDir(Op[None]):
    path: str

    def perform(self, fs: Fs) -> None:
        fs.make_dir(self.path)


class FsyncParent(_FsyncDir):
    """Makes a directory that was just made durable in its parent (D22)."""


# --- the lock file ----------------------------------------------------------------------------


class OpenLock(_Open):
    _mode = OpenMode.LOCK


class LockTry(_TryLock):
    """One attempt on the lock, which never waits."""


class CheckLock(_IsNamed): ...


class ReadMark(_Read):
    """Reads the dirty flag: was the last change finished, in this boot, with no failure (D32)?"""


class SetMark(_Overwrite):
    """Marks the store unfinished, before the first change of an operation."""


class ClearMark(_Overwrite):
    """Marks the store finished: everything before it is durable, names included."""


class CloseLock(_Close): ...
