"""Cuts the lines that a chapter shows out of the core."""

from __future__ import annotations

import ast
import re
from dataclasses import replace
from difflib import SequenceMatcher

from dev.chapters.chapter import CORE, ROOT, Switch
from lychgate_tools.page.trace import Excerpt


def source(path: str) -> str:
    return (ROOT / path).read_text(encoding="utf-8")


def function(entry: str, step: str) -> Excerpt:
    """Return the function that an entry of `ChapterStep.code` names, with its lines of a step.

    A line belongs to a step if its comment names the step, or if it contains the entry's text.
    """
    file, name, *text = entry.split(maxsplit=2)
    whole = _functions(f"{CORE}/{file}")[name]
    pattern = re.escape(text[0]) if text else rf"  # (\w+, )*{step}(, \w+)*$"
    marked = {at for at, line in enumerate(whole.lines, whole.first) if re.search(pattern, line)}
    assert marked, f"no line of {entry} belongs to {step}"
    return replace(whole, marked=frozenset(marked))


def gap(switch: Switch) -> list[Excerpt]:
    """Return each function that a switch changes, with the lines that it removes and adds."""
    old, new = source(switch.path).splitlines(), switch.mutant.source().splitlines()
    removed: set[int] = set()
    added: list[tuple[int, str]] = []
    for kind, begin, end, new_begin, new_end in SequenceMatcher(None, old, new).get_opcodes():
        if kind != "equal":
            removed.update(range(begin + 1, end + 1))
            added += [(end, line) for line in new[new_begin:new_end] if line.strip()]
    found = []
    for whole in _functions(switch.path).values():
        numbers = range(whole.first, whole.first + len(whole.lines))
        own_removed = frozenset(removed.intersection(numbers))
        own_added = tuple((after, line) for after, line in added if after in numbers)
        if own_removed or own_added:
            found.append(replace(whole, removed=own_removed, added=own_added))
    return found


def _functions(path: str) -> dict[str, Excerpt]:
    text = source(path)
    lines = tuple(text.splitlines())
    return {
        node.name: Excerpt(path, node.lineno, lines[node.lineno - 1 : node.end_lineno])
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.FunctionDef)
    }
