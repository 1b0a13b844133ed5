"""Starts pytest as the author of a backend would, with the suite's plugin."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path


def run_pytest(where: Path, *words: str) -> subprocess.CompletedProcess[str]:
    """Run pytest in a separate directory, with only this plugin and xdist."""
    plugins = ["-p", "lychgate_conformance.plugin", "-p", "xdist.plugin", "-p", "no:cacheprovider"]
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-W", "error", *plugins, *words],
        cwd=where,
        env={
            **os.environ,
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "PYTHONPATH": os.pathsep.join(sys.path),
        },
        capture_output=True,
        text=True,
    )
