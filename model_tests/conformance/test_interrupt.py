"""After Ctrl-C or SIGTERM, a run writes a valid partial report and leaves nothing behind."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from conformance.languages import STORE, processes_below, python_adapter

WAIT_S = 120.0


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_run_reports_what_it_did(
    number: signal.Signals, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The exit code is 130, the report says that it is partial, and no process or directory stays.

    See requirement F3.
    """
    cases, report = tmp_path / "cases", tmp_path / "report"
    words = ["conform", "--level", "0", "--path", str(cases), "--report", str(report), "--"]
    process = subprocess.Popen(
        [sys.executable, "-m", "lychgate_tools.cli", *words, *python_adapter(STORE).words],
        env={**os.environ, "MARK": str(tmp_path), "PYTHONPATH": os.pathsep.join(sys.path)},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    deadline = time.monotonic() + WAIT_S
    while not list(cases.glob("lychgate-run-*/lychgate-case-*")) and time.monotonic() < deadline:
        time.sleep(0.005)
    process.send_signal(number)
    out, err = process.communicate(timeout=WAIT_S)
    assert process.returncode == 130, err
    assert b"Traceback" not in err, err.decode()
    assert b"interrupted" in err
    (path,) = report.glob("*.json")
    said = json.loads(path.read_text())
    assert not said["complete"] and said["exit_code"] == 2
    assert list(cases.iterdir()) == [] and processes_below(tmp_path) == []
