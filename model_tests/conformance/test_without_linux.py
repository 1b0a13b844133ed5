"""Calls, and kills between them, need none of the functions that Python lacks on macOS."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from model_tests.harness.languages import STORE, python_adapter

LACKING = {
    "os": "waitid waitid_result WNOWAIT P_PID P_PIDFD CLD_EXITED sched_getaffinity pidfd_open "
    "fdatasync pipe2 memfd_create eventfd posix_fallocate posix_fadvise copy_file_range splice "
    "getxattr getresuid unshare O_PATH O_TMPFILE O_DIRECT",
    "select": "poll epoll POLLIN POLLOUT",
    "resource": "prlimit",
    "signal": "pidfd_send_signal sigtimedwait sigwaitinfo SIGRTMIN",
    "socket": "SOCK_CLOEXEC SO_PEERCRED",
}
SITECUSTOMIZE = f"""
for module, names in {LACKING!r}.items():
    for name in names.split():
        vars(__import__(module)).pop(name, None)
"""


@pytest.mark.parametrize(
    "backend",
    [
        ("disk",),
        pytest.param((STORE,), marks=pytest.mark.slow),
        pytest.param(("--", *python_adapter(STORE)), marks=pytest.mark.slow),
    ],
    ids=lambda it: it[0],
)
def test_a_random_scenario_runs(backend: tuple[str, ...], tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(SITECUSTOMIZE)
    words = ["--scenario", "random-1"]
    done = subprocess.run(
        [sys.executable, "-m", "lychgate_tools.cli", "conform", *words, *backend],
        env={**os.environ, "PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
