"""Simulates the processes of a run, their threads, and the calls that they make on a `Disk`."""

from __future__ import annotations

import threading
from asyncio import CancelledError
from collections.abc import Callable
from copy import deepcopy
from typing import Any, cast

from lychgate import Disk
from lychgate.disk.os_fs import ResolvingFs
from lychgate.records import JSON
from lychgate_tools.simulator.calls import Calls, FacadeCall
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.oracle import Change, StoreOracle
from lychgate_tools.simulator.starts import DEAD_CLASS, open_disk
from lychgate_tools.simulator.stepping import FACTS, SteppedThread, SystemCall
from lychgate_tools.simulator.steps import Step, step_of
from lychgate_tools.simulator.threads import must_wait
from lychgate_tools.simulator.workload import WorkloadStep

Trace = list[tuple[int, str, object]]
"""Each entry has the number of a process, what it has done, and the `Step` or its result."""

_PRIVATE = frozenset(
    ("CheckLock", "ReadFlag", "CloseLock", "OpenLive", "StatLive", "ReadTail", "CloseLive")
    + ("SetOwner", "CloseCopy", "CheckLog", "StatLog", "ReadLog")
)
"""No thread stops before these steps, because each switch of threads costs time. They change no
byte and no name, and they look only at what the caller has locked."""


class _Port:
    """Stops the calling thread before a system call, and notes each call and its result."""

    def __init__(self, process: SimulatedProcess) -> None:
        self._process = process

    def __getattr__(self, name: str) -> Any:
        if name in FACTS:
            return getattr(self._process.fs, name)
        return lambda *arguments: self._process.make(name, arguments)


class SimulatedProcess:
    """Simulates one process with its backend."""

    def __init__(self, number: int, fs: SimFs, trace: Trace) -> None:
        self.number = number
        self.fs = fs
        self._port = cast(ResolvingFs, _Port(self))
        self._trace = trace
        self.backend: Disk | None = None
        self.running: SimulatedThread | None = None
        """This thread ran last."""
        self.is_open = False
        self.alive = True
        self.history = 0
        self.owned: set[str] = set()
        """The process has added these tasks since it opened the store."""
        self.shown: frozenset[str] = frozenset()
        """The last call of `pending_tasks` returned these tasks."""
        self.opened = 0
        """The process opened the store at this time of the oracle's clock."""

    def open(self, frequency: float) -> None:
        self.backend = open_disk(self._port, frequency)

    def inherit(self, parent: SimulatedProcess) -> None:
        """Take a copy of the parent's backend, as a fork does."""
        self.backend = deepcopy(parent.backend, {id(parent._port): self._port, id(JSON): JSON})
        self.is_open = True

    def make(self, name: str, arguments: tuple[Any, ...]) -> object:
        """Make one system call for the thread that runs, when the run lets it."""
        thread, stepped = self.running, threading.current_thread()
        assert thread is not None and isinstance(stepped, SteppedThread)
        call = SystemCall(name, self._path_of(arguments[0]), arguments)
        step = thread.step = step_of(call)
        stepped.reach(call)
        self._trace.append((self.number, step.action, step))
        outcome: object = None
        try:
            outcome = getattr(self.fs, name)(*arguments)
            return outcome
        except OSError as error:
            outcome = error.errno, error.filename
            raise
        finally:
            shown = tuple(outcome) if isinstance(outcome, list) else outcome
            self.history = hash((self.history, thread.number, step.action, shown))
            if self.fs.is_cancelled:
                raise CancelledError  # The caller learns neither the result nor the error.

    def _path_of(self, argument: object) -> str:
        if isinstance(argument, int):
            return self.fs.path_of(argument)
        return argument if isinstance(argument, str) else ""


class SimulatedThread:
    """Simulates one thread of a worker."""

    def __init__(
        self, number: int, worker: SimulatedProcess, steps: list[tuple[int, WorkloadStep]]
    ) -> None:
        self.number = number
        self.worker = worker
        self.steps = steps  # Each step comes with its serial number.
        self.calls: Calls | None = None
        self.call: FacadeCall | None = None
        self.change: Change | None = None
        self.stepped: SteppedThread | None = None  # This thread makes the call that is under way.
        self.step: Step | None = None
        """The thread has stopped before this call. It is None during a wait for another thread."""
        self.parked = False
        self.naps = 0  # The thread has slept this often since a lock was released or a call ended.
        self.turns = 0  # The thread was scheduled this often.

    @property
    def done(self) -> bool:
        return not self.worker.alive or (self.calls is None and not self.steps)

    @property
    def blocked_by(self) -> SystemCall | None:
        """Return the call that waits for a lock of another thread in this process, if any."""
        call = self.stepped.next_call if self.stepped else None
        return call if call is not None and must_wait(call) else None

    def begin(self, function: Callable[[], object]) -> None:
        self.worker.running = self
        self.stepped = SteppedThread(function, self._stops_at)

    def go_on(self) -> None:
        assert self.stepped is not None
        self.worker.running = self
        self.stepped.step()

    def kill(self) -> None:
        stepped, self.stepped = self.stepped, None
        if stepped is not None:
            self.worker.running = self
            stepped.kill()
        self.step = None

    def _stops_at(self, call: SystemCall) -> bool:
        if call.name == "acquire":
            self.step = None
            return must_wait(call)
        assert self.step is not None
        return self.step.action not in _PRIVATE


def started(
    oracle: StoreOracle, worker: SimulatedProcess, call: FacadeCall, owned: frozenset[str] | None
) -> tuple[Change, Callable[[], object]]:
    """Return the change by which the oracle knows a call, and the function that makes the call.

    `owned` are the tasks that the worker certainly owns, or None if it owns all.
    """
    if call.kind == "open":
        return oracle.start_read(), lambda: worker.open(oracle.frequency)
    backend: Any = worker.backend
    key = call.key
    if call.kind == "add":
        change = oracle.start_add((key, call.serial))
        return change, lambda: backend.add_dead_task(key, None, None, DEAD_CLASS, call.serial)
    if call.kind == "remove":
        return oracle.start_remove(key, call.handoff), lambda: backend.remove_dead_tasks([key])
    if call.kind == "task":
        foreign = key in oracle.tasks and owned is not None and key not in owned
        change = oracle.start_task(key, call.serial, worker.number, foreign)
        return change, lambda: backend.add_task(call.serial, None, key)
    if call.kind == "done":
        return oracle.start_done(key, worker.number, call.handoff), lambda: backend.remove_task(key)
    reads: dict[str, Callable[[], Any]] = {
        "list": backend.list_dead_tasks,
        "find": lambda: backend.find_dead_task(key),
        "pending": backend.pending_tasks,
        "sync": backend.sync,
        "tick": lambda: backend.tick(worker.fs.now() + 1e6),
        "close": backend.close,
    }
    return oracle.start_read(), reads[call.kind]
