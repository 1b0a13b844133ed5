"""CrossHair confirms each contract of contracts.py on every path."""

from __future__ import annotations

import os
import subprocess
import sys
from inspect import getmembers, isfunction

import pytest

from model_tests.derived.proofs import contracts

CONTRACTS = [
    name
    for name, function in getmembers(contracts, isfunction)
    if function.__module__ == contracts.__name__ and not name.startswith("_")
]
OPTIONS = [
    "--analysis_kind=PEP316",
    "--report_all",
    "--per_condition_timeout=300",  # CrossHair counts processor seconds.
    "--per_path_timeout=inf",  # A finite value would give the solver a limit in wall time.
]


@pytest.mark.parametrize("name", CONTRACTS)
def test_crosshair_confirms(name: str) -> None:
    """CrossHair also exits with 0 when it gives up, so only its confirmation counts."""
    done = subprocess.run(
        [sys.executable, "-m", "crosshair", "check", *OPTIONS, f"{contracts.__name__}.{name}"],
        env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)},
        capture_output=True,
        text=True,
    )
    verdicts = [line.partition(": ")[2] for line in done.stdout.splitlines()]
    assert verdicts == ["info: Confirmed over all paths."], done.stdout + done.stderr
