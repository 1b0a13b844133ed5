"""The HTML around a standalone page, and the style sheet `frame.css`.

A page is one file that needs no network. It is readable without scripts, and in print.
"""

from __future__ import annotations

import re
from functools import cache
from html import escape
from pathlib import Path

_UNPRINTABLE = re.compile(r"[\0-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069\ud800-\udfff]")


@cache
def style() -> str:
    """Return the style sheet that all pages share."""
    return Path(__file__).with_name("frame.css").read_text(encoding="utf-8")


def text(value: object) -> str:
    """Escape a value for HTML, and spell out the characters that a page cannot show.

    A file name may contain control characters, lone surrogates, or marks that reverse the text.
    """
    return escape(_UNPRINTABLE.sub(lambda match: ascii(match[0])[1:-1], str(value)))


def page(title: str, body: str, own_style: str = "", about: str = "") -> str:
    """Return a page that contains its style. `own_style` follows the style that all pages share.

    `about` is the description that search engines show.
    """
    description = f'<meta name="description" content="{text(about)}">\n' if about else ""
    return document(title, f"{description}<style>\n{style()}{own_style.strip()}\n</style>", body)


def document(title: str, head: str, body: str) -> str:
    """Return a whole HTML document. `title` is plain text, and `head` and `body` are HTML."""
    return f"""<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{text(title)}</title>
{head}
</head>
<body>
{body}
</body>
</html>
"""
