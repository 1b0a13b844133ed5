"""The engine starts threads and waits for them through this port.

Production passes in the threads of the operating system. A simulation passes in threads of which
only one runs at a time, so that it decides who runs next. The stores need only `Locks`.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from operator import attrgetter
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


def unless_finalizing(lock: AbstractContextManager[object]) -> AbstractContextManager[object]:
    """Return a lock against forks, or nothing once Python has stopped its daemon threads.

    A `close` in `__del__` runs after that. No thread can fork then, but one may have kept the lock.
    """
    return nullcontext() if sys.is_finalizing() else lock


class _OsCondition(threading.Condition):
    """A condition variable whose lock survives an interrupt such as Ctrl-C."""

    # The inherited methods are written in Python, so an interrupt in them would leave it locked.
    __enter__ = property(attrgetter("_lock.__enter__"))
    __exit__ = property(attrgetter("_lock.__exit__"))

    def wait(self, timeout: float | None = None) -> bool:
        try:
            return super().wait(timeout)
        finally:
            if not self._is_owned():  # type: ignore[attr-defined]
                self.acquire()  # The interrupt came just as `wait` had freed the lock.


class OsThreads:
    """Uses the threads of the operating system."""

    def lock(self) -> Lock:
        return threading.RLock()

    def current(self) -> int:
        return threading.get_ident()

    def condition(self) -> Condition:
        return _OsCondition()

    def start(self, function: Callable[[], None], name: str) -> None:
        threading.Thread(target=function, name=f"lychgate-{name}", daemon=True).start()

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)
