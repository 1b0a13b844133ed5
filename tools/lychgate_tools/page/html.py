"""A document as one HTML file: no network, no other file, from disk.

`page.html` is the body; text, scripts and data are put into it. The data is JSON in ASCII with
`<` escaped, so that no text of a trace can end the element that it stands in.
"""

from __future__ import annotations

import json
import re
from pathlib import Path

from lychgate_conformance import frame
from lychgate_tools.page.document import VERSION, Document
from lychgate_tools.page.small import render
from lychgate_tools.page.text import lines

_HERE = Path(__file__).parent
_TEXT_STEPS_MAX = 500
_AGAIN = """<h2 class="again">Step by step</h2>
<p>The same mistake, recorded: what is in memory and what is on the disk after each step.</p>"""


def as_html(document: Document) -> str:
    """The whole file."""
    lesson = document.get("lesson") or {}
    program = render.as_html(lesson) if "program" in lesson else ""
    script = f"{part('trace.js')}\n{part('view.js')}"
    data = json.dumps(document, ensure_ascii=True, separators=(",", ":")).replace("<", "\\u003c")
    title = document["meta"]["title"]
    parts = {
        "title": frame.text(title),
        "program": f"{program}\n{_AGAIN}" if program else "",
        "text": frame.text(_as_text(document)),
        "version": str(VERSION),
        "data": data,
        "script": f"{script}\n{render.script()}" if program else script,
    }
    body = re.sub(r"\{\{(\w+)\}\}", lambda found: parts[found[1]], part("page.html"))
    style = f"{part('page.css')}\n{render.style()}" if program else part("page.css")
    return frame.page(title, body, style)


def _as_text(document: Document) -> str:
    if len(document["steps"]) > _TEXT_STEPS_MAX:
        return f"{document['meta']['verdict']} The trace is too long to be shown as text."
    return "\n".join(lines(document, 100))


def part(name: str) -> str:
    """A file of the pages, by its name."""
    return (_HERE / name).read_text(encoding="utf-8").rstrip("\n")
