"""The `Fs` port: every call that the engine makes on the outside world, and nothing else.

Rules of this file
  * A method is one call: it happens or it raises `OSError`; no method retries or loops.
  * Descriptors are small integers bound to inodes, never to paths. An advisory lock (`try_lock`)
    belongs to the open file description, as `flock(2)` has it.
  * The methods of `Facts` are not steps: they change nothing, and a trace does not show them.
    Everything else is a step and has exactly one `Op` class in `steps.py`.

Two implementations: `os_fs.OsFs` on the real system, and the simulated file system of the
simulator. Source of the semantics: POSIX.1-2024 and the Linux manual pages of the calls named
below.
"""

from __future__ import annotations

from typing import Protocol

from lychgate.core.fs import OpenMode, Status
from lychgate.delivery.programs.mutex import Bell


class Facts(Protocol):
    """What a program may know of the world without taking a step."""

    def resolve(self, path: str) -> str:
        """The absolute path with every symlink followed, existing or not (D27, W14)."""

    def is_resized(self, fd: int) -> bool:
        """Whether somebody else has changed the size of an open file (D37)."""

    def now(self) -> float:
        """Wall-clock time."""

    def elapsed(self) -> float:
        """Seconds since some moment of this machine; never goes back (U11)."""

    def random(self, size: int) -> bytes:
        """`size` unpredictable bytes."""

    def pid(self) -> int:
        """The process id; a change tells an object that it was carried through a fork (D23)."""

    def boot(self) -> str:
        """An id that is new after every host crash, at most 48 ASCII characters."""


class Fs(Facts, Protocol):
    """One method, one call. Sizes and offsets are bytes, times are seconds since the Unix epoch."""

    def open(self, path: str, mode: OpenMode) -> int:
        """`open(2)` with O_CLOEXEC; only regular files (others raise `OSError`)."""

    def close(self, fd: int) -> None:
        """`close(2)`; closing the last descriptor of a description frees its lock."""

    def read(self, fd: int, offset: int, size: int) -> bytes:
        """`pread(2)`: up to `size` bytes, `b""` at the end of the file."""

    def append(self, fd: int, data: bytes) -> int:
        """`write(2)` at the end of the file; may write fewer bytes than given. Bytes written."""

    def overwrite(self, fd: int, offset: int, data: bytes) -> int:
        """`pwrite(2)`: in place; may write fewer bytes than given. Bytes written."""

    def truncate(self, fd: int, size: int) -> None:
        """`ftruncate(2)`. ESTALE if the file `is_resized`, which the call would hide."""

    def fsync(self, fd: int) -> None:
        """`fsync(2)`, F_FULLFSYNC on macOS (F1).

        ESTALE when the path by which the file was opened no longer leads to it: such an fsync would
        protect nothing that the next start finds (D37). The same if the file `is_resized`.
        """

    def status(self, fd: int) -> Status:
        """`fstat(2)`."""

    def set_owner(self, fd: int, mode: int, uid: int, gid: int) -> None:
        """`fchmod(2)`, and `fchown(2)` where permitted (D27)."""

    def is_named(self, fd: int, path: str) -> bool:
        """Whether `path` (not followed) names the inode behind `fd`: `lstat(2)`, `fstat(2)`."""

    def try_lock(self, fd: int) -> bool:
        """`flock(LOCK_EX | LOCK_NB)`: False when another description holds the lock."""

    def unlock(self, fd: int) -> None:
        """`flock(LOCK_UN)`."""

    def fsync_dir(self, path: str) -> None:
        """Open the directory, `fsync(2)` it, close it."""

    def rename(self, old: str, new: str) -> None:
        """`rename(2)` inside one directory; atomic (F1)."""

    def unlink(self, path: str) -> None:
        """`unlink(2)`."""

    def make_dir(self, path: str) -> None:
        """`mkdir(2)`, mode 0700."""

    def list_dir(self, path: str) -> list[str]:
        """The names in a directory, sorted."""

    def sleep(self, seconds: float, bell: Bell | None = None) -> None:
        """Let `seconds` pass, or less if the bell rings.

        The only call that waits for something other than the disk (D14).
        """
