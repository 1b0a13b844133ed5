"""Read and apply the patches that make mutants of a backend, the engine or the delivery queue.

    name: what is wrong
      …                     lines that say which test must notice it
      module:function       the function to be changed, if it is not the whole source
      - old text
      + new text

The text after `-` must occur exactly once in the source, with any white space. The text after `+`
replaces it, and is indented like the line in which the old text begins. A patch that no longer fits
is an error, because its mutant would otherwise be tested without its bug.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from itertools import groupby, pairwise
from typing import NamedTuple


class Edit(NamedTuple):
    """An edit replaces one piece of source."""

    function: str
    old: str
    new: str


def patched(source: str, edits: Iterable[Edit]) -> str:
    """Return the source with all edits made at once. Raise LookupError if one does not fit."""
    places = []
    for function, old, new in edits:
        found = list(re.finditer(r"\s+".join(map(re.escape, old.split())), source))
        if len(found) != 1:
            where = function or "the source"
            raise LookupError(f"{old!r} occurs {len(found)} times in {where}, not once")
        line = source[source.rfind("\n", 0, found[0].start()) + 1 :]
        margin = line[: len(line) - len(line.lstrip(" "))]
        places.append((*found[0].span(), new.replace("\n", f"\n{margin}")))
    assert all(one[1] <= other[0] for one, other in pairwise(sorted(places))), "edits overlap"
    for begin, end, new in sorted(places, reverse=True):
        source = source[:begin] + new + source[end:]
    return source


def read_patches(text: str) -> Iterator[tuple[str, str, list[str], tuple[Edit, ...]]]:
    """Yield the name, the bug, the lines about the test, and the edits of each mutant."""
    for name, bug, body in re.findall(r"(?m)^(\S+): (.*)\n  (.*(?:\n  .*)*)", text):
        test, edits, function, old = [], [], "", ""
        for word, lines in groupby(body.split("\n  "), key=lambda it: it.partition(" ")[0]):
            if word == "-":
                old = "\n".join(line[2:] for line in lines)
            elif word == "+":
                edits.append(Edit(function, old, "\n".join(line[2:] for line in lines)))
                old = ""
            elif ":" in word:
                function = word
            else:
                test.append(" ".join(lines))
        assert not old, f"{name}: no `+` line replaces {old!r}"
        yield name, bug, test, tuple(edits)
