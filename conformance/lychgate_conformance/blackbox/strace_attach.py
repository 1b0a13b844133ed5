"""strace on a process that runs already, so that its start is not traced."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

from lychgate_conformance.blackbox import strace
from lychgate_conformance.verdict import NotMeasured


class Attached:
    """strace on a process that runs already."""

    def __init__(self, pid: int, output: Path, calls: Sequence[str]) -> None:
        self.output = output
        words = strace.options(output, calls, quick=False)
        words.remove("-q")  # it says when it is attached
        found = family(pid)
        words += [f"--attach={it}" for it in found]
        self._process = subprocess.Popen(
            words, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
        )
        assert self._process.stderr is not None
        for _ in found:
            said = self._process.stderr.readline()
            if "attached" not in said:
                self.end()
                raise NotMeasured(f"strace cannot attach to a running process: {said.strip()}")

    def let_go(self) -> None:
        """Detach: what is traced goes on alone. Its trace is whole when this returns."""
        if self._process.poll() is None:
            self._process.terminate()
        self.end()

    def end(self) -> None:
        """Wait for its end, which is that of what it traces; let go of what still lives."""
        assert self._process.stderr is not None
        if self._process.stderr.closed:
            return
        try:
            self._process.wait(timeout=5.0)
        except subprocess.TimeoutExpired:
            self._process.terminate()
            self._process.wait()
        self._process.stderr.close()


def family(pid: int) -> list[int]:
    """A process and whatever it has started that still runs."""
    found = [pid]
    for one in found:
        try:
            tasks = os.listdir(f"/proc/{one}/task")
            texts = [Path(f"/proc/{one}/task/{it}/children").read_text("ascii") for it in tasks]
        except OSError:  # it has ended, or this kernel does not tell
            continue
        found += [int(word) for text in texts for word in text.split()]
    return found
