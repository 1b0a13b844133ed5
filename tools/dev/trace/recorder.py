"""From the driver's observer to events: one recorder per trace.

A recorder is told of every step by an `Observer` (reference/lychgate/programs/driver.py), of
calls and returns by their callers, and of kills, restarts and crashes by the code that causes
them. It looks at the files after each of them. The order of its events is the order of the
steps: code that records several fibers or processes must make sure of that, and each source says
how it does.
"""

from __future__ import annotations

import errno
import math
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from random import Random
from typing import Any, TextIO
from unittest import mock

from dev.trace.format import Event, Seen, TraceWriter
from lychgate import DeadTasksLockTimeout, StorageError
from lychgate.delivery.programs import lock
from lychgate.delivery.programs.fs import Fs
from lychgate.delivery.programs.op import Op, Program
from lychgate.delivery.programs.os_fs import OsFs
from lychgate.disk import turns
from lychgate.disk.backend import DiskPrograms
from lychgate.records import JSON
from lychgate_conformance.blackbox.recording import snapshot
from lychgate_tools.simulator.starts import PREFIX
from lychgate_tools.simulator.target import ENGINE, SimulatedEngine

TRIES = 40
SLEEP_S = 0.0005
_ANSWERS = {("OpenData", "ENOENT"), ("CreateStaging", "EEXIST"), ("ClaimOpen", "ENOENT")}
"""Errors that are no failure of their step, but its answer FALSE."""


@contextmanager
def settings(tries: int = TRIES, rotate_bytes: int = 400) -> Iterator[None]:
    """The engine with numbers that make a short run tell much."""
    with (
        SimulatedEngine(ENGINE, tries, rotate_bytes).constants(),
        mock.patch.multiple(lock, LOCK_SLEEP_S=SLEEP_S, LOCK_WAIT_S=math.inf),  # the model counts
        mock.patch.object(turns, "SHARED_MAX", 1),  # sharing: GroupCommit.tla
    ):
        yield


class TraceRecorder(ABC):
    """Writes one trace. A subclass says how its store is called, and what can be seen of it."""

    module: str
    constants: Mapping[str, Any]
    first: str  # the call that a process begins with
    last = "close"  # and ends with, if any
    restarts = False  # whether the spec has a step for a process that begins
    spared: tuple[str, ...] = ()  # steps after which the spec has no kill

    def __init__(self, look: Callable[[], Mapping[str, bytes]], boot: Callable[[], str]) -> None:
        self.look, self.boot = look, boot
        self.steps = 0
        self.latest: dict[str, str] = {}  # the last event of each worker
        self.short: dict[str, bytes] = {}  # what it was to write, when only a part was written

    @classmethod
    @contextmanager
    def on_real_files(cls, out: TextIO, source: str) -> Iterator[tuple[TraceRecorder, str]]:
        """A recorder that has begun, and its temporary directory."""
        with tempfile.TemporaryDirectory(prefix="lychgate-trace-") as directory, settings():
            recorder = cls(lambda: snapshot(Path(directory)).files(), OsFs().boot)
            recorder.begin(out, source)
            yield recorder, directory

    @staticmethod
    def store(directory: str, fs: Fs) -> Any:
        """The object whose programs one process runs."""
        return DiskPrograms(directory, PREFIX, 0, JSON, fs)

    @staticmethod
    @abstractmethod
    def calls(chance: Random, name: str) -> Iterator[tuple[str, str]]:
        """The calls that one caller chooses, each with its record, without end."""

    @staticmethod
    @abstractmethod
    def program(store: Any, op: str, record: str) -> Program[Any]:
        """One call."""

    @abstractmethod
    def seen(self) -> Seen:
        """All that can be seen now."""

    @abstractmethod
    def arguments(self, worker: str, op: Op[Any], error: str) -> dict[str, Any] | None:
        """The arguments of a step in the spec's terms; None if the spec has no such step."""

    @abstractmethod
    def result(self, op: Op[Any], result: Any) -> Any:
        """The result of a step in the spec's terms."""

    def begin(self, out: TextIO, source: str, **constants: Any) -> None:
        """Write the header."""
        constants = {**self.constants, **constants}
        self._writer = TraceWriter(out, self.module, source, constants, self.seen())

    def call(self, worker: str, fiber: str, op: str, record: str) -> None:
        self.event("Call", worker, fiber, args={"op": op, "record": record})

    def step(
        self, worker: str, fiber: str, op: Op[Any], result: object, raised: BaseException | None
    ) -> None:
        """A driver's observer, once it has worker and fiber."""
        error = "" if raised is None else type(raised).__name__
        if isinstance(raised, OSError):
            error = errno.errorcode.get(raised.errno or 0, "error")
        args = self.arguments(worker, op, error)
        if args is None:
            return
        if not error and "data" in args and result != len(data := getattr(op, "data")):
            error, self.short[worker] = "short", data
        answer = None if error else self.result(op, result)
        if (op.action, error) in _ANSWERS:
            answer, error = False, ""
        self.steps += 1
        self.event(op.action, worker, fiber, args=args, result=answer, error=error)

    def returned(self, worker: str, fiber: str, op: str, record: str, outcome: str) -> None:
        self.event("Return", worker, fiber, args={"op": op, "record": record}, result=outcome)

    def event(self, action: str, worker: str = "", fiber: str = "", **more: Any) -> None:
        """Any event, also one that no program causes: Restart, Kill, HostCrash, …"""
        self.latest[worker] = action
        self._writer.event(Event(0, action, worker, fiber, seen=self.seen(), **more))


async def outcome_of(program: Program[Any]) -> str:
    """How a call ends, for its Return. Anything but these errors is a defect, and goes on."""
    try:
        await program
    except DeadTasksLockTimeout:
        return "timeout"
    except StorageError:
        return "error"
    return "ok"
