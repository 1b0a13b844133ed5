"""Run the crash explorer on the SQL backend with SQLite, whose files are on a local disk.

The bounds here are small. `lychgate conform sqlite --level 2 --level 3` uses larger ones.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from lychgate_conformance.blackbox.examination import Bounds
from lychgate_conformance.blackbox.explorer import Explorer
from lychgate_conformance.blackbox.script import Script
from lychgate_conformance.harness.target import load_target
from lychgate_conformance.powercut.strace import strace_path

pytestmark = pytest.mark.skipif(
    strace_path() is None, reason="strace is not installed: apt install strace"
)


@pytest.mark.slow
def test_what_was_acknowledged_survives_every_crash(tmp_path: Path) -> None:
    """Acknowledged changes survive kills and power cuts, from the creation of the directory on (Q1,
    Q7, D17).

    SQLite rebuilds its shared-memory file `-shm`, so the explorer tries it missing, zeroed and
    unchanged.
    """
    bounds = Bounds(states_max=80)
    explorer = Explorer(load_target("sqlite"), tmp_path, bounds)
    script = Script.of("open task:a dead:a done:a drop:a")
    try:
        assert explorer.host_crashes(script) is None
        assert explorer.process_kills(script) is None
        assert explorer.tally.states > 100
    finally:
        explorer.end()
