"""One simulated computer, with the directory of a store and the processes that use it."""

from __future__ import annotations

import errno
import math
from collections.abc import Callable, Mapping
from random import Random
from typing import Any, cast

from lychgate_conformance.powercut.micro_ops import Node
from lychgate_conformance.powercut.state import DIRECTORY, crash_state_of
from lychgate_core.lock import FLAG_BYTES
from lychgate_tools.simulator.fs import GuardedFs, SimFs
from lychgate_tools.simulator.machine import Machine
from model_tests.harness.scheduler import Process, Scheduler
from model_tests.harness.stepping import SteppingFs

STORE = "/store"

CUTS_MAX = 24
"""A machine tries this many power cuts of a file after a step. The rest mostly tear other bytes."""


def any_errno(random: Random) -> int:
    """Draw the error of a call that fails. Code may have a branch of its own for each of them."""
    usual = [errno.EIO, errno.ENOSPC]
    rare = [errno.EDQUOT, errno.EROFS, errno.EACCES, errno.EMFILE, errno.ENOLCK, errno.EINVAL]
    return random.choice(3 * usual + rare)


class HostFs(GuardedFs):
    """A file system whose `sleep` takes three seconds, so that a wait for a lock soon ends."""

    def sleep(self, seconds: float) -> None:
        self._machine.clock += 3


class ShortFs(HostFs):
    """A file system whose reads and appends transfer fewer bytes than the caller asks for."""

    def read(self, fd: int, offset: int, size: int) -> bytes:
        is_flag = offset == 0 and size == FLAG_BYTES  # A short flag would only cost one more copy.
        return super().read(fd, offset, size if is_flag else max(1, size - 1))

    def append(self, fd: int, data: bytes) -> int:
        return super().append(fd, data[:-1] or data)


class HostProcess(Process):
    """A process on a host. The engine gets `port`, and a test may use `fs` behind its back."""

    def __init__(self, scheduler: Scheduler, fs: SimFs) -> None:
        super().__init__(scheduler, fs.pid())
        self.fs = fs
        self.port = cast(Any, SteppingFs(fs, scheduler))

    def kill(self) -> None:
        self.freeze(math.inf)
        self.fs.kill()


class Host:
    """A computer that begins with `files` in STORE, or without that directory if they are None."""

    def __init__(self, files: Mapping[str, bytes] | None, scheduler: Scheduler | None = None):
        self.scheduler = scheduler or Scheduler()
        self._processes: list[HostProcess] = []
        self._mount(files, "boot")

    def start(self, kind: Callable[[Machine], SimFs] = HostFs) -> HostProcess:
        self._processes.append(HostProcess(self.scheduler, kind(self.machine)))
        return self._processes[-1]

    def power_cut(self, survivors: Mapping[str, bytes]) -> None:
        """End all processes, and restart the host with these files."""
        self._replace(survivors, f"{self.machine.boot}+")

    def tamper(self, files: Mapping[str, bytes]) -> None:
        """End all processes, and replace the files without a restart."""
        self._replace(files, self.machine.boot)

    def close(self) -> None:
        self.scheduler.shut_down()

    def inodes(self) -> dict[str, Node]:
        """Return the files of the store by their names, as every process sees them."""
        entries = self.machine.directory(STORE).entries if self.machine.has_dir(STORE) else {}
        return {name: self.machine.disk.nodes[entries[name]] for name in sorted(entries)}

    def files(self) -> dict[str, bytes]:
        return {name: bytes(inode.data) for name, inode in self.inodes().items()}

    def _replace(self, files: Mapping[str, bytes], boot: str) -> None:
        while self._processes:
            self._processes.pop().kill()
        self._mount(files, boot)

    def _mount(self, files: Mapping[str, bytes] | None, boot: str) -> None:
        tree: dict[str, Any] = {}
        if files is not None:
            directory = STORE.removeprefix("/")
            tree[directory] = DIRECTORY
            for name, data in files.items():
                tree[f"{directory}/{name}"] = data
        self.machine = Machine(crash_state_of(tree), boot=boot)
