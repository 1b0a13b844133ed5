"""Adapters under strace: started, asked, ended, and their output handed over as a recording.

Rules of this file
  * One strace per adapter: the recordings of several are merged by time, which is one clock. A call
    begins, as strace notes it, after everything that its process could know of has begun.
  * The adapter is the one that any other level runs, by the same command; strace stands in front.
  * An adapter's working directory is that of the suite.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

from lychgate_conformance.blackbox import strace
from lychgate_conformance.blackbox.calls import RAW, RECORDED
from lychgate_conformance.blackbox.recording import read_trace
from lychgate_conformance.blackbox.strace import Event
from lychgate_conformance.harness.target import Target
from lychgate_conformance.verdict import NotMeasured


def need_strace() -> None:
    """NotMeasured when no process can be traced here."""
    path = strace.strace_path()
    if path is None:
        raise NotMeasured("strace is not installed (on Debian: sudo apt-get install strace)")
    tried = subprocess.run(
        [path, "-qq", "-e", "trace=none", "-o", os.devnull, "true"], capture_output=True, text=True
    )
    if tried.returncode:
        raise NotMeasured(f"strace cannot trace here: {tried.stderr.strip()[:200]}")


class Traced:
    """One adapter under strace."""

    def __init__(self, target: Target, output: Path, prefix: Sequence[str] = ()) -> None:
        """`prefix` are words in front of strace's own."""
        self.output = output
        options = strace.options(output, RECORDED, raw=RAW)
        words = [*prefix, *options, "--"]
        self.host = target.new_process(words)
        self.stdout = self.host.output  # strace's own descriptor 1 is soon another one

    def finish(self, limit_s: float) -> list[Event]:
        """Let it end by itself; the events of its whole life."""
        self.host.exit(limit_s)
        return read_trace(self.output)
