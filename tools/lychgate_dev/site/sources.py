"""The input of Sphinx, which is the Markdown of the checkout with what GitHub cannot show.

The pages in the checkout have no directives, so that they read well on GitHub. This module adds the
navigation, the steppers of the chapters, the lessons, the docstrings of the API reference, and a
page for each source file to which a page links.
"""

from __future__ import annotations

import inspect
import os
import pkgutil
import re
from collections.abc import Iterable
from pathlib import Path

from lychgate_dev.chapters import html, markdown
from lychgate_dev.chapters.chapter import ROOT, Chapter, chapters
from lychgate_dev.site import guarantees, save_file
from lychgate_tools.lessons import render
from lychgate_tools.lessons.lesson import LESSONS
from lychgate_tools.traces import draw

API_ENTRY = re.compile(r"(?m)^- \[`([\w.]+)`\]\(\.\./\.\./(.*)\)$")
"""A line of docs/reference/api*.md that stands for the documentation of one name."""

_PAGES = (
    "*.md",
    "docs/**/*.md",
    "spec/README.md",
    "spec/*/README.md",
    "reference/README.md",
    "model_tests/README.md",
    "conformance/examples/README.md",
)
_LINK = re.compile(r"\]\(([\w./-]+)(#[\w-]+)?\)")
# GitHub cannot run the puzzle, so the checkout links to its description.
_LINK_TO_PUZZLE = re.compile(r"\]\([\w./-]*#can-you-save-a-file\)")
_LEXERS = {".py": "python", ".tla": "tla", ".cfg": "tla", ".rb": "ruby", ".mjs": "js", ".c": "c"}
_ABOUT_LESSONS = (
    "Each lesson is a program of a few calls. Guess how it can end, and then step through it to "
    'see why. Begin with <a href="save-a-file.html">Can you save a file?</a>'
)


def site_sources() -> dict[str, str]:
    """Return the text of every file that Sphinx reads, by its relative path."""
    # The pages gain what GitHub cannot show: interactive chapters, docstrings and a sidebar.
    pages = _read(_PAGES)
    for chapter in chapters():
        pages[f"{markdown.FOLDER}/{chapter.name}.md"] = _chapter(chapter)
    for name, text in _read(["docs/reference/api*.md"]).items():
        pages[name] = API_ENTRY.sub(lambda entry: _autodoc(*entry.groups()), text)
    pages["README.md"] += _navigation(pages["docs/README.md"])

    files = _read(["docs/**/*.svg"]) | _teaching_pages()
    for name, text in pages.items():
        files |= _with_linked_files(name, text)

    own_style = Path(__file__).with_name("widgets.css").read_text(encoding="utf-8")
    files["static/widgets.css"] = render.STYLE + html.STYLE + own_style
    return files


def _read(patterns: Iterable[str]) -> dict[str, str]:
    """Return the text of the checkout's files that match these globs, by their relative paths."""
    paths = (path for pattern in patterns for path in ROOT.glob(pattern))
    return {path.relative_to(ROOT).as_posix(): path.read_text(encoding="utf-8") for path in paths}


def _directive(name: str, content: str, argument: str = "") -> str:
    """Return a directive of MyST, whose fence is longer than any fence in our files."""
    return f"\n``````{{{name}}} {argument}\n{content}\n``````\n"


def _raw(markup: str) -> str:
    return _directive("raw", markup, "html")


def _chapter(chapter: Chapter) -> str:
    """Return a chapter with steppers where its page in the checkout has lists of steps."""
    traces = {model: _raw(html.counterexample(model)) for model in chapter.counterexamples}
    page = markdown.page(chapter, _raw(html.steps(chapter)), traces)
    return f"{page}\n{_raw(f'<script>{draw.SCRIPT}</script>')}"


def _autodoc(name: str, path: str) -> str:
    """Show the docstrings of a public name such as `lychgate.Queue`, and link to its file."""
    documented = pkgutil.resolve_name(name)
    if inspect.isfunction(documented):
        lines = [f".. autofunction:: {name}"]
    elif not inspect.isclass(documented):
        lines = [f".. autodata:: {name}"]
    elif issubclass(documented, BaseException):
        lines = [f".. autoexception:: {name}", ":members:", ":show-inheritance:"]
    else:
        lines = [f".. autoclass:: {name}", ":members:", ":undoc-members:"]
        lines.append(":inherited-members: tuple, int, str")  # Their own methods are left out.
    return _directive("eval-rst", "\n   ".join(lines)) + f"\nSource: [`{path}`](../../{path})\n"


def _navigation(index: str) -> str:
    """Return the groups of the sidebar. Most are the sections of docs/README.md, the `index`."""
    groups = {}
    for section in index.split("\n## ")[1:]:
        names = re.findall(r"\]\(([\w-]+/[\w-]+)\.md\)", section)
        groups[section.partition("\n")[0]] = [f"docs/{name}" for name in names]

    # Add the pages that exist only on the site, or that the pattern above does not find.
    overview_and_chapters = [f"{markdown.FOLDER}/README", f"{markdown.FOLDER}/*"]
    groups["Tutorials"].insert(1, "save-a-file")
    groups["Tutorials"].append("lessons")
    groups["Explanation"] = [*overview_and_chapters, "guarantees", *groups["Explanation"]]
    groups["Reference"] += ["reference/README", "conformance/examples/README", "docs/README"]
    groups["Specification"] = ["spec/README", "spec/*/README"]
    for_maintainers = groups.pop("For maintainers")  # This group comes last.
    groups["For maintainers"] = ["CONTRIBUTING", *for_maintainers, "model_tests/README"]

    sidebar = ""
    for title, names in groups.items():
        lines = [f":caption: {title}", ":hidden:", ":glob:", "", *names]
        sidebar += _directive("toctree", "\n".join(lines))
    return sidebar


def _teaching_pages() -> dict[str, str]:
    """Return the pages that are computed from the lessons and from the measured file systems."""
    contents = "\n".join([":titlesonly:", "", *(f"lesson-{name}" for name in LESSONS)])
    table = _raw(guarantees.table(ROOT / "docs/reference/litmus.md"))
    pages = {
        "lessons.md": f"# Lessons\n\n{_ABOUT_LESSONS}\n{_directive('toctree', contents)}",
        "guarantees.md": f"# What your file system guarantees\n{table}",
        # The sidebar and the search read the Markdown, and the browser gets the template.
        "save-a-file.md": f"# Puzzle: Can you save a file?\n\n{save_file.ABOUT}\n",
        "templates/save-a-file.html": "{% raw %}" + save_file.page() + "{% endraw %}",
    }
    for name, lesson in LESSONS.items():
        body = _raw(f"{render.as_html(lesson)}\n<script>{render.SCRIPT}</script>")
        pages[f"lesson-{name}.md"] = f"# {lesson.title}\n{body}"
    return pages


def _with_linked_files(name: str, text: str) -> dict[str, str]:
    """Return a page, and one more for each source file to which it links. Adjust its links."""
    folder = (ROOT / name).parent
    pages = {}

    def relink(link: re.Match[str]) -> str:
        """Point the `](FILE#ANCHOR)` of a link into the site. A source file gets a new page."""
        file, anchor = link.groups(default="")
        path = (folder / file).resolve()
        if path.suffix in (".svg", ".png") or not path.exists():  # Sphinx reports a missing file.
            return link[0]

        target = _name_in_site(os.path.relpath(path, ROOT))
        if path.suffix == ".md":
            return f"](/{target}{anchor})"
        pages[target] = _source_page(path)
        return f"](/{target})"

    text = _LINK_TO_PUZZLE.sub("](/save-a-file.md)", text)
    text = _LINK.sub(relink, text)
    for lesson in LESSONS:
        command = f"`lychgate explain {lesson}`"
        text = text.replace(command, f"[{command}](/lesson-{lesson}.md)")
    return pages | {_name_in_site(name): text}


def _name_in_site(name: str) -> str:
    """Return the path of the page that shows a file of the checkout."""
    if name == "README.md":
        return "index.md"
    return name if name.endswith(".md") else f"source/{name.lstrip('.')}.md"


def _source_page(path: Path) -> str:
    """Return a page with the numbered lines of a file, or with the names in a directory."""
    if path.is_dir():
        text = "\n".join(sorted(entry.name for entry in path.glob("[!._]*")))
    else:
        text = ":linenos:\n\n" + path.read_text(encoding="utf-8")
    block = _directive("code-block", text, _LEXERS.get(path.suffix, "none"))

    # The front matter tells Sphinx that the page belongs in neither the sidebar nor the search.
    return f"---\norphan: true\nno-search: true\n---\n# `{path.relative_to(ROOT)}`\n{block}"
