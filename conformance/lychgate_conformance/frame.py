"""Every HTML page of this project has this frame, and the style sheet `frame.css`.

A page is one file that needs no network. It is readable without scripts, and in print.
"""

from __future__ import annotations

from functools import cache
from html import escape
from pathlib import Path


@cache
def style() -> str:
    """Return the style sheet that all pages share."""
    return Path(__file__).with_name("frame.css").read_text(encoding="utf-8")


def text(value: object) -> str:
    """Escape a value for HTML, including the lone surrogates that UTF-8 cannot encode."""
    return escape(str(value).encode("utf-8", "backslashreplace").decode("utf-8"))


def page(title: str, body: str, own_style: str = "", about: str = "") -> str:
    """Return a page that contains its style. `own_style` follows the style that all pages share.

    `about` is the description that search engines show.
    """
    said = f'<meta name="description" content="{text(about)}">\n' if about else ""
    return document(title, f"{said}<style>\n{style()}{own_style.strip()}\n</style>", body)


def document(title: str, head: str, body: str) -> str:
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
