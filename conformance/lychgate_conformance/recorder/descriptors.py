"""The descriptors and the working directory of each recorded process.

Only descriptors that were opened by a path are tracked, because any other is a pipe or a socket.
Threads share a table of descriptors, a fork copies it, and an exec drops those that are
close-on-exec. A descriptor leads to an open file description, which holds the position and the
append mode. All duplicated and inherited descriptors therefore share these two.

The first call of a child may appear in the trace before its parent's fork has returned. So the
parent of each thread is read from the whole trace first.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

from lychgate_conformance.linux.strace import Event, Syscall
from lychgate_conformance.recorder.outside import KnownFile

FORKS = frozenset(("clone", "clone3", "fork", "vfork"))


@dataclass(slots=True)
class Opened:
    """An open file description."""

    file: KnownFile
    appends: bool
    synchronous: bool
    path: str = ""
    position: int = 0


class TableEntry(NamedTuple):
    """A descriptor in the table of a process. Duplicates share the open file, but not the flag."""

    opened: Opened
    close_on_exec: bool


@dataclass(slots=True)
class WorkingDirectory:
    """A working directory and a umask, which threads share together."""

    directory: str
    umask: int


@dataclass(slots=True)
class Thread:
    """The state that a thread may share with other threads."""

    table: dict[int, TableEntry]
    """The descriptors of its process, by their numbers."""
    cwd: WorkingDirectory


class OpenDescriptor(NamedTuple):
    number: int
    path: str
    flags: int
    position: int


@dataclass(frozen=True, slots=True)
class Inherited:
    """The threads, directory and descriptors that a process had before the recording began."""

    threads: tuple[int, ...]
    cwd: WorkingDirectory
    descriptors: tuple[OpenDescriptor, ...]


def inherited_by(pid: int) -> Inherited:
    """Read the threads, directory and descriptors of a process. Raise OSError if it has ended."""
    descriptors = []
    for number in os.listdir(f"/proc/{pid}/fd"):
        with suppress(FileNotFoundError):  # The descriptor of this very listing is gone.
            path = os.readlink(f"/proc/{pid}/fd/{number}")
            info = _fields(f"/proc/{pid}/fdinfo/{number}")
            if os.path.isfile(path) or os.path.isdir(path):
                flags = int(info["flags"], 8)
                position = int(info["pos"])
                descriptors.append(OpenDescriptor(int(number), path, flags, position))

    threads = tuple(map(int, os.listdir(f"/proc/{pid}/task")))
    cwd = WorkingDirectory(os.readlink(f"/proc/{pid}/cwd"), _umask(pid))
    return Inherited(threads, cwd, tuple(descriptors))


def _umask(pid: int) -> int:
    return int(_fields(f"/proc/{pid}/status").get("Umask", "22"), 8)


def _fields(path: str) -> dict[str, str]:
    """Parse a file in /proc whose lines have the form `name: value`."""
    lines = Path(path).read_text("utf-8", "replace").splitlines()
    return {name: value for name, _, value in (line.partition(":") for line in lines)}


class Processes:
    """Every thread of a trace, by its id."""

    def __init__(self, events: Iterable[Event], directory: str) -> None:
        self._cwd = WorkingDirectory(directory, _umask(os.getpid()))
        self._threads: dict[int, Thread] = {}
        self._forks: dict[int, Syscall] = {}
        """The call that has created each thread. Its result is the id of the thread."""
        for event in events:
            if isinstance(event, Syscall) and event.name in FORKS and event.worked and event.result:
                self._forks[event.result] = event

    def thread(self, pid: int) -> Thread:
        """Return the thread with this id. Create it when it is first asked for."""
        if pid in self._threads:
            return self._threads[pid]

        fork = self._forks.get(pid)
        if fork is None or fork.pid == pid:  # The trace shows no parent to inherit from.
            thread = Thread(table={}, cwd=replace(self._cwd))
        else:
            parent = self.thread(fork.pid)
            thread = _child(parent, flags=" ".join(fork.args))
        self._threads[pid] = thread
        return thread

    def began_with(self, process: Inherited) -> Thread:
        """Return the one `Thread` that stands for all threads of a process that already ran."""
        thread = Thread({}, replace(process.cwd))
        self._threads |= dict.fromkeys(process.threads, thread)
        return thread

    def forked(self, call: Syscall) -> None:
        """Create the child of a fork or clone now, so that it gets the present descriptors."""
        if call.result:
            self.thread(call.result)

    def executed(self, pid: int) -> None:
        """Apply an exec, which closes the descriptors that are close-on-exec."""
        thread = self.thread(pid)
        kept = {fd: entry for fd, entry in thread.table.items() if not entry.close_on_exec}
        self._threads[pid] = Thread(kept, replace(thread.cwd))

    def gone(self, pid: int) -> None:
        self._threads.pop(pid, None)


def _child(parent: Thread, flags: str) -> Thread:
    """Return the state of a new thread, which the clone flags share with its parent or copy."""
    table = parent.table if "CLONE_FILES" in flags else dict(parent.table)
    cwd = parent.cwd if "CLONE_FS" in flags else replace(parent.cwd)
    return Thread(table, cwd)
