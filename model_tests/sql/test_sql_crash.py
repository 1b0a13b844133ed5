"""SQLite's own files through the black-box crash explorer: the SQL backend as a program on a disk.

Small bounds: `lychgate conform sqlite --level 2 --level 3` does the same with larger ones.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from lychgate_conformance.blackbox.examination import Bounds
from lychgate_conformance.blackbox.explorer import Explorer
from lychgate_conformance.blackbox.script import Script
from lychgate_conformance.blackbox.strace import strace_path
from lychgate_conformance.harness.target import load_target

pytestmark = pytest.mark.skipif(
    strace_path() is None, reason="needs strace: install the package of that name"
)


@pytest.mark.slow
def test_what_was_answered_outlives_every_crash(tmp_path: Path) -> None:
    """Q1, Q7, D17: kills and power failures, from the first call that makes the directory.
    `-shm`, the shared mapping, is rebuilt: absent, zeroed, as is.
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
