"""The specification judges a history of real workers on each database (Q10, U2, U7, U9, U13)."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from dev.history.events import Began, Killed, Seen, Silent
from dev.history.judge import Rejected, judge
from dev.soak.command import RULES, Plan, soak
from lychgate import Sql
from tools.programs import main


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


@pytest.mark.slow
@pytest.mark.timed
def test_the_command_reports_a_verdict(capsys: pytest.CaptureFixture[str], sqlite_url: str) -> None:
    words = ["--rounds", "1", "--tasks", "5", "--workers", "1", "--disruptions", "0", "--json"]
    assert main(["soak", sqlite_url, *words]) == 0
    said = json.loads(capsys.readouterr().out)
    assert said["rejection"] is None and said["events"]["Enqueuing"] == 5


def test_the_command_refuses_a_database_that_it_cannot_use(sqlite_url: str) -> None:
    assert main(["soak", "--tasks", "0"]) == 4 and main(["soak", "nonsense"]) == 4
    assert main(["soak", "mariadb://localhost/x?unix_socket=/nowhere"]) == 3
    with Sql(sqlite_url) as backend:
        backend.add_task("in use", 3e9)
    assert main(["soak", sqlite_url]) == 3
