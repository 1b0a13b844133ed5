"""The page "Can you save a file?" agrees with the crash model, and works in a browser (D12)."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lychgate_dev.site.save_file import DAMAGED_BIT, EMPTY_BIT, NEW_BIT, OLD_BIT, outcomes, page
from model_tests.harness.browser import Browser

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


@pytest.fixture
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    # A longer path would be too long for the browser's socket.
    found = Browser(tmp_path_factory.mktemp("browser"))
    yield found
    found.end()


def test_by_keyboard_and_by_address(browser: Browser, tmp_path: Path) -> None:
    """A key press does not move the focus, and the URL contains the whole state."""
    tile = "document.querySelectorAll('#tiles .good, #tiles .bad').length"
    (tmp_path / "page.html").write_text(page(), encoding="utf-8")
    browser.open(tmp_path / "page.html")
    assert browser.js(tile) == 0, "the page must open with the question"
    browser.js("document.querySelector('[data-call=s] .call').click()")
    assert browser.js(tile) == 4

    # Fsyncs that come too late are not a solution, even if this one power cut is harmless.
    browser.js("document.querySelector('[data-call=f] .call').click()")
    browser.js("document.querySelector('[data-call=d] .call').click()")
    assert "Can you find it?" in browser.js("document.getElementById('say').textContent")

    # Without the directory fsync, the file may be new or old.
    browser.open(tmp_path / "page.html", "?again#owfrds.d.s.0")
    assert browser.js(tile) == 2
    browser.js("document.querySelector('[data-call=d] .small').click()")
    assert browser.js("document.activeElement.textContent") == "✓"
    assert browser.js(tile) == 1
    assert "Saved means saved" in str(browser.js("document.getElementById('say').textContent"))
    browser.js("[...document.querySelectorAll('[data-call=r] .small')][0].click()")
    assert str(browser.js("location.hash")).startswith("#owrfds")
    browser.open(tmp_path / "page.html", "?embed#owfrds.f.r.2")
    assert browser.js("document.body.className") == "embedded"
    assert "both versions are gone" in str(browser.js("document.getElementById('say').textContent"))
    width = "document.documentElement.scrollWidth - document.documentElement.clientWidth"
    browser.resize(390, 800)
    assert browser.js(width) <= 0
    assert browser.errors == []
