"""The engine starts threads and waits for them through this port.

Production passes in the threads of the operating system. A simulation passes in threads of which
only one runs at a time, so that it decides who runs next. The stores need only `Locks`.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Any, Protocol


class Lock(Protocol):
    """A lock that knows which thread holds it, as `threading.RLock` does."""

    def acquire(self, *, timeout: float = -1) -> bool:
        """Wait for at most `timeout` seconds, or for ever if it is -1. Return True on success."""

    def release(self) -> None:
        """Free the lock. Raise RuntimeError if the calling thread does not hold it."""

    def __enter__(self) -> object: ...

    def __exit__(self, kind: Any, error: Any, traceback: Any, /) -> None: ...


class Condition(Protocol):
    """A condition variable with a reentrant lock, as `threading.Condition` is."""

    def wait_for(self, predicate: Callable[[], bool], timeout: float | None = None) -> bool:
        """Free the lock until the predicate holds, or for `timeout` seconds. Return its value."""

    def notify_all(self) -> None:
        """Make every waiting thread evaluate its predicate again."""

    def __enter__(self) -> object: ...

    def __exit__(self, kind: Any, error: Any, traceback: Any, /) -> None: ...


class Locks(Protocol):
    def lock(self) -> Lock:
        """Return a new lock, which is free."""

    def current(self) -> int:
        """Return a number that no other living thread has."""


class Threads(Locks, Protocol):
    def condition(self) -> Condition:
        """Return a new condition variable."""

    def start(self, function: Callable[[], None], name: str) -> None:
        """Call a function in a new thread, which does not keep the process from ending."""

    def sleep(self, seconds: float) -> None:
        """Let the calling thread wait."""


class OsThreads:
    """Uses the threads of the operating system."""

    def lock(self) -> Lock:
        return threading.RLock()

    def current(self) -> int:
        return threading.get_ident()

    def condition(self) -> Condition:
        return threading.Condition()

    def start(self, function: Callable[[], None], name: str) -> None:
        threading.Thread(target=function, name=f"lychgate-{name}", daemon=True).start()

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)
