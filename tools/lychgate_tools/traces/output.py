"""Output of a page to a file, and of text to a terminal that may know only ASCII."""

from __future__ import annotations

import sys
from pathlib import Path

from lychgate_tools.ui.errors import UserError
from lychgate_tools.ui.terminal import colour, width

_WIDTH_MAX = 100
_ASCII = str.maketrans({"→": "->", "✓": "ok", "✗": "X", "…": "...", "⚡": "!"})


def write_html(html: str, path: Path) -> None:
    """Write a page to a file. Raise `UserError` if that fails."""
    try:
        path.write_text(html, encoding="utf-8")
    except OSError as error:
        raise UserError(f"cannot write {path} ({error.strerror}): name another file") from error


def columns() -> int:
    """Return the width to which text is wrapped."""
    return min(width(), _WIDTH_MAX)


def say(text: str) -> None:
    """Print lines, in ASCII if stdout needs that. A leading tick or cross colours its line."""
    for line in text.split("\n"):
        tone = {"✗": "bad", "✓": "good"}.get(line.lstrip()[:1])
        try:
            line.encode(sys.stdout.encoding or "ascii")
        except UnicodeEncodeError:
            line = line.translate(_ASCII).encode("ascii", "backslashreplace").decode("ascii")
        print(colour(line, tone) if tone else line)
