"""Calls into the harness of model_tests/, through a process because no tool may import tests."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from lychgate_tools.ui import ExitCode, UserError

_TESTS = Path(__file__).parents[2]


def ask(job: str, **arguments: object) -> Any:
    """Return the result of a function of model_tests/harness/jobs.py, or raise its UserError."""
    path = os.pathsep.join(filter(None, [str(_TESTS), os.environ.get("PYTHONPATH")]))
    with subprocess.Popen(
        [sys.executable, "-m", "model_tests.harness", job, json.dumps(arguments)],
        env={**os.environ, "PYTHONPATH": path},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
    ) as process:
        try:
            printed, _ = process.communicate()
        except KeyboardInterrupt:
            process.terminate()
            process.wait()
            raise
    if process.returncode != 0:
        raise UserError("the harness has failed; its error is above", ExitCode.FAULT)
    reply = json.loads(printed)
    if "error" in reply:
        raise UserError(reply["error"], ExitCode(reply["code"]))
    return reply["result"]
