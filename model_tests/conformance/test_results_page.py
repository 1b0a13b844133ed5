"""docs/results.md shows its data, and words each result by what the package has promised."""

from __future__ import annotations

import shlex
from dataclasses import replace
from pathlib import Path

import pytest

from dev.cli import main as dev
from dev.results import page
from dev.results.stores import KINDS, Bug, Measured, Outcome
from tools.programs import parse

pytestmark = pytest.mark.slow

PAGE = Path(__file__).parents[2] / "docs" / "results.md"
PASSED = Outcome("passed", "", runs=7)
LOST = Outcome("failed", "", bug=Bug("lost", "the task 'a' is lost", "", "ext4"))


def row(store: str, **outcomes: Outcome) -> str:
    name = f"examples.third_party.{store}"
    measured = Measured(name, "1.0", "a day", dict.fromkeys(KINDS, PASSED) | outcomes)
    return next(it for it in page.render({name: measured}).splitlines() if "| 1.0 |" in it)


def test_the_page_shows_its_data() -> None:
    data = page.read(PAGE)
    assert data
    assert PAGE.read_text(encoding="utf-8") == page.render(data)


def test_every_result_has_a_valid_command() -> None:
    for store in page.read(PAGE).values():
        for outcome in store.outcomes.values():
            assert outcome.verdict == "not tested" or parse(shlex.split(outcome.command))


def test_only_a_broken_promise_is_bold() -> None:
    assert "**[loses tasks](#litequeue-litequeue)**" in row("litequeue_store:Full", error=LOST)
    assert "(#huey-filestorage) (not promised)" in row("huey_store:File", error=LOST)
    assert "**[loses tasks]" in row("huey_store:File", kill=LOST)


@pytest.mark.parametrize("verdict", ["not tested", "error"])
def test_a_run_without_a_result_has_not_passed(verdict: str) -> None:
    outcome = replace(PASSED, verdict=verdict)
    assert row("huey_store:File", error=outcome).endswith(f"| passed 7 runs | {verdict} |")


def test_measuring_one_store_keeps_the_others(tmp_path: Path) -> None:
    copy, before = tmp_path / "page.md", page.read(PAGE)
    name = "examples.third_party.own_stores:DiskDefault"
    page.write(copy, before | {name: replace(before[name], version="old")})
    assert dev(["results", "--write", str(copy), "--store", "own_stores:DiskDefault"]) == 0
    after = page.read(copy)
    measured = after.pop(name)
    assert measured.version != "old" and after == {it: before[it] for it in before if it != name}
    assert [it.verdict for it in measured.outcomes.values()] == ["passed", "failed", "passed"]
