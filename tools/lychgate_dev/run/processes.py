"""Runs each part in a child process, and leaves no process behind after Ctrl-C."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Generator, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from lychgate_conformance.linux import procfs
from lychgate_dev.run.outcomes import Outcome, read_outcome
from lychgate_dev.run.parts import CHECKOUT, Part
from lychgate_tools.ui.progress import Progress, seconds

_GRACE_S = 1.2  # After Ctrl-C, a child has this long to clean up.
_RUN_ID = "LYCHGATE_RUN"
_PROGRAMS = {
    "lychgate": (sys.executable, "-P", "-m", "lychgate_tools.cli"),
    "./dev": (sys.executable, "-P", "-m", "lychgate_dev.cli"),
    "./test": (str(CHECKOUT / "test"),),
}


def run_parts(parts: Sequence[Part], reports: Path) -> Generator[Outcome, None, None]:
    """Run the parts one after another, and yield the outcome of each as soon as it ends."""
    # Parts differ too much in length for an estimate of the time left, so the line gets no total.
    with Progress("checking", unit=f"of {len(parts)} parts") as progress:
        for done, part in enumerate(parts):
            began = time.monotonic()
            with _started(part, reports) as process:
                while process.poll() is None:
                    time.sleep(0.1)
                    if sys.stderr.isatty():  # In a log, one line for each part is enough.
                        progress.update(done, f"{part.name}, {seconds(time.monotonic() - began)}")

            progress.clear()
            yield read_outcome(part, process.returncode, time.monotonic() - began, reports)


@contextmanager
def _started(part: Part, reports: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Start the process of a part, and end it if it outlives the `with` block."""
    program, *arguments = part.command
    if part.prints_json:
        arguments.append("--json")

    # Descendants may have sessions of their own, so we find them by an id that they inherit.
    run_id = f"{os.getpid()}-{time.monotonic_ns()}"
    with open(reports / part.report, "wb") as report, open(reports / part.log, "wb") as log:
        process = None
        try:
            process = subprocess.Popen(
                [*_PROGRAMS[program], *arguments],
                stdin=subprocess.DEVNULL,
                stdout=report,
                stderr=log,
                env={**os.environ, _RUN_ID: run_id},
                start_new_session=True,  # Only we get Ctrl-C, and we send SIGTERM to the child.
            )
            yield process
        finally:
            if process is None:  # Ctrl-C may come when the child runs, and Popen has not returned.
                _kill_descendants(run_id)
            elif process.poll() is None:
                _end(process, run_id)


def _end(process: subprocess.Popen[bytes], run_id: str) -> None:
    """Ask a process to end, and then kill whatever is left of it and of its descendants."""
    # A second Ctrl-C would interrupt the clean-up, and leave processes behind.
    old_handler = signal.signal(signal.SIGINT, signal.SIG_IGN)

    process.terminate()
    with suppress(subprocess.TimeoutExpired):
        process.wait(_GRACE_S)

    _kill_descendants(run_id)
    process.kill()
    process.wait()
    signal.signal(signal.SIGINT, old_handler)


def _kill_descendants(run_id: str) -> None:
    """Kill every process that has inherited this id in its environment."""
    wanted = f"{_RUN_ID}={run_id}".encode()
    for pid, environ in procfs.of_every_process("environ"):
        if wanted in environ.split(b"\0"):
            with suppress(OSError):  # The process has ended, or it belongs to another user.
                os.kill(pid, signal.SIGKILL)
