"""Excerpts of the engine and the specification, so that a page needs no other file.

Code that was changed on purpose is always shown as its difference from the correct code.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from difflib import SequenceMatcher

from lychgate_tools.tlc.spec_dir import TlcModel, read
from lychgate_tools.tlc.spec_text import Source, read_module
from lychgate_tools.traces.trace import Excerpt

SEQUENCE = r'(?:<<|⟨)\s*(?:"\w+"[\s,]*)*(?:>>|⟩)'
"""The pattern of a sequence of names in TLA+, such as <<"Lock", "Unlock">>."""

_LINES_MAX = 40


def changed(correct: Excerpt, lines: Sequence[str], marked: int | None = None) -> Excerpt:
    """Return the correct excerpt, annotated with the diff that turns it into `lines`.

    `marked` is the index in `lines` of a line to highlight. An excerpt counts lines as its file
    does, and keeps each added line with the number of the line before it.
    """
    removed: set[int] = set()
    added: list[tuple[int, str]] = []
    marks: set[int] = set()

    matcher = SequenceMatcher(None, correct.lines, lines, autojunk=False)
    for tag, old_start, old_end, new_start, new_end in matcher.get_opcodes():
        numbers = range(correct.first + old_start, correct.first + old_end)
        if tag != "equal":
            removed.update(numbers)
            for line in lines[new_start:new_end]:
                # A mutant leaves a blank line or `pass` where it only deletes a line.
                words = line.split()
                if words and words[0] != "pass":
                    added.append((numbers.stop - 1, line))
        elif marked is not None and new_start <= marked < new_end:
            marks.add(numbers[marked - new_start])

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
        start = first - 1  # Line numbers count from 1.
        excerpts[name] = Excerpt(path, first, lines[start : start + length])
    return excerpts


def definition(model: TlcModel, module: str, name: str) -> Excerpt:
    """Return one definition from the file that TLC has read for a model."""
    file = model.paths()[module]
    return definitions(file.name, read(file))[name]


def program(source: Source, module: str, name: str) -> Iterator[str]:
    r"""Yield the actions that a TLA+ definition lists, as in `Add == <<"Lock">> \o Heal`.

    `\o` concatenates sequences. A name such as Heal stands for another definition of this form.
    """
    defining_module = source.defining(module, name)
    if defining_module is None:
        return

    body = source.modules[defining_module].definitions[name].body
    for part in map(str.strip, re.split(r"\\o|∘", body)):
        if re.fullmatch(SEQUENCE, part):
            for action in re.findall(r"\w+", part):
                if source.defining(module, action):
                    yield action
        else:
            yield from program(source, module, part)
