"""This worker process takes its steps on command, so that a test can kill it between any two.

The process runs the real `Disk` on the real file system. `SteppedWorker.begin` starts a call,
`step` lets it make some system calls, and `kill` sends SIGKILL. The process makes no system call
without a command, so the test decides how the steps of several processes interleave.

The worker never waits. Where the engine would sleep, it returns control to the test. It also skips
fsync, because a killed process loses nothing that the kernel already has. A worker that the test
forgets ends by itself after LIFE_S seconds.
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

from harness.scheduler import Process, Scheduler
from harness.stepping import SteppedCall, SteppingFs
from lychgate import DeadTasksLockTimeout, Disk
from lychgate.core import lock, wal
from lychgate.disk.os_fs import OsFs

LIFE_S = 120
LOCK_ATTEMPTS = 4  # The limit is low so that the tests also reach time-outs (D14).
ROTATE_BYTES = 700  # The limit is low so that the tests also reach rotations.
TIMED_OUT = "DeadTasksLockTimeout"


class NoSync(OsFs):
    """The real file system without fsync. Only a power cut could reveal the difference."""

    def fsync(self, fd: int) -> None:
        os.fstat(fd)

    def fsync_dir(self, path: str) -> None:
        os.stat(path)

    def sleep(self, seconds: float) -> None:
        """Return at once, because the test decides which process runs next."""


@dataclass(frozen=True)
class Answer:
    """A worker's position: it is before the system call `at`, or has finished if that is None."""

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
        """Begin a call, and stop before its first step."""
        return self._ask(["begin", method, *arguments])

    def step(self, count: int) -> Answer:
        """Take `count` steps, or fewer if the call ends or the worker would sleep."""
        return self._ask(["step", count])

    def _ask(self, order: list[object]) -> Answer:
        self._link.sendall(json.dumps(order).encode() + b"\n")
        return Answer(*json.loads(self._lines.readline()))

    def kill(self) -> None:
        """Send SIGKILL, and wait until the kernel has released the process's files and locks."""
        with suppress(ProcessLookupError):
            os.kill(self._pid, signal.SIGKILL)
        os.waitpid(self._pid, 0)
        self._lines.close()
        self._link.close()


def _step(call: SteppedCall, count: int) -> Answer:
    """Take steps of a call. This function runs in the worker's process."""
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
    """Replace a list of tasks with their ids, and return any other result unchanged."""
    if not isinstance(result, list):
        return result
    return [found[0] if isinstance(found, tuple) else found.task_id for found in result]


def _serve(link: socket.socket, path: Path, frequency: float) -> None:
    signal.alarm(LIFE_S)
    setattr(lock, "ATTEMPTS_MAX", LOCK_ATTEMPTS)
    setattr(wal, "ROTATE_BYTES", ROTATE_BYTES)
    process = Process(Scheduler(), os.getpid())
    fs, disk = SteppingFs(NoSync(), process.scheduler), None

    def open_disk() -> None:
        nonlocal disk
        disk = Disk(path, fsync_frequency=frequency, fs=fs)
        disk.pending_tasks()

    call: SteppedCall | None = None
    with link.makefile("rw", encoding="utf-8") as lines:
        for line in lines:
            order, *arguments = json.loads(line)
            if order == "begin":
                method, *rest = arguments
                function = open_disk if method == "open" else getattr(disk, method)
                call = SteppedCall(process, partial(function, *rest))
            assert call is not None
            answer = _step(call, arguments[0] if order == "step" else 0)
            lines.write(json.dumps([answer.at, answer.result, answer.error]) + "\n")
            lines.flush()
