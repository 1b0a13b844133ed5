"""A worker process that takes its steps on command, for machines that kill it between two of them.

    worker = Worker(path)
    worker.begin("add_dead_task", "k:1", None, None, "Job", 1)
    worker.step(3)          # ... and where it stands now
    worker.kill()           # SIGKILL: what it has written stays, what it has not is gone

Rules of this file
  * The process runs the real `Disk` on the real file system. It makes no call that it was
    not told to make, so a machine decides how the steps of several processes are mixed.
  * Nothing waits: after a `Sleep` the worker stops and says so, and fsync is left out, for a killed
    process loses nothing that the kernel has.
  * A worker that is never heard of again ends by itself after LIFE_S seconds.
"""

from __future__ import annotations

import json
import os
import signal
import socket
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from lychgate import DeadTasksLockTimeout, Disk
from lychgate.core import lock, wal
from lychgate.disk.os_fs import OsFs
from lychgate_tools.simulator.stepping import SteppedThread, SteppingFs

LIFE_S = 120
LOCK_ATTEMPTS = 4  # so that time-outs are met as well (D14)
ROTATE_BYTES = 700  # so that rotations are
TIMED_OUT = "DeadTasksLockTimeout"


class NoSync(OsFs):
    """The real file system, but for what only a power cut could tell from it."""

    def fsync(self, fd: int) -> None:
        os.fstat(fd)

    def fsync_dir(self, path: str) -> None:
        os.stat(path)

    def sleep(self, seconds: float) -> None:
        """The machine decides who goes on."""


@dataclass(frozen=True)
class Answer:
    """Where a worker stands: before the system call `at`, or at the end of its call."""

    at: str | None
    result: Any = None
    error: str | None = None

    @property
    def done(self) -> bool:
        return self.at is None


class SteppedWorker:
    """One process with a disk backend of its own."""

    def __init__(self, path: Path, frequency: float = 1000.0) -> None:
        self._link, theirs = socket.socketpair()
        self._pid = os.fork()
        if self._pid == 0:
            code = 1
            try:
                self._link.close()
                _serve(theirs, path, frequency)
                code = 0
            finally:
                os._exit(code)
        theirs.close()
        self._lines = self._link.makefile("r", encoding="utf-8")

    def begin(self, method: str, *arguments: object) -> Answer:
        """Begin a call; no step is taken yet."""
        return self._ask(["begin", method, *arguments])

    def step(self, count: int) -> Answer:
        """Take up to `count` steps; fewer when the call ends or the worker would sleep."""
        return self._ask(["step", count])

    def _ask(self, order: list[object]) -> Answer:
        self._link.sendall(json.dumps(order).encode() + b"\n")
        return Answer(*json.loads(self._lines.readline()))

    def kill(self) -> None:
        """SIGKILL, and wait until the kernel has let go of all that it had."""
        with suppress(ProcessLookupError):
            os.kill(self._pid, signal.SIGKILL)
        os.waitpid(self._pid, 0)
        self._lines.close()
        self._link.close()


def _step(call: SteppedThread, count: int) -> Answer:
    """Take steps of a call, in the worker's process."""
    for _ in range(count):
        if call.next_call is None:
            break
        is_waiting = call.next_call.name == "sleep"
        call.step()
        if is_waiting:
            break
    if call.next_call is not None:
        return Answer(call.next_call.name)
    if isinstance(call.error, DeadTasksLockTimeout):
        return Answer(None, None, TIMED_OUT)
    if call.error is not None:
        return Answer(None, None, repr(call.error))
    return Answer(None, _plain(call.result))


def _plain(result: Any) -> Any:
    """Lists of tasks as their ids, everything else as it is."""
    if not isinstance(result, list):
        return result
    return [found[0] if isinstance(found, tuple) else found.task_id for found in result]


def _serve(link: socket.socket, path: Path, frequency: float) -> None:
    signal.alarm(LIFE_S)
    setattr(lock, "ATTEMPTS_MAX", LOCK_ATTEMPTS)
    setattr(wal, "ROTATE_BYTES", ROTATE_BYTES)
    fs, disk = SteppingFs(NoSync()), None

    def open_disk() -> None:
        nonlocal disk
        disk = Disk(path, fsync_frequency=frequency, fs=fs)
        disk.read_tasks([])

    call: SteppedThread | None = None
    with link.makefile("rw", encoding="utf-8") as lines:
        for line in lines:
            order, *arguments = json.loads(line)
            if order == "begin":
                method, *rest = arguments
                function = open_disk if method == "open" else getattr(disk, method)
                call = SteppedThread(partial(function, *rest))
            assert call is not None
            answer = _step(call, arguments[0] if order == "step" else 0)
            lines.write(json.dumps([answer.at, answer.result, answer.error]) + "\n")
            lines.flush()
