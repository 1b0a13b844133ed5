"""docs/results.md has the form that `./dev results` writes. These tests measure no store."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from dev.cli import main as dev
from dev.results import page as results_page
from dev.results.mutants import Score
from dev.results.stores import ListedStore, Observation
from lychgate_conformance.harness.case import LEVELS
from lychgate_conformance.runner.case_runner import CaseRunner

pytestmark = pytest.mark.slow

PAGE = Path(__file__).parents[2] / "docs" / "results.md"
NAME = "examples.third_party.litequeue_store:Full"


def held(version: str | None) -> ListedStore:
    words = ("passed", "failed", "not supported", "NOT MEASURED", "no verdict", "left out")
    counts = {str(level): dict.fromkeys(words, 1) for level in LEVELS if version}
    lost = Observation("L3-DLQ-001", "power cut", "fail", "dead 'a' lost", "open; dead:a", "", "x")
    return ListedStore(
        NAME, version, "", counts, (), (lost,) if version else (), 3 if version else -1
    )


def test_the_page_lists_every_store_and_every_level() -> None:
    """`./dev results --verify` finds nothing missing, and the page agrees with its data.

    See requirements D17 and F1.
    """
    assert results_page.problems(PAGE) == []
    assert dev(["results", "--verify", str(PAGE)]) == 0


def test_what_is_missing_is_named(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    page = tmp_path / "page.md"
    data = results_page.read(PAGE)
    results_page.write(page, data)
    assert results_page.problems(page) == []
    page.write_text("edited by hand", encoding="utf-8")
    assert results_page.problems(page) == ["page.md was not generated from page.json"]
    gone, shorter, *_ = data["stores"]["held"]
    data["stores"]["held"].remove(gone)
    del shorter["counts"]["3"], data["mutants"]["levels"][3]
    results_page.write(page, data)
    assert results_page.problems(page) == [
        f"no store {gone['spec']}",
        f"{shorter['spec']}: no level 3",
        "mutants: no level 3",
    ]
    assert dev(["results", "--verify", str(tmp_path / "none.md")]) == 1
    assert "no part stores" in capsys.readouterr().out


def test_a_finding_is_worded_as_an_observation() -> None:
    """A finding says what a crash may leave after which calls, and how to reproduce it (D17)."""
    text = results_page.render({"stores": results_page.stores_data([held("0.9")])})
    assert "after `open; dead:a`, dead 'a' lost.<br>`x`" in text
    assert "[loses tasks](#litequeue-litequeue) (not promised)" in text


@pytest.mark.parametrize(("store", "is_broken"), [("huey_store:File", False), (NAME, True)])
def test_a_failed_call_breaks_only_what_is_documented(store: str, is_broken: bool) -> None:
    """A package that does not promise durable writes promises nothing about failed calls (F2)."""
    wrong = Observation("L4-TASK-001", "a failed call", "fail", "dead 'a' lost", "open", "", "x")
    spec = f"{NAME.rpartition('.')[0]}.{store.rpartition('.')[2]}"
    found = replace(held("1.0"), spec=spec, observations=(wrong,), beyond=())
    text = results_page.render({"stores": results_page.stores_data([found])})
    assert ("**[loses tasks]" in text) == is_broken
    assert ("(not promised)" in text) != is_broken


def test_a_case_without_a_verdict_is_not_safe() -> None:
    silent = Observation("L4-SHORT-001", "a short write", "inconclusive", "no answer", "", "", "x")
    found = replace(held("1.0"), observations=(silent,), beyond=())
    text = results_page.render({"stores": results_page.stores_data([found])})
    assert "| safe | safe | no verdict |" in text


def test_a_store_that_is_not_installed_is_listed_as_such() -> None:
    text = results_page.render({"stores": results_page.stores_data([held(None)])})
    assert "| not installed |" in text


def test_one_part_can_be_replaced_alone(tmp_path: Path) -> None:
    """Rewriting one part of the page keeps the other parts."""
    page = tmp_path / "page.md"
    stores = results_page.stores_data([held("0.9")])
    results_page.write(page, {"stores": stores})
    none = results_page.mutants_data(Score((), {}, []))
    results_page.write(page, results_page.read(page) | {"mutants": none})
    text = page.read_text(encoding="utf-8")
    assert "dead 'a' lost" in text and "The suite ran on 0 mutants" in text


def test_one_store_can_be_measured_alone() -> None:
    """The other stores keep their results, and the page says when each one was measured."""
    before = results_page.read(PAGE)["stores"]
    after = results_page.stores_data([replace(held("0.10"), measured="Later.")], before)
    versions = {it["spec"]: it["version"] for it in before["held"]}
    assert {it["spec"]: it["version"] for it in after["held"]} == {**versions, NAME: "0.10"}
    text = results_page.render({"stores": after})
    assert "- litequeue LiteQueue: Later." in text and "| 0.10 |" in text


def test_an_interrupted_run_writes_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("litequeue")
    monkeypatch.setattr(CaseRunner, "run_case", Mock(side_effect=KeyboardInterrupt))
    assert dev(["results", "--write", str(tmp_path / "page.md"), "--store", NAME]) == 130
    assert list(tmp_path.iterdir()) == []
