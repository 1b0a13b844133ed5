"""A worker that consists of nothing but the core, and the names of the steps that it takes.

The machine in test_dead_letter.py runs it on the simulated file system, and test_real_processes.py
runs it on real files. A task is only its id here, which is also the body of its dead letter.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable
from posixpath import basename

from lychgate.core.dead_letters import DeadLetters
from lychgate.core.fs import Fs, OpenMode
from lychgate.core.lines import body_of, seal
from lychgate.core.wal import Wal
from lychgate_tools.simulator.stepping import SteppedThread, SystemCall

LIVE, COPY, LOCK, LOG = "dead", "dead.tmp", "dead.lock", "log-"
HALF_LINE_BYTES = 6


class Worker:
    """The methods of a backend that the handoff calls. Each change of the log is fsynced."""

    def __init__(self, fs: Fs, directory: str) -> None:
        self.dead_letters = DeadLetters(fs, f"{directory}/{LIVE}", f"{directory}/{LOCK}")
        self.wal = Wal(fs, directory, LOG)

    def start(self) -> None:
        self.dead_letters.prepare()
        self.adopt_orphans()

    def adopt_orphans(self) -> None:
        for path in self.wal.paths():
            self.wal.adopt(path)

    def add_task(self, task: object) -> str:
        self.wal.append([seal(f"add:{task}:".encode())])
        self.sync()
        return str(task)

    def remove_task(self, task_id: str) -> None:
        # Only one thread at a time may be inside the log, and another one may enqueue before this
        # step. So the thread stops outside, where the backend's threads wait for their turn.
        if isinstance(thread := threading.current_thread(), SteppedThread):
            thread.reach(SystemCall("turn", LOG, ()))
        self.wal.append([seal(f"rem:{task_id}".encode())])
        self.sync()

    def sync(self) -> None:
        self.wal.sync()

    def add_dead_task(self, task_id: str, *details: object) -> None:
        self.dead_letters.add(seal(task_id.encode()))

    def remove_dead_tasks(self, task_ids: Iterable[str]) -> int:
        bodies = {task_id.encode() for task_id in task_ids}
        return self.dead_letters.remove(lambda line: body_of(line) in bodies).chosen


_FIRST_CALLS = {
    ("open", LOCK): "Lock",
    ("unlock", LOCK): "Unlock",
    ("read", LOCK): "ReadFlag",
    ("append", LIVE): "Write",
    ("fsync", LIVE): "Fsync",
    ("open", COPY): "Copy",
    ("fsync", COPY): "FsyncCopy",
    ("rename", COPY): "Rename",
}


def step_begun_by(call: SystemCall, current: str | None) -> str | None:
    """Return the step of DeadLetter.tla that begins with a call, or None if `current` goes on."""
    name = basename(call.path)
    if current in ("Release", "TakeOver"):  # These end a program, and Wal.tla has their calls.
        return None
    if name.startswith(LOG):
        return "Release"
    step: str | None
    match call.name:
        case "overwrite" if name == LOCK:
            step = "ClearFlag" if call.arguments[2].startswith(b"clean") else "SetFlag"
        case "open" if name == LIVE and call.arguments[1] is OpenMode.APPEND:
            step = "Repair"
        case "fsync_dir":
            step = "FsyncDir"
        case "list_dir":
            step = "TakeOver"
        case _:
            step = _FIRST_CALLS.get((call.name, name))
    return None if step == current else step


class SteppedCall:
    """One call of the core, which stands before `next_step`, and must raise `expected_error`.

    If it raises nothing, it must return `expected_result`.
    """

    def __init__(self, function: Callable[[], object]) -> None:
        self.next_step: str | None = None
        self.expected_error: type[BaseException] | None = None
        self.expected_result: int | None = None
        self.thread = SteppedThread(function, self._stops_at)

    def _stops_at(self, call: SystemCall) -> bool:
        step = step_begun_by(call, self.next_step)
        self.next_step = step or self.next_step
        return step is not None
