"""Single-stepping of code by system calls, so that anything may happen between two of them.

The code runs on a thread of the scheduler, and gets a `SteppingFs` as its port. That port and the
scheduler's locks tell the thread about each call before it is made, and the thread may stop there.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from lychgate_core.fs import Fs
from model_tests.harness.scheduler import Process, Scheduler, Shutdown, SystemCall

FACTS = frozenset({"now", "elapsed", "random", "pid", "boot", "resolve", "give_to_owner"})
"""The methods that change nothing in a simulation and cannot fail, so no thread stops at them."""


class SteppedCall:
    """A function that runs in a process, and waits before `next_call` until `step` is called.

    `next_call` is None once the function has returned `result` or raised `error`. The function
    stops only before the calls that `stops_at` accepts.
    """

    def __init__(
        self,
        process: Process,
        function: Callable[[], object],
        stops_at: Callable[[SystemCall], bool] = lambda call: call.name != "acquire",
    ) -> None:
        self.next_call: SystemCall | None = None
        self.result: object = None
        self.error: BaseException | None = None
        self._scheduler = process.scheduler
        self._function = function
        self._stops_at = stops_at
        self._injected: BaseException | None = None
        self._is_running = True
        process.start(self._run, "call")
        self._wait()

    def step(self, error: BaseException | None = None) -> None:
        """Make the next call, or raise `error` in its place, and run until the next stop."""
        assert self.next_call is not None, "the function has ended"
        self._injected = error
        self._is_running = True
        self._wait()

    def _wait(self) -> None:
        self._scheduler.wait(lambda: not self._is_running)
        self._scheduler.raise_failure()
        assert not self._is_running, f"the code waits for ever after {self.next_call}"

    def _run(self) -> None:
        """Run the function on its own thread, and keep its result or its error."""
        self._scheduler.current.on_call = self._reach
        try:
            self.result = self._function()
        except Shutdown:
            raise
        except BaseException as error:
            self.error = error
        self.next_call = None
        self._is_running = False

    def _reach(self, call: SystemCall) -> None:
        """Wait for `step` if this call is a stop, and raise the error that it injects, if any."""
        if self._stops_at(call):
            self.next_call = call
            self._is_running = False
            self._scheduler.wait(lambda: self._is_running)
            if self._injected is not None:
                raise self._injected


class SteppingFs:
    """A wrapper that tells the scheduler about each call of `fs` before it makes that call."""

    def __init__(self, fs: Fs, scheduler: Scheduler) -> None:
        self._fs = fs
        self._scheduler = scheduler
        self._paths: dict[int, str] = {}  # This is the path by which each descriptor was opened.

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._fs, name)
        if name in FACTS:
            return method

        def call(*arguments: Any) -> object:
            self._scheduler.reach(SystemCall(name, self._path_of(name, arguments), arguments))
            result = method(*arguments)
            if name == "open":
                self._paths[result] = arguments[0]
            return result

        setattr(self, name, call)  # Later lookups then skip `__getattr__`.
        return call

    def _path_of(self, name: str, arguments: tuple[Any, ...]) -> str:
        """Return the path that a call names, directly or by a descriptor, or "" if it has none."""
        if name == "sleep" or not arguments:
            return ""
        file = arguments[0]
        return self._paths[file] if isinstance(file, int) else str(file)
