"""The core raises `OSError`. A caller of `Disk` gets an error that says what became of its call."""

from __future__ import annotations

from collections.abc import Callable

from lychgate.errors import LychgateError, StorageError


class Reporting:
    """Turns an `OSError` in its `with` block into a `StorageError` (F2).

    `action` and `path` are for the message. `is_definite` is asked after the failure, and returns
    True if the call has certainly had no effect.
    """

    def __init__(
        self, action: str, path: str, is_definite: Callable[[], bool] = lambda: True
    ) -> None:
        self._action = action
        self._path = path
        self._is_definite = is_definite

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        # An error without errno is not that of a system call, and passes through. It is the
        # core's `LockTimeout`, or comes from a signal handler of the caller.
        if isinstance(error, OSError) and error.errno and not isinstance(error, LychgateError):
            path = str(error.filename or self._path)
            raise StorageError(self._action, error, path, self._is_definite()) from error
