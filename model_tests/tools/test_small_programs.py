"""The small program of each lesson: computed answers, and the same lesson in a browser (D12)."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from conformance.browser import Browser
from dev.site.learn import lesson_pages, said
from lychgate_tools.page.lessons import BY_NAME
from lychgate_tools.page.small.programs import SMALL
from lychgate_tools.page.small.render import as_text


@pytest.mark.parametrize("name", SMALL)
def test_a_mistake_has_a_bad_end_and_the_correction_has_none(name: str) -> None:
    """Without its marked lines, a program may end badly on some file system; with them, on none."""
    small, lesson = SMALL[name], BY_NAME[name]
    good = {it.label for it in small.answers if it.is_good}
    broken = {it for found in small.possible(False).values() for it in found}
    fixed = {it for found in small.possible(True).values() for it in found}
    assert fixed and fixed <= good
    assert bool(broken - good) is not lesson.holds
    assert all(it.why.endswith(".") for it in small.lines()), "each call has its reason"


def test_every_lesson_has_a_small_program() -> None:
    assert SMALL.keys() == BY_NAME.keys()


def test_what_the_next_program_does_comes_after_the_power_cut() -> None:
    """D21: a journal helps only if somebody reads it."""
    text = "\n".join(as_text(SMALL["journal-without-recovery"].as_json()))
    assert text.index("the power may fail") < text.index("missing: next program: copy journal to")
    assert "✗ empty (any POSIX, ext4, XFS, Btrfs)" in text


def test_file_systems_differ() -> None:
    """D12: what a rename without fsync leaves, as measured."""
    found = SMALL["rename-without-fsync"].possible(False)
    assert "empty" in found["XFS"] and "empty" not in found["ext4"]
    assert {"empty", "damaged"} <= set(found["any POSIX"])


def test_the_text_shows_the_missing_call() -> None:
    text = "\n".join(as_text(SMALL["rename-without-directory-fsync"].as_json()))
    assert "missing: fsync the directory" in text
    assert "✗ the old version (any POSIX, ext4, XFS, Btrfs)" in text
    assert text.endswith("Now only this can happen: the new version.")


def test_states_in_words() -> None:
    assert said("f=10a+1. g=f") == "f: 10 old bytes, 1 NUL byte; g: another name of f"
    assert said("") == "no file" and said("f=") == "f: empty"


@pytest.fixture
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    found = Browser(tmp_path_factory.mktemp("browser"))
    yield found
    found.end()


def test_guess_first_then_cut_the_power(browser: Browser, tmp_path: Path) -> None:
    """The answer is hidden until then; a guess is compared with it."""
    page = next(it for it in lesson_pages() if it.name == "lesson-rename-without-fsync.html")
    (tmp_path / "lesson.html").write_text(f"<!doctype html>{page.body}", encoding="utf-8")
    browser.open(tmp_path / "lesson.html")
    after = "document.querySelector('.after').hidden"
    assert browser.js(after) is True
    assert (
        browser.js("getComputedStyle(document.querySelector('.missing code')).textDecorationLine")
        == "line-through"
    )
    browser.js("[0, 1, 4].forEach((n) => document.querySelectorAll('.small input')[n].click())")
    browser.js("document.querySelector('.small button').click()")
    assert browser.js(after) is False
    told = str(browser.js("document.querySelector('.told').textContent"))
    assert told == "You missed: empty, damaged. This cannot happen: gone."
    assert browser.errors == []
