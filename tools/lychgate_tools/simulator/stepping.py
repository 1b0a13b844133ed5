"""Runs straight-line code one system call at a time, so that anything may happen in between.

The code runs on a thread of its own and gets a `SteppingFs` as its port. That port stops the thread
before each system call. Two locks pass control back and forth, so only one side ever runs, and a
run is the same every time.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any, NamedTuple

from lychgate.core.fs import Fs

FACTS = frozenset({"now", "elapsed", "random", "pid", "boot", "resolve"})
"""These methods of the port change nothing and cannot fail, so no thread stops before them."""

_HANG_SECONDS = 120


class SystemCall(NamedTuple):
    """Holds a method of the port, the path of the file that it touches, and its arguments."""

    name: str
    path: str
    arguments: tuple[Any, ...]


class Killed(BaseException):
    """The process is gone. Its clean-up code runs, but none of its calls has any effect."""


class SteppedThread(threading.Thread):
    """Runs a function, which waits before `next_call` until `step` is called.

    `next_call` is None once the function has returned `result` or raised `error`. The thread stops
    only before the calls that `stops_at` accepts.
    """

    def __init__(
        self,
        function: Callable[[], object],
        stops_at: Callable[[SystemCall], bool] = lambda call: True,
    ) -> None:
        super().__init__(daemon=True)
        self.next_call: SystemCall | None = None
        self.result: object = None
        self.error: BaseException | None = None
        self.stops_at = stops_at
        self._function = function
        self._injected: BaseException | None = None
        self._is_killed = False
        self._may_run, self._has_stopped = threading.Lock(), threading.Lock()
        self._may_run.acquire()
        self._has_stopped.acquire()
        self.start()
        self._wait()

    def step(self, error: BaseException | None = None) -> None:
        """Make the next call, or raise `error` in its place, and run until the next stop."""
        assert self.next_call is not None, "the function has ended"
        self._injected = error
        self._may_run.release()
        self._wait()

    def kill(self) -> None:
        """End the thread without letting it make another system call."""
        self._is_killed = True
        if self.next_call is not None:
            self.step(Killed())

    def run(self) -> None:
        try:
            self.result = self._function()
        except BaseException as error:
            self.error = error
        self.next_call = None
        self._has_stopped.release()

    def reach(self, call: SystemCall) -> None:
        """Wait, on this thread, until `call` may be made."""
        if self._is_killed:
            raise Killed
        if self.stops_at(call):
            self.next_call = call
            self._has_stopped.release()
            self._may_run.acquire()
            if self._injected is not None:
                raise self._injected

    def _wait(self) -> None:
        if not self._has_stopped.acquire(timeout=_HANG_SECONDS):
            raise TimeoutError(f"the code hangs after {self.next_call}")


class SteppingFs:
    """This port stops a `SteppedThread` before each call. Other threads pass straight through."""

    def __init__(self, fs: Fs) -> None:
        self._fs = fs
        self._paths: dict[int, str] = {}  # This is the path by which each descriptor was opened.

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._fs, name)
        if name in FACTS:
            return method

        def call(*arguments: Any) -> object:
            thread = threading.current_thread()
            if isinstance(thread, SteppedThread):
                thread.reach(SystemCall(name, self._path_of(name, arguments), arguments))
            result = method(*arguments)
            if name == "open":
                self._paths[result] = arguments[0]
            return result

        return call

    def _path_of(self, name: str, arguments: tuple[Any, ...]) -> str:
        if name == "sleep" or not arguments:
            return ""
        return self._paths[arguments[0]] if isinstance(arguments[0], int) else str(arguments[0])
