"""The progress of `lychgate conform` estimates no time, and goes on while findings are shrunk."""

from __future__ import annotations

import re

import pytest

from lychgate_conformance.execution import target
from lychgate_tools.cli import main
from lychgate_tools.ui.progress import Progress

WORDS = ["conform", "model_tests.conformance.small_stores:KeepsRemoved", "--only=calls", "--jobs=1"]
WORDS += ["--scenario=remove-task,add-task"]


@pytest.fixture(autouse=True)
def every_update_is_shown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Progress, "_QUIET_S", 0)
    monkeypatch.setattr(Progress, "_PLAIN_EVERY_S", 0)


@pytest.mark.parametrize("limit", [[], ["--time-limit=100m"]])
def test_only_a_time_limit_tells_the_time_left(
    limit: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    main(WORDS + limit)
    [line] = re.findall("conform  1 of 2 known steps.*", capsys.readouterr().err)
    assert (" left" in line) == bool(limit)


def test_it_shows_the_length_of_the_scenario_while_that_shrinks(
    capsys: pytest.CaptureFixture[str],
) -> None:
    main(WORDS)
    assert re.search(r"0 of 1 findings  shrinking \(\d+ operations\)", capsys.readouterr().err)


def test_the_hint_on_a_slow_import_is_not_part_of_the_report(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(target, "_SLOW_IMPORT_S", -1)
    main(WORDS)
    printed = capsys.readouterr()
    assert printed.err.count("--import") == 1 and "--import" not in printed.out
