"""Records what a program does to the files of one directory, and when it reports success.

Rules of this file
  * A command runs under strace; a function runs in this process, to which strace attaches for that
    time.
  * A line on standard output is a report, and so is the exit code 0, or the function's return.
  * What the recorder cannot follow raises `NotMeasured` with the reason, never a verdict.
"""

from __future__ import annotations

import ctypes
import os
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from lychgate_conformance.blackbox import strace
from lychgate_conformance.blackbox.calls import RAW, RECORDED
from lychgate_conformance.blackbox.recording import (
    Recording,
    Unexplained,
    read_trace,
    record,
    snapshot,
)
from lychgate_conformance.blackbox.strace import Event, Syscall, descriptor_of
from lychgate_conformance.blackbox.strace_adapter import need_strace
from lychgate_conformance.blackbox.strace_attach import Attached
from lychgate_conformance.crash.state import CrashState
from lychgate_conformance.verdict import NotMeasured

BYTES_MAX = 256 * 1024 * 1024
"""The most that the files of a directory may hold: all of them are read before the run."""

_PR_SET_PTRACER = 0x59616D61
_ANY = ctypes.c_ulong(-1)


@dataclass(frozen=True, slots=True)
class ProgramRun:
    """One run of a program."""

    recording: Recording
    start: CrashState
    words: tuple[str, ...]
    files: str
    """The directory whose files are looked at."""
    directory: str
    """Where the program was started."""
    stdout: str = ""
    exit_code: int = 0
    elsewhere: tuple[str, ...] = ()
    """Directories outside in which it wrote files."""


def run_command(
    words: Sequence[str], files: Path, heard: Callable[[bytes], object], trace: Path | None = None
) -> ProgramRun:
    """Run a command and record what it does below `files`; `heard` is given its output.

    What strace writes is left in `trace`, for `read_run`.
    """
    need_strace()
    files = files.resolve()
    start = _before(files)
    with tempfile.TemporaryDirectory(prefix="lychgate-crash-") as away:
        trace = trace or Path(away, "trace")
        stdout, exit_code = _traced(words, heard, trace)
        return read_run(
            trace,
            start,
            words=words,
            files=str(files),
            directory=os.getcwd(),
            stdout=stdout,
            exit_code=exit_code,
            is_there=True,
        )


def read_run(
    trace: Path,
    start: CrashState,
    *,
    words: Sequence[str],
    files: str,
    directory: str,
    stdout: str,
    exit_code: int,
    is_there: bool = False,
) -> ProgramRun:
    """The run that a trace tells of. With `is_there`, its files are compared with the real ones."""
    events = read_trace(trace)
    recording = record(events, Path(files), start, [stdout], directory, is_there=is_there)
    if exit_code == 0:
        recording.disk.ack("exit code 0")
    elsewhere = _elsewhere(events, files)
    return ProgramRun(
        recording, start, tuple(words), files, directory, stdout, exit_code, elsewhere
    )


def run_recovery(
    words: Sequence[str],
    files: Path,
    start: CrashState,
    *,
    directory: Path,
    env: Mapping[str, str],
    request: str = "",
) -> Recording:
    """Record what a command does to the files of a crash state. What it says is no report.

    It is started in `directory`, and reads `request` from standard input.
    """
    with (
        tempfile.TemporaryDirectory(prefix="lychgate-crash-") as away,
        tempfile.TemporaryFile("w+") as stdin,
    ):
        stdin.write(request)
        stdin.seek(0)
        trace = Path(away, "trace")
        _traced(words, len, trace, cwd=directory, env=env, stdin=stdin, stderr=subprocess.STDOUT)
        return record(read_trace(trace), files, start, [], str(directory))


def _traced(
    words: Sequence[str], heard: Callable[[bytes], object], trace: Path, **popen: Any
) -> tuple[str, int]:
    """Run a command under strace: the name of its standard output there, and its exit code."""
    read, write = os.pipe()
    name = os.readlink(f"/proc/self/fd/{read}")
    options = strace.options(trace, RECORDED, raw=RAW)
    with os.fdopen(read, "rb", 0) as pipe:
        try:
            process = subprocess.Popen([*options, "--", *words], stdout=write, **popen)
        finally:
            os.close(write)
        try:
            while data := pipe.read(65536):
                heard(data)
            return name, process.wait()
        except BaseException:
            process.send_signal(signal.SIGTERM)
            process.wait()
            raise


def run_function(action: Callable[[], object], files: Path) -> ProgramRun:
    """Call a function and record what it does below `files`. What it raises is raised."""
    need_strace()
    files = files.resolve()
    start = _before(files)
    with tempfile.TemporaryDirectory(prefix="lychgate-crash-") as away, _may_be_traced():
        output = Path(away) / "trace"
        tracer = Attached(os.getpid(), output, RECORDED)
        try:
            action()
        finally:
            tracer.let_go()
        events = read_trace(output)
    recording = record(events, files, start, [], os.getcwd())
    recording.disk.ack("returned")
    return ProgramRun(recording, start, (), str(files), os.getcwd())


@contextmanager
def _may_be_traced() -> Iterator[None]:
    """Where only ancestors may trace a process (Yama), let our own child do it meanwhile."""
    libc = ctypes.CDLL(None)
    libc.prctl(_PR_SET_PTRACER, _ANY, 0, 0, 0)
    try:
        yield
    finally:
        libc.prctl(_PR_SET_PTRACER, 0, 0, 0, 0)


def _before(files: Path) -> CrashState:
    total = 0
    for directory, _, names in os.walk(files):
        for name in names:
            status = os.lstat(os.path.join(directory, name))
            total += status.st_size
            if total > BYTES_MAX:
                raise NotMeasured(
                    f"the files in {files} hold more than {BYTES_MAX >> 20} MiB: "
                    "name a directory that holds little more than the program's own files"
                )
    try:
        return snapshot(files)
    except (Unexplained, OSError) as error:
        raise NotMeasured(f"{files} cannot be read as a whole: {error}") from error


def _elsewhere(events: list[Event], files: str) -> tuple[str, ...]:
    """Where else files were opened for writing, for somebody who asked for the wrong directory."""
    found: dict[str, None] = {}
    for event in events:
        if (
            not isinstance(event, Syscall)
            or not event.worked
            or event.name not in ("open", "openat")
        ):
            continue
        if any(flag in " ".join(event.args) for flag in ("O_WRONLY", "O_RDWR")):
            path = descriptor_of(event.answer).path
            if not path.startswith((f"{files}/", "/dev/", "/proc/", "/sys/")):
                found[os.path.dirname(path)] = None
    return tuple(found)
