"""Runs an adapter under strace, and returns its trace.

Each adapter gets its own strace. Their traces can be merged by time, because all use one clock, and
strace notes the start of a call after the start of everything that its process could know about.
The adapter runs with the same command as on any other level, in the suite's working directory.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

from lychgate_conformance.harness.target import Target
from lychgate_conformance.powercut import strace
from lychgate_conformance.powercut.calls import RAW, RECORDED
from lychgate_conformance.powercut.recording import read_trace
from lychgate_conformance.powercut.strace import Event
from lychgate_conformance.verdict import NotMeasured


def need_strace() -> None:
    """Raise NotMeasured unless strace is installed and can trace a process here."""
    path = strace.strace_path()
    if path is None:
        raise NotMeasured(
            "strace is not installed, so power cuts cannot be tested. Install it, for example with "
            "`apt install strace`. It runs only on Linux."
        )
    tried = subprocess.run(
        [path, "-qq", "-e", "trace=none", "-o", os.devnull, "true"], capture_output=True, text=True
    )
    if tried.returncode:
        raise NotMeasured(f"strace cannot trace here: {tried.stderr.strip()[:200]}")


class Traced:
    """Holds one adapter that runs under strace."""

    def __init__(self, target: Target, output: Path, prefix: Sequence[str] = ()) -> None:
        """Start the adapter. The items of `prefix` are put in front of strace's command."""
        self.output = output
        options = strace.options(output, RECORDED, raw=RAW)
        words = [*prefix, *options, "--"]
        self.host = target.new_process(words)
        self.stdout = self.host.output  # We read it now, because strace soon replaces its stdout.

    def finish(self, limit_s: float) -> list[Event]:
        """Let the adapter exit, and return all its events."""
        self.host.exit(limit_s)
        return read_trace(self.output)
