"""`./dev crash-results` works, and the page has the rows of the script."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from lychgate_dev.cli import main as dev
from lychgate_dev.crash import results
from model_tests.harness.needs import needs_strace
from model_tests.harness.paths import ROOT

pytestmark = pytest.mark.slow

PAGE = ROOT / "docs/reference/crash-results.md"


def test_the_page_and_the_script_have_the_same_programs() -> None:
    text = PAGE.read_text("utf-8")
    programs = {it.program for it in results.rows()}
    assert [it for it in programs if it not in text] == []
    with_versions = re.findall(r"(?m)^\| ([^|\[`]* \d+\.\d[^|]*) \|", text)
    assert [it for it in with_versions if not it.startswith(tuple(programs))] == []


@needs_strace
def test_a_row_is_repeated_and_compared(monkeypatch: pytest.MonkeyPatch) -> None:
    (row,) = [it for it in results.rows() if it.program.startswith("GNU sed")]
    for changed, code in ((row, 0), (replace(row, code=0), 1), (replace(row, needs="no-sed"), 2)):
        monkeypatch.setattr(results, "rows", [changed].copy)
        assert dev(["crash-results"]) == code
