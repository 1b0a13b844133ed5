"""The site of `./dev site` is complete, linked and searchable, and needs no network.

One test looks at everything, because each process of pytest would otherwise build the site again.
"""

from __future__ import annotations

import pkgutil
import re
from importlib import import_module
from pathlib import Path
from textwrap import dedent
from typing import TYPE_CHECKING

import pytest

from lychgate_dev.chapters import traces
from lychgate_dev.chapters.chapter import Chapter, chapters, switches
from lychgate_dev.cli import main as dev
from lychgate_dev.site.links import broken
from lychgate_dev.site.sources import API_ENTRY
from lychgate_tools.traces.figure import describe
from lychgate_tools.ui.errors import ExitCode
from model_tests.harness.browser import resize, tab, visit  # noqa: F401  # `tab` is a fixture.
from model_tests.harness.paths import ROOT

if TYPE_CHECKING:
    from playwright.sync_api import Page


def test_the_pages_say_nothing_that_html_takes_for_a_tag() -> None:
    """`<br>` in tables is the only tag that a page may hold."""
    for page in [ROOT / "README.md", ROOT / "docs/README.md", *ROOT.glob("docs/*/*.md")]:
        text = re.sub(r"(?ms)^```.*?^```$|`[^`]*`", "", page.read_text(encoding="utf-8"))
        assert not set(re.findall(r"</?[a-zA-Z][^>\n]*>", text)) - {"<br>"}, page.name


@pytest.mark.parametrize(
    ("package", "page"),
    [
        ("lychgate_core", "api-core.md"),
        ("lychgate", "api.md"),
        ("lychgate.aio", "api-aio.md"),
        ("lychgate.delivery", "api-delivery.md"),
        ("lychgate_conformance", "api-conformance.md"),
    ],
)
def test_the_page_of_a_package_lists_exactly_its_exports(package: str, page: str) -> None:
    text = (ROOT / "docs/reference" / page).read_text(encoding="utf-8")
    listed = []
    for full_name, _source in API_ENTRY.findall(text):
        assert pkgutil.resolve_name(full_name)
        module, _, name = full_name.rpartition(".")
        if module == package:
            listed.append(name)
    assert sorted(listed) == sorted(import_module(package).__all__)


def test_the_site_is_not_written_among_other_files(tmp_path: Path) -> None:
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


@pytest.mark.slow
def test_the_site_builds_without_a_warning_and_works(tmp_path: Path, tab: Page) -> None:
    """Sphinx also warns of a page that the navigation lacks."""
    site = tmp_path / "site"
    assert dev(["site", str(site)]) == ExitCode.OK
    visit(tab, site / "source/spec/DeadLetter.tla.html")
    assert "MODULE DeadLetter" in tab.evaluate("document.querySelector('pre').innerText")
    # The theme's button writes to the console, and so does the search, which cannot load its
    # excerpts without a server. So the two get another tab.
    with tab.context.new_page() as unwatched:
        check_the_search(site, unwatched)
        check_the_order_of_search_results(site, unwatched)
        check_that_pictures_follow_the_theme_button(site, unwatched)
    check_the_links_to_the_puzzle(site, tab)
    check_the_table_of_guarantees(site, tab)
    check_that_no_label_is_faint(chapters()[0], site, tab)
    check_that_back_and_a_link_restore_a_step(site, tab)
    check_that_copied_code_is_whole(chapters()[0], site, tab)
    for width in 390, 1280:
        check_that_the_tab_key_skips_the_closed_menu(width, site, tab)
    for chapter in chapters()[:5]:  # The last chapter begins with two counterexamples instead.
        check_that_a_switch_is_in_view_at_once(chapter, site, tab)
    for chapter in chapters():
        check_that_no_line_of_code_wraps(chapter, site, tab)
        check_that_each_step_fits_a_projector(chapter, site, tab)
        check_each_switch(chapter, site, tab)
    for width, scheme in (320, "light"), (390, "dark"), (800, "light"), (1280, "dark"):
        check_that_pages_fit_the_screen(width, scheme, site, tab)


def check_the_search(site: Path, tab: Page) -> None:
    """The search finds the words of docstrings, of steppers and of lessons."""
    pages = {"enqueue_many": "api.html", "FsyncDir": "3-compaction", "flock": "lesson-shared"}
    for word, page in pages.items():
        visit(tab, site / "search.html", f"?q={word}")
        tab.wait_for_selector(f'#search-results a[href*="{page}"]')


def check_the_order_of_search_results(site: Path, tab: Page) -> None:
    """A task leads to its guide first, and the title of a page to that page."""
    first_results = {
        "known failure": "how-to/backends",
        "shard": "how-to/backends",
        "claim": "how-to/backends",
        "time limit": "how-to/backends",
        "puzzle": "save-a-file",
        "changelog": "reference/changelog",
        "exit codes": "reference/exit-codes",
    }
    for words, page in first_results.items():
        visit(tab, site / "search.html", f"?q={words}")
        assert f"{page}.html" in str(tab.get_attribute("#search-results a", "href")), words


def check_that_back_and_a_link_restore_a_step(site: Path, tab: Page) -> None:
    """The address has the step and the switch, and keeps them at a click on a heading's anchor."""
    chapter = site / "docs/explanation/how-it-works/3-compaction.html"
    switch = tab.locator(".current > .switch [name=no-fsync-dir]")
    visit(tab, chapter)
    tab.click(".steps button:has-text('FsyncDir')")
    switch.check()
    assert tab.url.endswith("?step=4&on=no-fsync-dir")

    tab.locator("#assumptions .headerlink").dispatch_event("click")
    visit(tab, site / "lessons.html")
    tab.go_back()
    assert switch.is_checked()

    visit(tab, chapter, "?on=no-fsync-dir&step=4")
    assert switch.is_checked()


def check_that_copied_code_is_whole(chapter: Chapter, site: Path, tab: Page) -> None:
    """A selection of an excerpt has its indentation, and no line numbers."""
    visit(tab, site / f"docs/explanation/how-it-works/{chapter.name}.html", "?step=1")
    select = "(lines) => (getSelection().selectAllChildren(lines), getSelection().toString())"
    shown = tab.locator(".current .lines").filter(visible=True).all()
    for lines, excerpt in zip(shown, traces.story(chapter).steps[0].excerpts, strict=True):
        assert lines.evaluate(select).rstrip() == dedent("\n".join(excerpt.lines))


def check_that_the_tab_key_skips_the_closed_menu(width: int, site: Path, tab: Page) -> None:
    """A few presses reach the switch, and the keyboard can still open the menu."""
    resize(tab, width, 720)
    visit(tab, site / "docs/explanation/how-it-works/1-append.html", f"?keys{width}")
    reached = []
    for _ in range(15):
        tab.keyboard.press("Tab")
        reached.append(tab.evaluate("document.activeElement.name"))
    assert "no-fsync" in reached and reached[0] == "__navigation"

    tab.press("#__navigation", "Space")
    assert tab.is_visible(".sidebar-search")


def check_that_pictures_follow_the_theme_button(site: Path, tab: Page) -> None:
    """An SVG file takes its colours from the `color-scheme` of its `img`."""
    resize(tab, 1280, 720)
    visit(tab, site / "docs/explanation/how-it-works/README.html")
    schemes = {}
    for _ in range(3):  # The button goes through its three settings, and ends where it began.
        tab.click(".theme-toggle-content button")
        scheme = tab.locator("article img").evaluate("(it) => getComputedStyle(it).colorScheme")
        schemes[tab.get_attribute("body", "data-theme")] = scheme
    assert schemes == {"dark": "dark", "light": "light", "auto": "light dark"}


def check_the_links_to_the_puzzle(site: Path, tab: Page) -> None:
    """The sidebar, the front page and the lecture lead to "Can you save a file?"."""
    places = ("index", ".sidebar-tree"), ("index", "article"), ("docs/how-to/lecture", "article")
    for page, part in places:
        visit(tab, site / f"{page}.html")
        tab.click(f'{part} a[href$="save-a-file.html"]')
        tab.wait_for_selector("#calls button")


def check_the_table_of_guarantees(site: Path, tab: Page) -> None:
    """A cell shows the measured crash states, and the reader can filter the rows."""
    resize(tab, 1200, 900)
    visit(tab, site / "guarantees.html")
    tab.click("[popovertarget=replace-no-fsync-xfs]")
    shown = "document.querySelector(':popover-open')?.innerText || ''"
    tab.wait_for_function(f"({shown}).includes('f: empty')")
    assert "rename t → f" in str(tab.evaluate(shown))
    rows = "[...document.querySelectorAll('.guarantees .row')].filter((it) => !it.hidden).length"
    before = tab.evaluate(rows)
    tab.fill("#narrow", "rename fsync")
    assert 0 < tab.evaluate(rows) < before


def check_that_pages_fit_the_screen(width: int, scheme: str, site: Path, tab: Page) -> None:
    """No page is wider than the screen, and the dark colour scheme has a dark background."""
    resize(tab, width, 800)
    tab.emulate_media(color_scheme=scheme)
    for page in (
        "index",
        "docs/how-to/task-queue",
        "docs/reference/api",
        "guarantees",
        "lesson-in-place-rewrite",
    ):
        visit(tab, site / f"{page}.html", f"?{width}{scheme}")
        html = "document.documentElement"
        assert tab.evaluate(f"{html}.scrollWidth - {html}.clientWidth") <= 0, page
    paper = tab.evaluate("getComputedStyle(document.body).backgroundColor")
    assert (sum(map(int, re.findall(r"\d+", paper))) < 200) == (scheme == "dark")


def check_that_a_switch_is_in_view_at_once(chapter: Chapter, site: Path, tab: Page) -> None:
    """A reader need neither scroll nor click, and the buttons say which steps have a switch."""
    for width in 1280, 390:
        resize(tab, width, 720)
        visit(tab, site / f"docs/explanation/how-it-works/{chapter.name}.html", f"?{width}")
        box = tab.locator(".current > .switch > label").bounding_box()
        assert box and box["y"] + box["height"] <= 720, (chapter.name, width)
    buttons = tab.locator(f'.stepper[aria-label="{chapter.title}"] > .steps button')
    is_marked = [label.endswith("switch") for label in buttons.all_inner_texts()]
    assert is_marked == [bool(step.switch) for step in chapter.steps]


def check_that_no_label_is_faint(chapter: Chapter, site: Path, tab: Page) -> None:
    """The theme makes small text translucent, and our grey labels would then be hard to read."""
    visit(tab, site / f"docs/explanation/how-it-works/{chapter.name}.html", "?labels")
    labels = tab.locator(".steps small, .place > small")
    opacities = labels.evaluate_all("all => all.map(label => getComputedStyle(label).opacity)")
    assert set(opacities) == {"1"}


def check_that_no_line_of_code_wraps(chapter: Chapter, site: Path, tab: Page) -> None:
    """On a laptop, each line of each step's excerpts is one line high."""
    resize(tab, 1280, 800)
    visit(tab, site / f"docs/explanation/how-it-works/{chapter.name}.html", "?laptop")
    tab.evaluate("document.querySelectorAll('.panel').forEach((it) => it.classList.add('current'))")
    lines = "[...document.querySelectorAll('.excerpt > .lines > *')]"
    assert len(set(tab.evaluate(f"{lines}.map((line) => line.offsetHeight)")) - {0}) == 1


def check_that_each_step_fits_a_projector(chapter: Chapter, site: Path, tab: Page) -> None:
    """Each step and the buttons above it are visible at once, with the switch off or on."""
    resize(tab, 1280, 720)
    visit(tab, site / f"docs/explanation/how-it-works/{chapter.name}.html", "?projector")
    stepper = f"""document.querySelector('.stepper[aria-label="{chapter.title}"]')"""
    tab.evaluate(f"{stepper}.querySelector('.steps button').click()")
    for step in chapter.steps:
        assert tab.evaluate(f"{stepper}.offsetHeight") <= 720, step.name
        if step.switch:
            tab.evaluate(f"{stepper}.querySelector('.current > .switch > label').click()")
            assert tab.evaluate(f"{stepper}.offsetHeight") <= 720, step.switch
        tab.evaluate(f"""{stepper}.querySelector(':scope > .controls > [data-move="1"]').click()""")


def check_each_switch(chapter: Chapter, site: Path, tab: Page) -> None:
    """A reader on a phone goes from step to step, and flips each switch on and off again."""
    resize(tab, 390, 800)
    visit(tab, site / f"docs/explanation/how-it-works/{chapter.name}.html")
    stepper = f"""document.querySelector('.stepper[aria-label="{chapter.title}"]')"""
    panel = f"{stepper}.querySelector(':scope > .panels > .current')"
    shown = f"[...{panel}.querySelectorAll('svg.files')].filter((it) => it.checkVisibility())"
    picture = f"{shown}.map((it) => it.ariaLabel).join()"
    tab.evaluate(f"{stepper}.querySelector('.steps button').click()")
    for step in chapter.steps:
        correct = tab.evaluate(f"{panel}.innerText")
        assert step.sentence.replace("`", "") in correct and f"{step.name}(" in correct
        assert "breaks a guarantee" not in tab.evaluate(picture)
        if step.switch:
            found = traces.consequences(switches()[step.switch]).counterexample
            flip = f"{panel}.querySelector('.switch > label')"
            tab.evaluate(f"{flip}.click()")
            broken = tab.evaluate(f"{panel}.innerText")
            assert found.verdict in broken and step.sentence.replace("`", "") not in broken
            assert tab.evaluate(picture) == describe(found.steps[-1].files)
            assert tab.evaluate(f"{panel}.querySelector('.consequences del').checkVisibility()")
            assert tab.evaluate("document.documentElement.scrollWidth <= innerWidth")
            tab.evaluate(f"{flip}.click()")
            assert tab.evaluate(f"{panel}.innerText") == correct
        tab.evaluate(f"""{stepper}.querySelector(':scope > .controls > [data-move="1"]').click()""")
