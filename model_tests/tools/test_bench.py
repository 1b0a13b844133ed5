"""Test the arithmetic, output and clean-up of `./dev bench`. No test asserts a time."""

from __future__ import annotations

import json
from collections.abc import Callable
from importlib.util import find_spec
from pathlib import Path

import pytest

from lychgate_dev.bench.measure import compare
from lychgate_dev.cli import main as dev
from lychgate_tools.sql_server import PostgresServer

pytestmark = [pytest.mark.slow, pytest.mark.weekly]


def _side(name: str, log: list[str], seconds: float) -> Callable[[], float]:
    def side() -> float:
        log.append(name)
        return seconds

    return side


def test_both_sides_take_turns() -> None:
    """Both sides are measured in the same run, and every second round begins with the other one."""
    log: list[str] = []
    assert compare(_side("a", log, 2.0), _side("b", log, 3.0), 6) == (3.0, 2.0, 1.5)
    assert "".join(log) == "ab" + "ba" + "ab" + "ba" + "ab"


def test_ratio_is_the_median_of_the_rounds() -> None:
    """A changing load slows both sides of a round alike, so it does not change the ratio."""
    loads = [1.0, 10.0, 1.0, 1.0, 7.0]
    ours, theirs = iter(loads), iter([2 * load for load in loads])
    assert compare(lambda: next(ours), lambda: next(theirs), 1)[2] == 2.0


@pytest.mark.skipif(
    not all(map(find_spec, ("persistqueue", "litequeue", "huey"))),
    reason="the other queues are not installed; ./test --all installs them",
)
def test_a_run_says_what_it_left_out_and_leaves_no_file(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(PostgresServer, "missing", lambda: "no server here")
    assert dev(["bench", "--path", str(tmp_path), "--json", "--count", "1"]) == 2
    said = json.loads(capsys.readouterr().out)
    assert said["left_out"] == "no server here"
    measured = {row["what"] for row in said["rows"] if row["ratio"] > 0}
    assert measured == {"add_task", "add_dead_task", "tasks on disk", "tasks on SQLite"}
    assert list(tmp_path.iterdir()) == []


def test_a_place_that_is_not_there(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The message names the option to change."""
    assert dev(["bench", "--path", str(tmp_path / "no")]) == 3
    assert "--path" in capsys.readouterr().err
