"""The page "Can you save a file?" agrees with the crash model, and works in a browser (D12)."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from lychgate_dev.site.save_file import DAMAGED_BIT, EMPTY_BIT, NEW_BIT, OLD_BIT, outcomes, page
from model_tests.harness.browser import resize, tab, visit  # noqa: F401  # `tab` is a fixture.

if TYPE_CHECKING:
    from playwright.sync_api import Page

pytestmark = pytest.mark.slow

POSIX, EXT4, XFS, BTRFS = range(4)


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
