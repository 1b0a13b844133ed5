"""Partial-order reduction, which finds the pauses that would only repeat one that was tried.

After the others have acted, worker 1 goes on. If its system call only looks at a file that they
have left alone, the order does not matter: a pause after that call gives the same run. A worker can
also unlock with `close` or write through a map, which the injector does not hold. So we compare the
files and the worker's locks, and do not rely on the name of the call alone.

Nor does the injector hold `fstat` or `lseek`, with which a worker can look at any file that it has
open. So no call commutes with a pause in which the others have changed such a file.
"""

from __future__ import annotations

import os
import stat
from pathlib import Path

from lychgate_conformance.execution.injector import SystemCall
from lychgate_conformance.linux import procfs

_LOOKS = ("read", "stat", "open", "access", "getdents")
"""The name of a call that may change nothing contains one of these."""
_BYTES_MAX = 1 << 20


class Pause:
    """The files and locks around a pause. Create it before the others act, and then `resume` it."""

    def __init__(self, root: Path, thread: int) -> None:
        self._root = root
        self._thread = thread
        self._locks = procfs.locks(thread)
        self._open = {os.path.relpath(path, root) for path in procfs.open_paths(thread)}
        self._before = self._after = _files(root)

    def resume(self) -> None:
        """Take a snapshot of the files after the other workers have acted."""
        self._after = _files(self._root)

    def commutes_with(self, call: SystemCall) -> bool:
        """Tell whether other workers might as well have acted after a call that has returned."""
        if not (self._before and self._after):
            return False  # One of the snapshots around the pause has failed.
        if any(self._before.get(path) != self._after.get(path) for path in self._open):
            return False  # The others have changed a file that the paused worker has open.

        # Nobody can observe an fsync, or a look at a file that the others have left alone.
        is_left_alone = self._before.get(call.path) == self._after.get(call.path)
        only_looks = any(part in call.name for part in _LOOKS)
        is_independent = "sync" in call.name or (is_left_alone and only_looks)
        if not is_independent:
            return False

        # The injector does not see every call, so check that the worker has really changed nothing.
        return procfs.locks(self._thread) == self._locks and _files(self._root) == self._after


def _files(root: Path) -> dict[str, object]:
    """Return the content and main attributes of each path, or nothing if one cannot be read."""
    snapshot: dict[str, object] = {}
    paths = ["."]
    try:
        for path in paths:  # Each directory appends its entries, so this walks the whole tree.
            full_path = f"{root}/{path}"
            status = os.lstat(full_path)

            content: list[str] | bytes
            if stat.S_ISDIR(status.st_mode):
                content = sorted(os.listdir(full_path))
                paths += [f"{path}/{name}".removeprefix("./") for name in content]
            elif stat.S_ISREG(status.st_mode) and status.st_size <= _BYTES_MAX:
                content = procfs.read(full_path, status.st_size)
            else:
                return {}  # This is a special file, or one that is too large to compare.
            snapshot[path] = status.st_ino, status.st_mode, status.st_mtime_ns, content
    except OSError:  # A worker that waits for a lock has just removed a file.
        return {}
    return snapshot
