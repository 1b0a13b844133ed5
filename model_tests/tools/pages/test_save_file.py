"""The page "Can you save a file?" agrees with the crash model, and works in a browser (D12)."""

from __future__ import annotations

import re
from itertools import permutations
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from lychgate_dev.site.save_file import DAMAGED_BIT, EMPTY_BIT, NEW_BIT, OLD_BIT, outcomes, page
from model_tests.harness.browser import resize, tab, visit  # noqa: F401  # `tab` is a fixture.

if TYPE_CHECKING:
    from playwright.sync_api import Page

pytestmark = pytest.mark.slow

POSIX, EXT4, XFS, BTRFS = range(4)
SOLUTION = "owfrds"
LETTERS = {
    "the write": "w",
    "the fsync of the file": "f",
    "the rename": "r",
    "the fsync of the directory": "d",
    "“saved”": "s",
}

SENTENCES = """(programs) => {
  history.replaceState = () => {};  // The browser would warn of so many changes of the address.
  return programs.map((program) => [0, 1, 2, 3].map((system) => [...program].map((cut) => {
    off = new Set([...OPTIONAL].filter((call) => !program.includes(call)));
    order = program + [...off].join("");
    at = cut;
    document.getElementById("system").value = system;
    draw();
    return document.getElementById("say").textContent;
  })));
}"""
"""What the page says for each program, on each file system, about a power cut after each call."""


@pytest.mark.parametrize(
    ("calls", "system", "bits"),
    [
        ("", POSIX, OLD_BIT),
        ("wf", POSIX, OLD_BIT),
        ("wfr", POSIX, OLD_BIT | NEW_BIT),
        ("wfrd", POSIX, NEW_BIT),
        ("wr", POSIX, OLD_BIT | NEW_BIT | EMPTY_BIT | DAMAGED_BIT),
        ("wr", EXT4, OLD_BIT | NEW_BIT | DAMAGED_BIT),  # We have measured NULs in the new file.
        ("wr", XFS, OLD_BIT | NEW_BIT | EMPTY_BIT),
        ("wr", BTRFS, OLD_BIT | NEW_BIT),
        ("rd", EXT4, EMPTY_BIT),
    ],
)
def test_what_is_left(calls: str, system: int, bits: int) -> None:
    assert int(outcomes()[calls][system], 16) == bits


def test_by_keyboard_and_by_address(tab: Page, tmp_path: Path) -> None:
    """A key press does not move the focus, and the URL contains the whole state."""
    tile = "document.querySelectorAll('#tiles .good, #tiles .bad').length"
    (tmp_path / "page.html").write_text(page(), encoding="utf-8")
    visit(tab, tmp_path / "page.html")
    assert tab.evaluate(tile) == 0, "the page must open with the question"
    tab.click("[data-call=s] .call")
    assert tab.evaluate(tile) == 4

    # Fsyncs that come too late are not a solution, even if this one power cut is harmless.
    tab.click("[data-call=f] .call")
    tab.click("[data-call=d] .call")
    assert "Can you find it?" in tab.text_content("#say")

    # Without the directory fsync, the file may be new or old.
    visit(tab, tmp_path / "page.html", "?again#owfrds.d.s.0")
    assert tab.evaluate(tile) == 2
    tab.click("[data-call=d] .small")
    assert tab.evaluate("document.activeElement.textContent") == "✓"
    assert tab.evaluate(tile) == 1
    assert "Saved means saved" in tab.text_content("#say")
    tab.click("[data-call=r] .small")
    assert str(tab.evaluate("location.hash")).startswith("#owrfds")
    visit(tab, tmp_path / "page.html", "?embed#owfrds.f.r.2")
    assert tab.evaluate("document.body.className") == "embedded"
    assert "both versions are gone" in tab.text_content("#say")
    width = "document.documentElement.scrollWidth - document.documentElement.clientWidth"
    resize(tab, 390, 800)
    assert tab.evaluate(width) <= 0


def test_all_advice_is_new_to_its_program_and_only_the_solution_is_praised(
    tab: Page, tmp_path: Path
) -> None:
    choices = ("wrs", "wfrs", "wrds", "wfrds")
    programs = ["o" + "".join(order) for calls in choices for order in permutations(calls)]
    (tmp_path / "page.html").write_text(page(), encoding="utf-8")
    visit(tab, tmp_path / "page.html")
    said = dict(zip(programs, tab.evaluate(SENTENCES, programs), strict=True))

    for program, by_system in said.items():
        for sentences in by_system:
            advice = [order for order in map(_advised_order, sentences) if order]
            for order in advice:
                assert _has_order(SOLUTION, order) and not _has_order(program, order), sentences

            # The last cut follows "saved", so it judges a program in which no cut does harm.
            assert ("Saved means saved." in sentences) == (program == SOLUTION)
            is_safe_only_here = not advice and program != SOLUTION
            assert ("but not on every file system" in sentences[-1]) == is_safe_only_here

    assert said["owrds"][BTRFS][-1].startswith("This order is safe on Btrfs, but")


def _advised_order(sentence: str) -> str:
    """Return the calls whose order a sentence asks for, such as "rds", or "" if it asks nothing."""
    if found := re.search(r"(?:Add|move) (.*) between (.*) and (.*)\.$", sentence):
        return LETTERS[found[2]] + LETTERS[found[1]] + LETTERS[found[3]]
    if found := re.search(r"Move (.*) before (.*)\.$", sentence):
        return LETTERS[found[1]] + LETTERS[found[2]]
    return ""


def _has_order(program: str, order: str) -> bool:
    return "".join(call for call in program if call in order) == order
