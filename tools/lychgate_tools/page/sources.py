"""Cuts excerpts out of the engine and the specification, so that a page needs no other file.

Code that was changed on purpose is always shown as its difference from the correct code.
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Sequence
from dataclasses import replace
from difflib import SequenceMatcher
from functools import cache
from pathlib import Path

import lychgate
from lychgate_conformance.mutants.patch import patched
from lychgate_tools.check.spec_dir import Spec
from lychgate_tools.check.spec_text import read_module
from lychgate_tools.page.trace import Excerpt
from lychgate_tools.simulator.mutant import EngineMutant, codes_of

_ENGINE = Path(lychgate.__file__).parent
_LINES_AROUND = 7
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
            # A mutant writes `pass` where it only deletes a line.
            added += [(after, it) for it in lines[new:new_end] if it.split()[:1] != ["pass"]]
        elif marked is not None and new <= marked < new_end:
            marks.add(correct.first + old + marked - new)
    return replace(correct, marked=frozenset(marks), removed=frozenset(removed), added=tuple(added))


class EngineCode:
    """The code of the engine, with the changes of a mutant if there is one."""

    def __init__(self, mutant: EngineMutant | None) -> None:
        self._changes: list[tuple[Excerpt, list[str]]] = []
        if mutant is None:
            return
        places = dict.fromkeys(edit.function for edit in mutant.edits)
        for place, (function, _) in zip(places, codes_of(mutant), strict=True):
            lines, first = inspect.getsourcelines(function)
            source = "".join(lines)
            name = Path(function.__code__.co_filename).relative_to(_ENGINE).as_posix()
            broken = patched(source, (edit for edit in mutant.edits if edit.function == place))
            correct = Excerpt(_path(name), first, tuple(source.splitlines()))
            self._changes.append((correct, broken.splitlines()))

    def changes(self) -> tuple[Excerpt, ...]:
        """Return each function that the mutant changes."""
        return tuple(changed(correct, broken) for correct, broken in self._changes)

    def at(self, name: str, line: int) -> Excerpt:
        """Return the function that makes a call, given the file and line as the run saw them."""
        for correct, broken in self._changes:
            if correct.path == _path(name) and 0 <= line - correct.first < len(broken):
                return changed(correct, broken, line - correct.first)
        lines, functions = _engine_file(name)
        begin, end = max(it for it in functions if it[0] <= line <= it[1])
        first, last = max(begin, line - _LINES_AROUND), min(end, line + _LINES_AROUND)
        return Excerpt(_path(name), first, lines[first - 1 : last], frozenset({line}))


def _path(name: str) -> str:
    return f"reference/lychgate/{name}"


@cache
def _engine_file(name: str) -> tuple[tuple[str, ...], list[tuple[int, int]]]:
    """Return the lines of a file, and the first and the last line of each function in it."""
    source = (_ENGINE / name).read_text(encoding="utf-8")
    functions = [it for it in ast.walk(ast.parse(source)) if isinstance(it, ast.FunctionDef)]
    return tuple(source.splitlines()), [(it.lineno, it.end_lineno or 0) for it in functions]


def definition(spec: Spec, module: str, name: str) -> Excerpt:
    """Return a definition of the specification, without the comments around it."""
    path = spec.paths()[module]
    source = path.read_text(encoding="utf-8")
    first, body = read_module(source).definitions[name]
    length = min(body.rstrip().count("\n") + 1, _LINES_MAX)
    lines = source.splitlines()[first - 1 : first - 1 + length]
    return Excerpt(f"spec/{path.relative_to(spec.root).as_posix()}", first, tuple(lines))
