"""Simulates the engine's port for threads. Its locks stop a `SteppedThread`, and never block."""

from __future__ import annotations

import threading

from lychgate_tools.simulator.stepping import SteppedThread, SystemCall


class SimLock:
    """A stepped thread may stop before this lock, with the call `acquire(lock, timeout)`.

    A thread that goes on while another one holds the lock has timed out.
    """

    def __init__(self) -> None:
        self.holder: int | None = None

    def acquire(self, *, timeout: float = -1) -> bool:
        thread = threading.current_thread()
        if isinstance(thread, SteppedThread):
            thread.reach(SystemCall("acquire", "", (self, timeout)))
        if self.holder is not None:
            assert timeout != -1, "the thread would wait for ever"
            return False
        self.holder = threading.get_ident()
        return True

    def release(self) -> None:
        if self.holder != threading.get_ident():
            raise RuntimeError("this thread does not hold the lock")
        self.holder = None

    def __enter__(self) -> None:
        self.acquire()

    def __exit__(self, *raised: object) -> None:
        self.release()


class SimThreads:
    def lock(self) -> SimLock:
        return SimLock()

    def current(self) -> int:
        return threading.get_ident()


def must_wait(call: SystemCall) -> bool:
    """Return True if the call wants a lock that is held."""
    return call.name == "acquire" and call.arguments[0].holder is not None
