"""The port through which the engine waits for other threads.

Production passes in real locks. The simulator passes in locks that stop the calling thread, so that
it decides who runs next. Clocks and random bytes come through the file system's port, `Fs`.
"""

from __future__ import annotations

import threading
from typing import Any, Protocol


class Lock(Protocol):
    """A lock that knows its holder, as `threading.RLock` does."""

    def acquire(self, *, timeout: float = -1) -> bool:
        """Wait for at most `timeout` seconds, or for ever if it is -1. Return True on success."""

    def release(self) -> None:
        """Free the lock. Raise RuntimeError if the calling thread does not hold it."""

    def __enter__(self) -> object: ...

    def __exit__(self, kind: Any, error: Any, traceback: Any, /) -> None: ...


class Threads(Protocol):
    def lock(self) -> Lock:
        """Return a new lock, which is free."""

    def current(self) -> int:
        """Return a number that no other living thread has."""


class OsThreads:
    """The threads of the operating system."""

    def lock(self) -> Lock:
        return threading.RLock()

    def current(self) -> int:
        return threading.get_ident()
