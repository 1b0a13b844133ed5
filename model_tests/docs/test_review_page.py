"""Every line of the review checklist leads to a lesson, a case and a mutant that exist."""

from __future__ import annotations

import re
from pathlib import Path

from lychgate_conformance.harness.case import all_cases
from lychgate_conformance.mutants import all_mutants
from lychgate_tools.page.lessons.lesson import LESSONS
from lychgate_tools.simulator.mutant import MUTANTS

PAGE = (Path(__file__).parents[2] / "docs" / "review.md").read_text(encoding="utf-8")


def rows() -> list[list[str]]:
    """Return the cells of each question: its text, lessons, cases and mutants."""
    found = re.findall(r"(?m)^\| [A-Z].*\? ?.*\|$", PAGE)
    return [[cell.strip() for cell in row.strip("|").split("|")] for row in found]


def test_cases_and_mutants_exist() -> None:
    """Every question names a lesson, a case and a mutant that demonstrate it (D20)."""
    assert len(rows()) >= 24
    cases = {it.id for it in all_cases()}
    faults = {it.name for it in MUTANTS} | {it.name for it in all_mutants()}
    used = set()
    for question, scenarios, cited, planted in rows():
        lessons = set(re.findall(r"`([^`]+)`", scenarios))
        assert lessons or "chapter" in scenarios, question
        assert lessons <= set(LESSONS), (question, lessons - set(LESSONS))
        used |= lessons
        named = set(re.findall(r"`([^`]+)`", cited))
        assert named and named <= cases, (question, named - cases)
        names = set(re.findall(r"`([^`]+)`", planted))
        assert names and names <= faults, (question, names - faults)
    assert used == set(LESSONS), "every lesson guards a question"
