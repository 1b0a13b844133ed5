"""The site of `./dev site` is complete, linked and searchable, and loads nothing from
the network.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from conformance.browser import Browser
from dev.chapters import traces
from dev.chapters.chapter import Chapter, chapters, switches
from dev.cli import main as dev
from dev.site.build import slug
from dev.site.links import broken
from lychgate_tools.page.figure import describe
from lychgate_tools.ui import ExitCode

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    place = tmp_path_factory.mktemp("site") / "made"
    assert dev(["site", str(place)]) == ExitCode.OK
    return place


def test_every_page_is_there_and_in_the_navigation(site: Path) -> None:
    """The site has a page for each page of docs/, and none of its links is broken."""
    index = (site / "index.html").read_text(encoding="utf-8")
    for page in (ROOT / "docs").glob("*.md"):
        name = "docs" if page.stem == "README" else page.stem
        assert f'<li><a href="{name}.html">' in index, page.name
    assert broken(site) == []


def test_what_the_links_show_is_in_the_site(site: Path) -> None:
    """The site includes each source file to which a page links, with an anchor for each line."""
    shown = (site / "source" / "spec/DeadLetter.tla.html").read_text(encoding="utf-8")
    assert '<span id="L1">-------' in shown and 'href="../../site.css"' in shown


def test_the_pages_say_nothing_that_html_takes_for_a_tag(site: Path) -> None:
    """`<br>` in tables is the only tag that a page may hold."""
    for page in [ROOT / "README.md", *(ROOT / "docs").glob("*.md")]:
        text = re.sub(r"(?ms)^```.*?^```$|`[^`]*`", "", page.read_text(encoding="utf-8"))
        assert not set(re.findall(r"</?[a-zA-Z][^>\n]*>", text)) - {"<br>"}, page.name


def test_the_site_can_be_built_again(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """A new build replaces the files of the old one, and never deletes a file of the user."""
    place = tmp_path / "made"
    assert dev(["site", str(place), "--json"]) == ExitCode.OK
    assert json.loads(capsys.readouterr().out)["broken"] == []
    (place / "gone.html").write_text("<p>", encoding="utf-8")
    mark = place / "lychgate-site.txt"
    mark.write_text(f"{mark.read_text(encoding='utf-8')}gone.html\n", encoding="utf-8")
    assert dev(["site", str(place)]) == ExitCode.OK
    assert not (place / "gone.html").exists()
    (tmp_path / "full").mkdir()
    (tmp_path / "full" / "mine").write_text("", encoding="utf-8")
    assert dev(["site", str(tmp_path / "full")]) == ExitCode.USAGE
    assert dev(["site", str(tmp_path / "full" / "mine")]) == ExitCode.FAULT


def test_broken_links_are_found(tmp_path: Path) -> None:
    """The check finds a missing file, a missing anchor, and an image from the network."""
    (tmp_path / "a.html").write_text(
        '<p id="x"><a href="#x"></a><a href="#y"></a><a href="b.html"></a><a href="a.html#z"></a>'
        '<a href="https://example.org/"></a><img src="https://example.org/i.png">',
        encoding="utf-8",
    )
    assert [it.partition(": ")[2] for it in broken(tmp_path)] == [
        "#y: no such place on the page",
        "b.html: no such file",
        "a.html#z: no such place on the page",
        "https://example.org/i.png would be loaded from the network",
    ]


@pytest.mark.parametrize(
    ("heading", "name"),
    [("What a crash may lose", "what-a-crash-may-lose"), ("Time: `tick`, sync", "time-tick-sync")],
)
def test_headings_have_the_ids_of_the_repository(heading: str, name: str) -> None:
    assert slug(heading) == name


@pytest.fixture(scope="module")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    browser = Browser(tmp_path_factory.mktemp("browser"))
    yield browser
    browser.end()


def key(browser: Browser, name: str, text: str = "") -> None:
    browser.call("Input.dispatchKeyEvent", type="keyDown", key=name, code=name, text=text)
    browser.call("Input.dispatchKeyEvent", type="keyUp", key=name, code=name)


def test_search_by_keyboard(site: Path, browser: Browser) -> None:
    """The key `/` opens the search, typing filters it, and the arrow keys select a result."""
    browser.resize(1200, 900)
    browser.open(site / "index.html")
    key(browser, "/", "/")
    browser.wait_for("document.activeElement.name === 'q'")
    browser.call("Input.insertText", text="lock file never delete")
    first = "document.querySelector('#found a')"
    found = "lesson-unlinked-lock-file.html"
    browser.wait_for(f"{first}?.getAttribute('href') === '{found}'")
    key(browser, "ArrowDown")
    browser.wait_for("document.querySelector('#found [aria-selected]')?.id === 'found-0'")
    assert browser.js("document.activeElement.getAttribute('aria-activedescendant')") == "found-0"
    browser.js(f"{first}.click()")
    browser.wait_for(f"location.href.endsWith('{found}')")
    browser.wait_for("document.readyState === 'complete'")
    key(browser, "/", "/")
    browser.wait_for("document.activeElement.name === 'q'")
    browser.call("Input.insertText", text="zzzz")
    browser.wait_for("document.querySelector('#found').textContent === 'nothing found'")
    browser.js("document.activeElement.value = ''")
    browser.call("Input.insertText", text="Why does rename need fsync?")
    browser.wait_for(f"{first}?.getAttribute('href').startsWith('lesson-no-fsync-dir')")
    browser.js("document.activeElement.value = ''")
    browser.call("Input.insertText", text="does my queue lose tasks")
    browser.wait_for(f"{first}?.getAttribute('href') === 'results.html#does-my-queue-lose-tasks'")
    key(browser, "Escape")
    browser.wait_for("document.querySelector('#found').hidden")
    assert browser.errors == []


def test_a_guarantee_opens_the_program_that_breaks_it(site: Path, browser: Browser) -> None:
    """A cell of the table shows the measured crash states, and the reader can filter the rows
    (D12).
    """
    browser.resize(1200, 900)
    browser.open(site / "guarantees.html")
    browser.js("document.querySelector('[popovertarget=replace-no-fsync-xfs]').click()")
    shown = "document.querySelector(':popover-open')?.innerText || ''"
    browser.wait_for(f"({shown}).includes('f: empty')")
    assert "rename t → f" in str(browser.js(shown))
    rows = "[...document.querySelectorAll('.guarantees .row')].filter((it) => !it.hidden).length"
    before = browser.js(rows)
    browser.js("document.getElementById('narrow').value = 'rename fsync'")
    browser.js("document.getElementById('narrow').dispatchEvent(new Event('input'))")
    assert 0 < browser.js(rows) < before
    assert browser.errors == []


@pytest.mark.parametrize("width", [320, 390, 800, 1280])
@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_it_fits_every_screen(width: int, scheme: str, site: Path, browser: Browser) -> None:
    """No page is wider than the screen, and the dark colour scheme has a dark background."""
    browser.resize(width, 800)
    features = [{"name": "prefers-color-scheme", "value": scheme}]
    browser.call("Emulation.setEmulatedMedia", features=features)
    for page in ("index", "guide", "guarantees", "lesson-in-place-rewrite"):
        browser.open(site / f"{page}.html", f"?{width}{scheme}")
        html = "document.documentElement"
        assert browser.js(f"{html}.scrollWidth - {html}.clientWidth") <= 0, page
    paper = browser.js("getComputedStyle(document.body).backgroundColor")
    assert (sum(map(int, re.findall(r"\d+", paper))) < 200) == (scheme == "dark")
    assert browser.errors == []


@pytest.mark.parametrize("word", ["hypothesis", "counterexample", "FsyncDir", "_repair_tail"])
def test_the_search_finds_the_chapters(word: str, site: Path, browser: Browser) -> None:
    browser.open(site / "index.html", f"?{word.replace(' ', '-')}")
    browser.js("document.querySelector('[name=q]').focus()")
    browser.call("Input.insertText", text=word)
    found = "[...document.querySelectorAll('#found a')].map((it) => it.getAttribute('href'))"
    browser.wait_for(f"{found}.some((it) => /^([1-6]-|how-it-works)/.test(it))")


@pytest.mark.parametrize("chapter", chapters(), ids=lambda it: it.name)
def test_each_switch_of_a_chapter(chapter: Chapter, site: Path, browser: Browser) -> None:
    """A reader on a phone goes from step to step, and flips each switch on and off again."""
    browser.resize(390, 800)
    browser.open(site / f"{chapter.name}.html")
    stepper = f"""document.querySelector('.stepper[aria-label="{chapter.title}"]')"""
    panel = f"{stepper}.querySelector(':scope > .panels > .current')"
    shown = f"[...{panel}.querySelectorAll('svg.files')].filter((it) => it.checkVisibility())"
    picture = f"{shown}.map((it) => it.ariaLabel).join()"
    for step in chapter.steps:
        correct = browser.js(f"{panel}.innerText")
        assert step.sentence.replace("`", "") in correct and f"{step.name}(" in correct
        assert "breaks a guarantee" not in browser.js(picture)
        if step.switch:
            found = traces.consequences(switches()[step.switch]).counterexample
            flip = f"{panel}.querySelector('.switch > label')"
            browser.js(f"{flip}.click()")
            broken = browser.js(f"{panel}.innerText")
            assert found.verdict in broken and step.sentence.replace("`", "") not in broken
            assert browser.js(picture) == describe(found.steps[-1].files)
            assert browser.js(f"{panel}.querySelector('.consequences del').checkVisibility()")
            assert browser.js("document.documentElement.scrollWidth <= innerWidth")
            browser.js(f"{flip}.click()")
            assert browser.js(f"{panel}.innerText") == correct
        browser.js(f"""{stepper}.querySelector(':scope > .controls > [data-move="1"]').click()""")
    assert browser.errors == []
