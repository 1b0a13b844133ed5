"""Builds the files of the site, which `command.py` then writes.

    index.html      README.md
    guide.html      docs/guide.md, and so on
    1-append.html   and the other chapters, with the steppers of `dev.chapters`
    lessons.html    and other pages that are made from data (`learn.py`)
    source/…        files and directories of the checkout that the pages link to, as text
    images/…        the pictures that they show
    search.js       the text of every section, and the script that searches it

A link into the checkout is rewritten, so that it leads to the site's copy of its target. A heading
gets the id that GitHub gives it, so that one link works in both places. Every page can be read
without its scripts.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import replace
from html import escape
from importlib.resources import files
from pathlib import Path, PurePosixPath
from typing import Any

from markdown_it import MarkdownIt
from markdown_it.token import Token

from dev.chapters import html, markdown
from dev.chapters.chapter import Chapter, chapters
from dev.site import learn, save_file
from dev.site.learn import FRONT_DOOR, Page, Section
from lychgate_conformance import frame
from lychgate_tools.page import draw
from lychgate_tools.page.lessons.lesson import LESSONS

_CHAPTERS = "How it works"
_LESSONS = "Lessons"
_INDEX = "docs/README.md"

_SEARCHED = {"results": 2, "litmus": 1}
"""The search knows only the first N sections of these long lists, or it would find little else."""


def site(root: Path) -> dict[str, bytes]:
    """Return every file of the site by its name."""
    names = sorted(it.name for it in (root / "docs").glob("*.md"))
    sources = ["README.md", f"{markdown.FOLDER}/README.md", *(f"docs/{name}" for name in names)]
    chapter_of = {f"{markdown.FOLDER}/{chapter.name}.md": chapter for chapter in chapters()}
    shown = _Linked(root, {source: _name_of(source) for source in [*sources, *chapter_of]})
    first, *pages = [_page(it, (root / it).read_text(encoding="utf-8"), shown) for it in sources]
    pages += [_chapter(source, chapter, shown) for source, chapter in chapter_of.items()]
    listed, lessons = learn.lessons(), learn.lesson_pages()
    teaching = [listed, learn.guarantees(root / "docs" / "litmus.md")]
    groups = _groups((root / _INDEX).read_text(encoding="utf-8"), pages, teaching)
    ordered = [first, *(page for _, members in groups for page in members)]
    found = {
        page.name: _document(page.title, _navigation(groups, page), _article(page, ordered), "")
        for page in ordered
    }
    for page in lessons:
        found[page.name] = _document(page.title, _navigation(groups, listed), page.body, "")
    for source, name in sorted(shown.sources.items()):
        body = _source_page(root / source, source)
        up = "../" * name.count("/")
        found[name] = _document(source, _navigation(groups, None, up), body, up)
    assets = files("dev.site")
    found[FRONT_DOOR] = save_file.page()
    found["site.css"] = frame.style() + assets.joinpath("site.css").read_text(encoding="utf-8")
    script = assets.joinpath("search.js").read_text(encoding="utf-8")
    found["search.js"] = f"const INDEX = {_index([*lessons, *ordered])};\n{script}"
    images = {name: (root / source).read_bytes() for source, name in shown.images.items()}
    return {name: text.encode("utf-8") for name, text in found.items()} | images


def _name_of(source: str) -> str:
    path = PurePosixPath(source)
    return f"{(path.parent.name or 'index') if path.stem == 'README' else path.stem}.html"


# --- Markdown ---------------------------------------------------------------------------------


def slug(heading: str) -> str:
    """Return the id that GitHub gives a heading."""
    return re.sub(r"[^\w\- ]", "", heading.replace("`", "")).strip().lower().replace(" ", "-")


class _Linked:
    """Collects the files of the checkout that the pages link to, with their names in the site."""

    def __init__(self, root: Path, pages: dict[str, str]) -> None:
        self._root = root.resolve()
        self.pages = pages
        self.sources: dict[str, str] = {}
        self.images: dict[str, str] = {}

    def relink(self, token: Token, source: str) -> None:
        """Let a link or an image lead to the site's copy of its target."""
        attribute, known, to = (
            ("src", self.images, "images/{}")
            if token.type == "image"
            else ("href", self.sources, "source/{}.html")
        )
        target = token.attrGet(attribute)
        if not isinstance(target, str) or re.match(r"[a-z]+:|#", target):
            return
        path, found, fragment = target.partition("#")
        file = (self._root / source).parent.joinpath(path).resolve()
        name = file.relative_to(self._root).as_posix()
        if name not in self.pages:
            known.setdefault(name, to.format(name))
            if file.suffix == ".md":  # The site shows it as plain text, which has no headings.
                found = fragment = ""
        token.attrSet(attribute, f"{self.pages.get(name) or known[name]}{found}{fragment}")


def _chapter(source: str, chapter: Chapter, shown: _Linked) -> Page:
    """Return the page of a chapter, which has steppers where its Markdown has lists of steps."""
    places = {model: f"<!--{model}-->" for model in chapter.counterexamples}
    page = _page(source, markdown.page(chapter, "<!--steps-->", places), shown)
    body = page.body.replace("<!--steps-->", html.steps(chapter))
    for model, place in places.items():
        body = body.replace(place, html.counterexample(model))
    body = f"<style>{html.STYLE}</style>{body}<script>{draw.SCRIPT}</script>"
    *prose, _exercise = page.sections  # The search must not give the solution away.
    steps = [Section("", step.name, 3, [step.sentence, *step.code]) for step in chapter.steps]
    return replace(page, body=body, sections=[*prose, *steps])


def _page(source: str, text: str, shown: _Linked) -> Page:
    parser = MarkdownIt("commonmark").enable("table")
    tokens = parser.parse(text)
    sections: list[Section] = []
    for at, token in enumerate(tokens):
        if token.type == "heading_open":
            title = _plain(tokens[at + 1])
            token.attrSet("id", slug(title))
            sections.append(Section(slug(title), title, int(token.tag[1:])))
        elif token.type == "inline" and tokens[at - 1].type != "heading_open":
            _into(sections, _plain(token))
        elif token.type == "fence":
            _into(sections, token.content)
        for child in token.children or ():
            if child.type in ("link_open", "image"):
                shown.relink(child, source)
    _label_cells(tokens)
    body = _framed(parser.renderer.render(tokens, parser.options, {}))
    title = sections[0].title if sections else source
    return Page(source, shown.pages[source], title, body, sections)


def _label_cells(tokens: Sequence[Token]) -> None:
    """Give each cell the name of its column, because a phone shows a row as a block of cells."""
    headers: list[str] = []
    column = 0
    for at, token in enumerate(tokens):
        if token.type == "table_open":
            headers = []
        elif token.type == "th_open":
            headers.append(_plain(tokens[at + 1]))
        elif token.type == "tr_open":
            column = 0
        elif token.type == "td_open":
            token.attrSet("data-label", headers[column])
            column += 1


def _into(sections: list[Section], text: str) -> None:
    if sections:
        sections[-1].text.append(text)


def _plain(inline: Token) -> str:
    """Return the text of an inline token, without its formatting."""
    words = {"softbreak": " ", "html_inline": " "}
    return "".join(words.get(child.type, child.content) for child in inline.children or ())


def _framed(body: str) -> str:
    """Let wide tables scroll, give each heading a link to itself, and link each lesson's command.

    A block that scrolls gets a tabindex, so that the keyboard can scroll it too.
    """
    for name in LESSONS:
        command = f"<code>lychgate explain {name}</code>"
        body = body.replace(command, f'<a href="{learn.address(name)}">{command}</a>')
    body = body.replace("<table>", '<div class="wide" tabindex="0"><table>')
    body = body.replace("</table>", "</table></div>")
    body = body.replace("<pre>", '<pre tabindex="0">')
    return re.sub(
        r'<h([2-4]) id="([^"]+)">(.*?)</h\1>',
        r'<h\1 id="\2">\3 <a class="here" href="#\2" aria-label="link to this section">#</a></h\1>',
        body,
    )


# --- documents --------------------------------------------------------------------------------

Group = tuple[str, list[Page]]

_DOORS = f"""<p class="doors">
<a href="how-it-works.html"><strong>{_CHAPTERS}</strong>
Step through the five protocols, and leave a step out.</a>
<a href="{FRONT_DOOR}"><strong>Can you save a file?</strong>
Cut the power, and see what is left.</a>
<a href="{learn.LESSON_LIST}"><strong>Lessons</strong> Find the mistake in a small program.</a>
<a href="guarantees.html"><strong>Your file system</strong>
See what ext4, XFS and Btrfs guarantee.</a></p>"""
"""The first page begins with these links, most of which lead to pages that only the site has."""


def _groups(index: str, pages: Sequence[Page], teaching: Sequence[Page]) -> list[Group]:
    """Return the navigation: the chapters, the lessons, and then the sections of docs/README.md.

    A page that the index does not list goes into the last group, with the index itself.
    """
    found = [
        (_CHAPTERS, [page for page in pages if page.source.startswith(markdown.FOLDER)]),
        (_LESSONS, list(teaching)),
    ]
    left = {page.source: page for page in pages if page not in found[0][1]}
    for section in index.split("\n## ")[1:]:
        linked = (f"docs/{name}" for name in re.findall(r"\]\((.+?)\)", section))
        found.append((section.partition("\n")[0], [left.pop(it) for it in linked if it in left]))
    return [*found, ("More", list(left.values()))]


def _navigation(groups: Sequence[Group], here: Page | None, up: str = "") -> str:
    lines = [f'<p><a href="{up}index.html">Start here</a></p>']
    for title, members in groups:
        lines.append(f"<h2>{escape(title)}</h2>\n<ul>")
        if title == _LESSONS:
            lines.append(f'<li><a href="{up}{FRONT_DOOR}">Can you save a file?</a></li>')
        for page in members:
            current = ' aria-current="page"' if page is here else ""
            lines.append(f'<li><a href="{up}{page.name}"{current}>{escape(page.title)}</a></li>')
        lines.append("</ul>")
    return "\n".join(lines)


_CONTENTS_MAX = 16
"""A longer list of sections is closed at first, because it would fill the screen of a phone."""


def _article(page: Page, ordered: Sequence[Page]) -> str:
    """Return a page with the list of its sections above it, and links to its neighbours below."""
    at = ordered.index(page)
    around = []
    if at > 0:
        before = ordered[at - 1]
        around.append(f'<a rel="prev" href="{before.name}">← {_title(before)}</a>')
    if at + 1 < len(ordered):
        after = ordered[at + 1]
        around.append(f'<a rel="next" href="{after.name}">{_title(after)} →</a>')
    head, end, rest = page.body.partition("</h1>")
    contents = _DOORS if page.source == "README.md" else _contents(page)
    body = f"{head}{end}\n{contents}{rest}" if contents else page.body
    return f"{body}\n<nav class=around>{''.join(around)}</nav>"


def _contents(page: Page) -> str:
    """Return the list of a page's sections. A short page and a chapter have none."""
    inner = [section for section in page.sections if section.level == 2]
    if len(inner) <= 2 or page.source.startswith(markdown.FOLDER):
        return ""
    items = "".join(
        f'<li><a href="#{escape(it.anchor)}">{escape(it.title)}</a></li>' for it in inner
    )
    shown = " open" if len(inner) <= _CONTENTS_MAX else ""
    title = "<summary>On this page</summary>"
    return f"<details class=contents{shown}>{title}<ul>{items}</ul></details>"


def _title(page: Page) -> str:
    return escape("Start here" if page.source == "README.md" else page.title)


def _source_page(path: Path, source: str) -> str:
    if path.is_dir():
        names = sorted(f"{it.name}/" if it.is_dir() else it.name for it in path.iterdir())
        items = "".join(f"<li>{escape(name)}</li>" for name in names if not name.startswith("_"))
        return f"<h1>{escape(source)}</h1>\n<p>A directory of the checkout.</p>\n<ul>{items}</ul>"
    lines = path.read_text(encoding="utf-8", errors="replace").splitlines()
    numbered = "\n".join(
        f'<span id="L{number}">{escape(line)}</span>' for number, line in enumerate(lines, start=1)
    )
    return f"<h1>{escape(source)}</h1>\n<pre class=source tabindex=0><code>{numbered}</code></pre>"


def _document(title: str, navigation: str, body: str, up: str) -> str:
    shown = title if title == "lychgate" else f"{title} – lychgate"
    style = f'<link rel="stylesheet" href="{up}site.css">'
    return frame.document(
        shown,
        style,
        f"""<a class="skip" href="#main">Skip to the text</a>
<header>
<a class="home" href="{up}index.html">lychgate</a>
<form role="search" hidden><input type="search" name="q" autocomplete="off" role="combobox"
 aria-label="Search the pages" aria-controls="found" aria-expanded="false"
 placeholder="Search (press /)"></form>
<ol id="found" role="listbox" aria-label="Found" hidden></ol>
</header>
<div class="columns">
<nav class="pages" aria-label="Pages"><details open><summary>Pages</summary>
{navigation}
</details></nav>
<main id="main">
{body}
</main>
</div>
<script src="{up}search.js" data-up="{up}"></script>""",
    )


# --- search -----------------------------------------------------------------------------------


def _index(pages: Sequence[Page]) -> str:
    """Return the page, the address, the title and the text of every section, as JSON."""
    learners = (
        "why does a rename need fsync; save, replace or write a file safely; is my file safe after "
        "a power cut, crash or reboot; lost data, an empty or corrupt file"
    )
    rows: list[Any] = [["Learn", FRONT_DOOR, "Can you save a file?", learners]]
    for page in pages:
        for section in page.sections[: _SEARCHED.get(PurePosixPath(page.name).stem)]:
            text = re.sub(r"\s+", " ", " ".join(section.text)).strip()
            place = f"{page.name}#{section.anchor}" if section.anchor else page.name
            rows.append([page.group or page.title, place, section.title, text])
    # "</" would end the script element if somebody put this file into a page.
    return json.dumps(rows, ensure_ascii=False, separators=(",", ":")).replace("</", "<\\/")
