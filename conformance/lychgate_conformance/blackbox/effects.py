"""The world of a recording: its files on a simulated disk, and the processes that change them.

Rules of this file
  * A call is ours when its path or descriptor lies in the world; all others are ignored.
  * What cannot be followed raises `NotUnderstood`, with the name of the call.
"""

from __future__ import annotations

import os

from lychgate_conformance.blackbox.descriptors import Opened, Processes
from lychgate_conformance.blackbox.strace import RecordingError, Syscall, descriptor_of, path_of
from lychgate_conformance.blackbox.syscalls import files_of
from lychgate_conformance.claims import REBUILT
from lychgate_conformance.crash.micro_ops import Scope
from lychgate_conformance.crash.paths import MountedDisk


class NotUnderstood(RecordingError):
    """A call that may change the store's files, and that this recorder cannot follow."""

    def __init__(self, call: Syscall, why: str) -> None:
        super().__init__(f"{call.name} (line {call.line} of the trace): {why}")


class Effects:
    """A machine, who has which descriptor, and what the calls of `calls` need of both."""

    def __init__(self, machine: MountedDisk, world: str, processes: Processes) -> None:
        assert os.path.isabs(world) and world == os.path.normpath(world)
        self.machine = machine
        self.disk = machine.disk
        self.world = world
        self.processes = processes
        self.rebuilt: tuple[str, ...] = REBUILT
        """Ends of the names of files that the store rebuilds, and may map."""
        self.failed: dict[int, int] = {}
        """Directories whose fsync has failed, and the length of the log then."""

    # --- paths --------------------------------------------------------------------------------

    def inside(self, path: str) -> str | None:
        """The path below the world, beginning with `/`; None when it is outside."""
        if path == self.world:
            return "/"
        return path[len(self.world) :] if path.startswith(f"{self.world}/") else None

    def paths(self, call: Syscall) -> list[str | None]:
        """The paths of a call below the world, `.` and `..` and symlinks on the way followed."""
        return [self._path(call, it, at) for at, it in files_of(call.name) if it is not None]

    def _path(self, call: Syscall, arg: int, at: int | None) -> str | None:
        name = path_of(call.args[arg])
        if not os.path.isabs(name):
            base = self.processes.thread(call.pid).place.directory
            if at is not None:
                where = descriptor_of(call.args[at])
                base = where.path if where.number >= 0 else base
            name = f"{base}/{name}" if name else base
        found = self.inside(os.path.normpath(name))
        if found is None or found == "/":
            return found
        head, _, last = found.rpartition("/")
        return f"{self.machine.resolve(head or '/').rstrip('/')}/{last}"

    def opened(self, call: Syscall, arg: str) -> Opened | None:
        """Our description behind a descriptor; None when it leads outside."""
        where = descriptor_of(arg)
        entry = self.processes.thread(call.pid).table.get(where.number)
        if entry is not None:
            return entry[0]
        if self.inside(where.path) is not None and not where.deleted:
            raise NotUnderstood(call, f"descriptor {where.number} was opened nowhere: {where.path}")
        return None

    def open_as(self, call: Syscall, opened: Opened, cloexec: bool) -> None:
        assert call.result is not None
        self.processes.thread(call.pid).table[call.result] = opened, cloexec

    def close_on_exec(self, call: Syscall, closes: bool) -> None:
        """Sets that flag of the call's descriptor."""
        if (opened := self.opened(call, call.args[0])) is not None:
            table = self.processes.thread(call.pid).table
            table[descriptor_of(call.args[0]).number] = opened, closes

    # --- bytes --------------------------------------------------------------------------------

    def write(self, opened: Opened, data: bytes, offset: int | None) -> None:
        """Bytes at an offset, or at the position or the end."""
        node = self.disk.nodes[opened.inode]
        at = opened.position if offset is None else offset
        if opened.appends:
            at = len(node.data)
        self.disk.write(node.number, at, data)
        if offset is None:
            opened.position = at + len(data)
        if opened.synchronous:
            self.disk.sync(Scope.DATA, node.number)
