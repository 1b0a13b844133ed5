"""Excerpts of the engine and the specification, so that a page needs no other file.

Code that was changed on purpose is always shown as its difference from the correct code.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from difflib import SequenceMatcher

from lychgate_tools.tlc.spec_dir import TlcModel
from lychgate_tools.tlc.spec_text import Source, read_module
from lychgate_tools.traces.trace import Excerpt

SEQUENCE = r'<<\s*(?:"\w+"[\s,]*)*>>'
"""The pattern of a sequence of names in TLA+, such as <<"Lock", "Unlock">>."""

_LINES_MAX = 40


def changed(correct: Excerpt, lines: Sequence[str], marked: int | None = None) -> Excerpt:
    """Show `lines` as their difference from the correct ones. `marked` is an index of `lines`."""
    removed: set[int] = set()
    added: list[tuple[int, str]] = []
    marks: set[int] = set()
    matcher = SequenceMatcher(None, correct.lines, lines, autojunk=False)
    for tag, old, old_end, new, new_end in matcher.get_opcodes():
        if tag != "equal":
            removed.update(range(correct.first + old, correct.first + old_end))
            after = correct.first + old_end - 1
            # A mutant leaves a blank line or `pass` where it only deletes a line.
            kept = (line for line in lines[new:new_end] if line.split()[:1] not in ([], ["pass"]))
            added += [(after, line) for line in kept]
        elif marked is not None and new <= marked < new_end:
            marks.add(correct.first + old + marked - new)
    return replace(correct, marked=frozenset(marks), removed=frozenset(removed), added=tuple(added))


def functions(path: str, source: str) -> Iterator[tuple[str, Excerpt]]:
    """Yield the name and the lines of each function and method in the text of a Python file."""
    lines = tuple(source.splitlines())
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.FunctionDef):
            yield node.name, Excerpt(path, node.lineno, lines[node.lineno - 1 : node.end_lineno])


def definitions(path: str, source: str) -> dict[str, Excerpt]:
    """Return each definition in the text of a TLA+ module, without the comments around it."""
    lines = tuple(source.splitlines())
    excerpts = {}
    for name, (first, body) in read_module(source).definitions.items():
        length = min(body.rstrip().count("\n") + 1, _LINES_MAX)
        excerpts[name] = Excerpt(path, first, lines[first - 1 : first - 1 + length])
    return excerpts


def definition(model: TlcModel, module: str, name: str) -> Excerpt:
    """Return one definition from the file that TLC has read for a model."""
    file = model.paths()[module]
    return definitions(file.name, file.read_text(encoding="utf-8"))[name]


def program(source: Source, module: str, name: str) -> Iterator[str]:
    """Yield the steps of a definition that concatenates sequences of the names of actions."""
    defining_module = source.defining(module, name)
    if defining_module is None:
        return
    _, body = source.modules[defining_module].definitions[name]
    for part in map(str.strip, body.split("\\o")):
        if re.fullmatch(SEQUENCE, part):
            yield from (
                action for action in re.findall(r"\w+", part) if source.defining(module, action)
            )
        else:
            yield from program(source, module, part)
