"""The page "Can you save a file?", which shows what a power cut leaves of a file.

`save_file.html` is the page, and this module computes its data. For each order of the calls before
the power cut, and for each file system, one hexadecimal digit says what the file may be.
"""

from __future__ import annotations

import json
import re
from functools import cache
from itertools import permutations
from pathlib import Path

from lychgate_conformance.powercut.micro_ops import ROOT, Recorder, Scope
from lychgate_conformance.powercut.models import FILE_SYSTEMS, PORTABLE
from lychgate_conformance.powercut.moment import Moment
from lychgate_conformance.powercut.state import Content, crash_state_of
from lychgate_tools.traces import frame

OLD, NEW = b"o" * 40, b"n" * 100
CALLS = "wfrd"
"""The letters stand for write, fsync of the file, rename, and fsync of the directory."""

FILE = "save-a-file.html"
ABOUT = "In this puzzle, a program saves a file. Cut the power at any call, and see what is left."

NEW_BIT, OLD_BIT, EMPTY_BIT, DAMAGED_BIT = 1, 2, 4, 8


def page() -> str:
    """Return the whole page."""
    data = json.dumps(outcomes(), separators=(",", ":"))
    style, _, body = Path(__file__).with_suffix(".html").read_text("utf-8").partition("</style>")
    style = style.removeprefix("<style>")
    return frame.page("Can you save a file?", body.replace("{{data}}", data), style, ABOUT)


def standalone_page() -> str:
    """Return the page without its links to the rest of the site."""
    return re.sub(r"<!-- site -->.*?<!-- /site -->", "", page(), flags=re.DOTALL)


@cache
def outcomes() -> dict[str, str]:
    """Say what a power cut may leave after each order of calls, such as "wr" for write and rename.

    A value has one hexadecimal digit each for any POSIX file system, ext4, XFS and Btrfs. The four
    bits of a digit say whether the file may be new, old, empty or damaged.
    """
    models = [PORTABLE, *FILE_SYSTEMS.values()]
    found = {}
    for count in range(len(CALLS) + 1):
        for order in permutations(CALLS, count):
            disk = _after(order)
            digits = ""
            for model in models:
                bits = 0
                for state in Moment(disk, model).states():
                    bits |= _bit(state.get("config"))
                digits += f"{bits:x}"
            found["".join(order)] = digits
    return found


def _after(order: tuple[str, ...]) -> Recorder:
    """Return a simulated disk after these calls, each of which is a letter of `CALLS`."""
    disk = crash_state_of({"config": OLD}).mount()
    new = disk.create(ROOT, "config.new")
    for call in order:
        if call == "w":
            disk.write(new.number, 0, NEW)
        elif call == "r":
            disk.rename(ROOT, "config.new", ROOT, "config")
        elif call == "f":
            disk.sync(Scope.FILE, new.number)
        else:
            disk.sync(Scope.DIR, ROOT)
    return disk


def _bit(content: Content | None) -> int:
    """Classify what a power cut has left of the file as new, old, empty or damaged."""
    known: dict[Content | None, int] = {b"": EMPTY_BIT, NEW: NEW_BIT, OLD: OLD_BIT}
    return known.get(content, DAMAGED_BIT)
