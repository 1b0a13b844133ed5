"""These helpers inject errors into the real file system, and check that a store is left clean.

`FaultyFs` makes a chosen system call fail, return a short count, or raise an interrupt. A call that
fails has no effect, with two exceptions: `close` still closes the descriptor, as on Linux, and a
*late* interrupt arrives after the call has completed. An fsync is recorded but not made, because no
test here cuts the power, and a slow device would only slow the tests down.
"""

from __future__ import annotations

import errno
import fcntl
import os
import stat
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from lychgate import Disk
from lychgate.disk.os_fs import OsFs
from lychgate_core.fs import OpenMode, Status
from model_tests.engine.call_labels import label_of

R = TypeVar("R")

_DESCRIPTORS_MAX = 512
"""We try this many numbers, because not every system can list the open descriptors."""

ERRNOS = (
    errno.EIO,
    errno.ENOSPC,
    errno.EDQUOT,
    errno.EINTR,
    errno.EMFILE,
    errno.EACCES,
    errno.EROFS,
)
"""The engine must survive each of these errors at any call (F2)."""


@dataclass
class Fault:
    """An error to inject into `count` calls, beginning with call number `first`.

    If `only` is set, only calls of that name are affected.
    """

    first: int
    error: BaseException | None = None
    count: int = 1
    only: str = ""
    late: bool = False
    short: int | None = None


class FaultyFs(OsFs):
    """The real file system with one injected error. `calls` lists the calls since `arm`."""

    def __init__(self) -> None:
        super().__init__()
        self.calls: list[str] = []
        self.steps: list[str] = []
        self.fault: Fault | None = None
        self._left = 0

    def arm(self, fault: Fault | None) -> None:
        self.calls = []
        self.fault = fault
        self._left = fault.count if fault else 0

    def _due(self, name: str) -> Fault | None:
        self.calls.append(name)
        fault = self.fault
        if fault is None or not self._left or len(self.calls) <= fault.first:
            return None
        if fault.only and fault.only != name:
            return None
        self._left -= 1
        return fault

    def _call(self, name: str, call: Callable[..., R], *args: Any) -> R:
        path = self._places[args[0]][0] if args[0] in self._places else str(args[0])
        self.steps.append(label_of(name, path))
        fault = self._due(name)
        if fault is None or fault.error is None:
            return call(*args)
        if fault.late or name == "close":
            call(*args)
        raise fault.error

    def open(self, path: str, mode: OpenMode) -> int:
        return self._call("open", super().open, path, mode)

    def close(self, fd: int) -> None:
        self._call("close", super().close, fd)

    def read(self, fd: int, offset: int, size: int) -> bytes:
        short = self.fault.short if self.fault else None
        size = size if short is None else max(1, min(short, size))
        return self._call("read", super().read, fd, offset, size)

    def append(self, fd: int, data: bytes) -> int:
        short = self.fault.short if self.fault else None
        return self._call("append", super().append, fd, data if short is None else data[:short])

    def overwrite(self, fd: int, offset: int, data: bytes) -> int:
        return self._call("overwrite", super().overwrite, fd, offset, data)

    def truncate(self, fd: int, size: int) -> None:
        self._call("truncate", super().truncate, fd, size)

    def fsync(self, fd: int) -> None:
        self._call("fsync", self._check_place, fd)

    def status(self, fd: int) -> Status:
        return self._call("status", super().status, fd)

    def set_owner(self, fd: int, mode: int, uid: int, gid: int) -> None:
        self._call("set_owner", super().set_owner, fd, mode, uid, gid)

    def is_named(self, fd: int, path: str) -> bool:
        return self._call("is_named", super().is_named, fd, path)

    def try_lock(self, fd: int) -> bool:
        return self._call("try_lock", super().try_lock, fd)

    def unlock(self, fd: int) -> None:
        self._call("unlock", super().unlock, fd)

    def fsync_dir(self, path: str) -> None:
        self._call("fsync_dir", os.stat, path)

    def rename(self, old: str, new: str) -> None:
        self._call("rename", super().rename, old, new)

    def unlink(self, path: str) -> None:
        self._call("unlink", super().unlink, path)

    def make_dir(self, path: str) -> None:
        self._call("make_dir", super().make_dir, path)

    def list_dir(self, path: str) -> list[str]:
        return self._call("list_dir", super().list_dir, path)

    def sleep(self, seconds: float) -> None:
        self._call("sleep", super().sleep, seconds)


class Store:
    """A `Disk` on a `FaultyFs`, with short names for its calls."""

    def __init__(
        self, path: Path, *, frequency: float = 0.0, fs: FaultyFs | None = None, **options: Any
    ) -> None:
        self.path = path
        self.fs = fs or FaultyFs()
        self._options = {"fsync_frequency": frequency, **options}

    def open(self) -> Store:
        """Open the store as a worker does, which adopts all orphans."""
        self._disk = Disk(self.path, fs=self.fs, **self._options)
        self._disk.pending_tasks()
        return self

    @property
    def disk(self) -> Disk:
        """Return the backend, and reset `trace` so that it shows the steps of the next call."""
        self.fs.steps.clear()
        return self._disk

    @property
    def trace(self) -> list[str]:
        return self.fs.steps

    def add(self, task: object, task_id: str | None = None) -> str:
        return self.disk.add_task(task, None, task_id)

    def remove(self, task_id: str) -> None:
        self.disk.remove_task(task_id)

    def pending(self) -> list[str]:
        return [task_id for task_id, _, _ in self.disk.pending_tasks()]

    def add_dead(self, task_id: str, context: object = None) -> None:
        self.disk.add_dead_task(task_id, context, ValueError("no"), "Job", 3)

    def dead(self) -> list[str]:
        return [dead.task_id for dead in self.disk.list_dead_tasks()]

    def remove_dead(self, *task_ids: str) -> int:
        return self.disk.remove_dead_tasks(list(task_ids))

    def stats(self) -> dict[str, int]:
        return self._disk.stats()

    def close(self) -> None:
        self.disk.close()

    def kill(self) -> None:
        """Close all descriptors without any clean-up, as the death of the process would."""
        self.fs.close_all()

    # --- Checks that must pass after any call ----------------------------------------------------

    def data_file(self) -> Path:
        return self.path / "deferred-dead_tasks-0"

    def lock_file(self) -> Path:
        return self.path / "deferred-dead_tasks.lock"

    def temporary_file(self) -> Path:
        return self.path / "deferred-dead_tasks-0.tmp"

    def wal_files(self) -> list[Path]:
        return sorted(self.path.glob("deferred-0-*"))

    def check_clean(self) -> None:
        """Check that the lock is free, and that only WAL files are open (F2)."""
        paths = [self.fs._places[fd][0] for fd in self.fs._fds]
        assert not [path for path in paths if "deferred-0-" not in path]
        assert not self.lock_file().exists() or is_free(self.lock_file())


def stop_after(fs: FaultyFs, last: str, then: Callable[[], object]) -> None:
    """Call `then`, once, as soon as the step `last` has been taken."""
    make = fs._call

    def make_and_stop(name: str, call: Callable[..., object], *args: Any) -> object:
        result = make(name, call, *args)
        if fs.steps[-1] == last:
            delattr(fs, "_call")
            then()
        return result

    setattr(fs, "_call", make_and_stop)


def is_free(path: Path) -> bool:
    """Return True if nobody holds the lock on this file."""
    with open(path, "rb+") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
    return True


def open_files() -> Counter[tuple[int, int]]:
    """Count this process's descriptors of files and directories, by their device and inode."""
    found = Counter[tuple[int, int]]()
    for fd in range(_DESCRIPTORS_MAX):
        try:
            status = os.fstat(fd)
        except OSError:
            continue
        if stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode):
            found[status.st_dev, status.st_ino] += 1
    return found


@contextmanager
def no_leak() -> Iterator[None]:
    """Check that the body closes every descriptor that it opens on a file or a directory."""
    before = open_files()
    yield
    # Fewer descriptors are fine, because another test's garbage may have been collected.
    assert not open_files() - before, "a descriptor has stayed open"


class HeldFs(OsFs):
    """The real file system, except that the fsync of a segment waits for the test and may fail."""

    def __init__(self, error: OSError | None = None) -> None:
        super().__init__()
        self.is_held, self.may_go_on = threading.Event(), threading.Event()
        self._error = error

    def fsync(self, fd: int) -> None:
        if "segment" in self._places[fd][0].rpartition("/")[2]:
            self.is_held.set()
            assert self.may_go_on.wait(30)
            if self._error is not None:
                raise self._error
        super().fsync(fd)
