"""The core raises `OSError`. A caller of `Disk` gets an error that says what became of its call."""

from __future__ import annotations

from lychgate.errors import LychgateError, StorageError


class Reporting:
    """Turns an `OSError` in its `with` block into a `StorageError` (F2).

    `action` and `path` are for the message. `definite` says that a block which fails has certainly
    changed nothing.
    """

    def __init__(self, action: str, path: str, definite: bool = True) -> None:
        self._action = action
        self._path = path
        self.definite = definite

    def __enter__(self) -> Reporting:
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        # An error without errno is not that of a system call, and passes through. It is the
        # core's `LockTimeout`, or comes from a signal handler of the caller.
        if isinstance(error, OSError) and error.errno and not isinstance(error, LychgateError):
            path = str(error.filename or self._path)
            raise StorageError(self._action, error, path, self.definite) from error
