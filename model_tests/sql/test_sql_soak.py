"""The specification judges a history of real workers on each database (Q10, U2, U7, U9, U13)."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from model_tests.harness.events import Began, Killed, Seen, Silent
from model_tests.harness.queue_history import Rejected, judge
from model_tests.sql.soak import RULES, Plan, soak


@pytest.mark.slow
@pytest.mark.timed
def test_the_specification_allows_a_history_with_every_fault(url: str, tmp_path: Path) -> None:
    history = soak(url, Plan(tasks=60, workers=2, disruptions=4), tmp_path / "journal")
    judge(history, RULES)

    # The history is rich enough that the judge could have rejected it.
    assert isinstance(history[-1], Seen) and "t0" in history[-1].dead
    without_faults = [it for it in history if not isinstance(it, Killed | Silent)]
    never_counted = [replace(it, attempt=1) if isinstance(it, Began) else it for it in history]
    for falsified in (without_faults, never_counted):
        with pytest.raises(Rejected):
            judge(falsified, RULES)
