"""The driver from outside: what it needs, its results as they come, its end in any case."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Generator, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from multiprocessing.connection import Connection, Pipe, wait
from pathlib import Path
from typing import IO

from dev.litmus.filesystems import FileSystem, mkfs_of
from lychgate_conformance.crash.state import CrashState
from lychgate_tools.ui import ExitCode, UserError

_END_S = 30
_CAP_SYS_ADMIN = 21


@dataclass(frozen=True, slots=True)
class SeenState:
    """Something that a crash image showed."""

    files: CrashState | str
    """Or why the file system could make nothing of it."""
    moments: dict[int, str]
    """After how many steps of the program, and which writes were kept."""


@dataclass(frozen=True, slots=True)
class VariantResult:
    """One program in one variant."""

    program: str
    variant: str
    images: int
    """Different images of which the state is known."""
    mounts: int
    """Those of them that were mounted; for the others an earlier one tells."""
    untried: int
    """Choices of writes for which there was no time."""
    states: tuple[SeenState, ...]


def missing(system: FileSystem) -> str:
    """What this machine lacks for a file system; empty when nothing that can be seen beforehand."""
    if not sys.platform.startswith("linux"):
        return "needs Linux"
    if not _may_mount():
        return "needs root (CAP_SYS_ADMIN): nothing can be mounted"
    for node, what in (("/dev/fuse", "FUSE"), ("/dev/loop-control", "loop devices")):
        if not os.access(node, os.R_OK | os.W_OK):
            return f"needs {what}: there is no {node} that can be opened"
    if mkfs_of(system) is None:
        return f"needs {system.mkfs[0]} (Debian package {system.package})"
    return ""


def _may_mount() -> bool:
    status = Path("/proc/self/status").read_text(encoding="ascii", errors="replace")
    lines = [line.split() for line in status.splitlines() if line.startswith("CapEff:")]
    return bool(lines) and bool(int(lines[0][1], 16) >> _CAP_SYS_ADMIN & 1)


@dataclass(frozen=True, slots=True)
class DriverEnd:
    """A file system's driver has ended."""

    seconds: float
    error: UserError | None
    """Why it ended early: code 2 when it is not possible here, 3 when the driver failed."""


@contextmanager
def _driver(system: FileSystem, *job: object) -> Iterator[tuple[Connection, IO[bytes]]]:
    """A driver's connection and its stderr. It cleans up on SIGTERM, the kernel does on SIGKILL."""
    ours, theirs = Pipe()
    place = tempfile.mkdtemp(prefix="lychgate-litmus-")
    with ours, tempfile.TemporaryFile() as said:
        child = subprocess.Popen(
            [sys.executable, "-m", "dev.litmus.driver"],
            stdin=theirs.fileno(),
            stderr=said,
            start_new_session=True,  # Ctrl-C is for us; the driver is told by SIGTERM
        )
        try:
            theirs.close()
            ours.send((system, place, *job))
            yield ours, said
        finally:
            child.terminate()
            with suppress(subprocess.TimeoutExpired):
                child.wait(_END_S)
            child.kill()
            child.wait()
            with suppress(FileNotFoundError):  # the driver has removed it, unless it was killed
                os.rmdir(place)


def run(
    systems: list[FileSystem], programs: list[str], budget_s: float, seed: int
) -> Generator[tuple[FileSystem, VariantResult | DriverEnd], None, None]:
    """Run programs in every variant, on all file systems at once: a driver waits more than it
    works. Closing the iterator ends everything."""
    began = time.monotonic()
    with ExitStack() as ends:
        drivers = {it: ends.enter_context(_driver(it, programs, budget_s, seed)) for it in systems}
        while drivers:
            ready = wait([connection for connection, _ in drivers.values()])
            system = next(it for it in drivers if drivers[it][0] in ready)
            connection, said = drivers[system]
            try:
                message = connection.recv()
            except (EOFError, OSError):
                said.seek(0)
                last = said.read().decode(errors="replace").strip().rpartition("\n")[2]
                message = ExitCode.FAULT, f"the driver ended early: {last}"
            if not isinstance(message, VariantResult):
                del drivers[system]
                code, why = message
                error = UserError(f"litmus on {system.name}: {why}", code) if code else None
                message = DriverEnd(time.monotonic() - began, error)
            yield system, message
