"""Pages of the site that are made from data: the lessons, and what each file system guarantees.

lessons.html            a list of questions
lesson-NAME.html        one lesson, with the smallest program that shows its rule
guarantees.html         a table; each cell opens a small program and the states that were seen
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from html import escape
from pathlib import Path

from dev.litmus.handbook import GROUPS, Expectation, portable
from dev.litmus.page import read, seen
from lychgate_tools.litmus.programs import LITMUS
from lychgate_tools.page.lessons import BY_NAME, Lesson
from lychgate_tools.page.small import render
from lychgate_tools.page.small.programs import SMALL
from lychgate_tools.page.small.run import words

FRONT_DOOR = "save-a-file.html"
"""The page that explains both fsyncs without a word of theory: the first one to learn from."""
LESSONS = "lessons.html"
_SYSTEMS = {"ext4": "ext4", "xfs": "XFS", "btrfs": "Btrfs"}
_EVERYWHERE = "any POSIX file system"


@dataclass
class Section:
    """A heading and what stands under it, for the index."""

    anchor: str
    title: str
    level: int
    text: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Page:
    """A page as HTML. `source` is its Markdown file, if it has one."""

    source: str
    name: str
    title: str
    body: str
    sections: Sequence[Section]
    group: str = ""
    """What the search writes next to a hit, where that is not the title."""


# --- lessons ----------------------------------------------------------------------------------


def address(name: str) -> str:
    return f"lesson-{name}.html"


def lessons() -> Page:
    """The list of all lessons, in the order of a course."""
    items = "\n".join(
        f'<li><a href="{address(name)}">{escape(BY_NAME[name].title)}</a></li>' for name in SMALL
    )
    body = f"""<h1>Lessons</h1>
<p>Each lesson is a program of a few calls with one mistake. Guess what a crash leaves, cut the
power, and see why. Begin with <a href="{FRONT_DOOR}">Can you save a file?</a></p>
<ol class="lessons">
{items}
</ol>
<p>In the game <code>lychgate play</code>, you have one power cut: lose a record.</p>"""
    text = "questions about crashes, power cuts, file locks and lost data, with programs to try"
    return Page("", LESSONS, "Lessons", body, [Section("", "Lessons", 1, [text])], "Learn")


def lesson_pages() -> list[Page]:
    """A page for each lesson."""
    names = list(SMALL)
    return [
        _lesson(BY_NAME[name], names[number + 1] if number + 1 < len(names) else "")
        for number, name in enumerate(names)
    ]


def _lesson(lesson: Lesson, after: str) -> Page:
    small = SMALL[lesson.name]
    data = {
        "rule": lesson.rule,
        "program": small.as_json(),
        "run": f"lychgate explain {lesson.name} --run DIR",
    }
    following = (
        f'<a rel="next" href="{address(after)}">{escape(BY_NAME[after].title)} →</a>'
        if after
        else f'<a rel="next" href="{LESSONS}">All lessons →</a>'
    )
    body = f"""<style>{render.style()}</style>
<h1>{escape(lesson.title)}</h1>
<p>{escape(lesson.question)}</p>
{render.as_html(data)}
<p>Step by step, with everything that is in memory and on the disk:
<code>lychgate explain {lesson.name} --page lesson.html</code></p>
<nav class="around"><a href="{LESSONS}">← All lessons</a>{following}</nav>
<script>{render.script()}</script>"""
    text = [lesson.question, lesson.rule, *(it.why for it in small.lines())]
    sections = [Section("", lesson.title, 1, text)]
    return Page("", address(lesson.name), lesson.title, body, sections, "Lesson")


# --- what file systems guarantee --------------------------------------------------------------


def guarantees(measured: Path) -> Page:
    """The table of the crash handbook, to be searched and looked into."""
    left = seen(read(measured))
    heads = "".join(f'<th scope="col">{it}</th>' for it in (*_SYSTEMS.values(), _EVERYWHERE))
    rows = []
    for title, expectations in GROUPS:
        rows.append(f'<tbody><tr><th colspan="5" scope="rowgroup">{escape(title)}</th></tr>')
        for it in expectations:
            cells = "".join(_cells(it, left))
            rows.append(f'<tr class="row"><th scope="row">{escape(it.text)}</th>{cells}</tr>')
        rows.append("</tbody>")
    title = "What your file system guarantees"
    body = f"""<h1>{title}</h1>
<p>Each row is something that programs rely on after a power cut. Click a cell: it shows the
smallest program, and what was left of its files on a real kernel. "Holds" in the first three
columns means that no test broke it. Build on the last column.</p>
<p><input type="search" id="narrow" placeholder="rename, fsync, append …"
aria-label="Narrow the table down"></p>
<div class="wide" tabindex="0"><table class="guarantees">
<thead><tr><th scope="col">after a power cut</th>{heads}</tr></thead>
{"".join(rows)}</table></div>
<p>Measured by <code>./dev litmus</code>, which also measures the file system that you use:
<a href="litmus.html">all programs and states</a>. The rules that follow are in the
<a href="crash-handbook.html#the-rules">crash handbook</a>.</p>
<script>
document.getElementById("narrow").addEventListener("input", (event) => {{
  const wanted = event.target.value.toLowerCase().split(/\\s+/);
  for (const row of document.querySelectorAll(".guarantees .row"))
    row.hidden = !wanted.every((it) => row.textContent.toLowerCase().includes(it));
}});
</script>"""
    text = [it.text for _, expectations in GROUPS for it in expectations]
    section = Section("", title, 1, ["which file system is safe: ext4 XFS Btrfs POSIX", *text])
    return Page("", "guarantees.html", title, body, [section], "Look up")


def _cells(it: Expectation, left: dict[tuple[str, str], list[str]]) -> Iterator[str]:
    program = next(one for one in LITMUS if one.name == it.program)
    found = {label: left[it.program, name] for name, label in _SYSTEMS.items()}
    for system, states in [*found.items(), (_EVERYWHERE, portable(program))]:
        bad = it.broken_by(states)
        place = f"{it.program}-{re.sub('[^a-z0-9]', '', system.lower())}"
        tone, verdict = ("bad", "✗ may break") if bad else ("good", "✓ holds")
        calls = "".join(
            f"<li><code>{escape(words(one))}</code></li>" for one in program.steps.split(";")
        )
        states_left = "".join(
            f'<li class="{"bad" if state in bad else "good"}">{"✗" if state in bad else "✓"} '
            f"{escape(said(state))}</li>"
            for state in sorted(states, key=lambda one: one not in bad)
        )
        source = "allowed by the model" if system == _EVERYWHERE else "seen on a real kernel"
        yield f"""<td data-label="{escape(system)}">
<button type="button" class="{tone}" popovertarget="{place}">{verdict}</button>
<div popover id="{place}"><h2>{escape(it.text)}</h2>
<p>Before: {escape(said(program.files))}</p><ol>{calls}</ol>
<p><strong class="bad">⚡ power cut</strong> – {source} afterwards, {escape(system)}:</p>
<ul>{states_left}</ul><p>Try it: <code>./dev litmus {it.program}</code> ·
<a href="litmus.html#{it.program}">evidence</a></p></div></td>"""


_BYTES = {"a": "old", "b": "new", "c": "newer", ".": "NUL", "w": "old", "z": "foreign"}


def said(state: str) -> str:
    """A state of litmus programs in words: `f=10a+5.` is "f: 10 old bytes, 5 NUL bytes"."""
    files = []
    for part in state.split():
        name, equals, content = part.partition("=")
        runs = re.findall(r"(\d+)([a-z.])", content)
        if not equals:
            files.append(f"{name}: a directory")
        elif content and not runs:
            files.append(f"{name}: another name of {content}")
        else:
            told = [f"{n} {_BYTES.get(it, it)} byte{'s' * (n != '1')}" for n, it in runs]
            files.append(f"{name}: {', '.join(told) or 'empty'}")
    return "; ".join(files) or "no file"
