"""A tab of the Chromium on PATH, which Playwright drives. Only `./test --all` installs that."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from playwright.sync_api import Page

_NAMES = ("chromium", "chromium-browser", "google-chrome")


def _find_chromium() -> str:
    for name in _NAMES:
        if program := shutil.which(name):
            return program
    pytest.skip("Chromium is not installed: apt install chromium")


@pytest.fixture
def tab() -> Iterator[Page]:
    """Give a tab, and fail the test if a page raises an exception or writes to the console.

    Each test starts its own browser, because Playwright occupies the event loop of its thread.
    """
    reason = "Playwright is not installed; ./test --all installs it"
    api = pytest.importorskip("playwright.sync_api", reason=reason)
    is_root = os.geteuid() == 0  # Chromium refuses to use its sandbox as root.

    # Chromium puts a Unix socket into TMPDIR, and the user's may be too long for its address.
    environment = {**os.environ, "TMPDIR": "/tmp"}

    with api.sync_playwright() as playwright:
        try:
            browser = playwright.chromium.launch(
                executable_path=_find_chromium(), chromium_sandbox=not is_root, env=environment
            )
        except api.Error as error:
            if "sandboxing failed" not in error.message:
                raise
            pytest.skip("Chromium cannot use its sandbox here, which needs user namespaces")

        with closing(browser):
            # Like a phone, it obeys the viewport that a page declares.
            page = browser.new_context(is_mobile=True).new_page()
            errors: list[str] = []
            page.on("pageerror", lambda error: errors.append(error.message))
            page.on("console", lambda message: errors.append(message.text))
            yield page
    assert errors == []


def visit(tab: Page, file: Path, suffix: str = "") -> None:
    """Load a file. `suffix` is the query or the fragment of its URL."""
    tab.goto(file.as_uri() + suffix)


def resize(tab: Page, width: int, height: int) -> None:
    tab.set_viewport_size({"width": width, "height": height})
