"""Kill a real process after each of its database calls (Q6, Q10, U3, U7)."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

HERE = Path(__file__).parent


def start(program: str, *arguments: str) -> subprocess.Popen[str]:
    """Start a program of this directory in its own process."""
    environment = {**os.environ, "PYTHONPATH": str(HERE.parents[1])}
    command = [sys.executable, str(HERE / program), *arguments]
    return subprocess.Popen(
        command,
        env=environment,
        text=True,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )


@pytest.mark.slow
def test_killed_at_every_statement(url: str) -> None:
    """No task is lost or duplicated, after whichever database call the worker dies (Q6, Q7)."""
    process = start("kill_each_statement.py", url)
    output, _ = process.communicate()
    assert process.returncode == 0, output
    assert int(output) >= 30, "kills"
