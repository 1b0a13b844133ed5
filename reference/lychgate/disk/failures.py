"""The core raises `OSError`. A caller of `Disk` gets an error that says what became of its call."""

from __future__ import annotations

import errno
from collections.abc import Callable

from lychgate.errors import LychgateError, StorageError

_NO_ROOM = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


class Reporting:
    """Turns an `OSError` in its `with` block into a `StorageError`.

    `action` and `path` are for the message. `definite` says that a block which fails has certainly
    changed nothing. If there was no room, `needs` returns the free bytes that the next try needs.
    """

    def __init__(
        self, action: str, path: str, definite: bool = True, needs: Callable[[], int] | None = None
    ) -> None:
        self._action = action
        self._path = path
        self.definite = definite
        self._needs = needs

    def __enter__(self) -> Reporting:
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        # An error without errno is not that of a system call, and passes through. It is the
        # core's `LockTimeout`, or comes from a signal handler of the caller.
        if not isinstance(error, OSError) or not error.errno or isinstance(error, LychgateError):
            return

        action = self._action
        if self._needs is not None and error.errno in _NO_ROOM:
            needed_bytes = self._needs()
            if needed_bytes:
                action += f", which needs {needed_bytes:,} free bytes,"

        path = str(error.filename or self._path)
        raise StorageError(action, error, path, self.definite) from error
