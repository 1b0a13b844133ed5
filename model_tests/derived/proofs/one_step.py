"""Rewrites the temporal guarantees of a module, so that TLC can evaluate them on a single step.

    [][A]_v                     becomes   [A]_v
    P ~> Q, or [](P => <>Q)     becomes   P => Q \\/ Q'

These forms may stand below conjunctions, universal quantifiers and definitions. Any other form is
refused, because one step could not tell it from these: `P => [][A]_v` reads P only in the initial
state. Each edit keeps the columns of the text, on which the lists of TLA+ depend.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from lychgate_tools.tlc.sany import CONSTANT, TEMPORAL, Expr, Parsed
from lychgate_tools.tlc.spec_text import without_comments


class UnknownForm(AssertionError):
    """A guarantee has a form that this module cannot rewrite."""

    def __init__(self, formula: Expr) -> None:
        super().__init__(
            f"the guarantee at {formula.place} cannot be compared with its translation. Write it "
            "as `[][A]_vars` or as `P ~> Q`, with nothing but `\\A` and `/\\` around that."
        )


class _Edit(NamedTuple):
    start: int
    end: int
    text: str


def about_one_step(module: str, parsed: Parsed, guarantees: Iterable[Expr]) -> str:
    """Return the text of a module with these formulas rewritten. Raise `UnknownForm`."""
    text = without_comments(module)
    edits = {edit for formula in guarantees for edit in _edits(text, parsed, formula)}
    for start, end, new in sorted(edits, reverse=True):
        text = text[:start] + new + text[end:]

    # A theorem would now mix actions with temporal formulas, which TLA+ forbids.
    return re.sub(r"(?m)^THEOREM .*(\n .*)*", "", text)


def _edits(text: str, parsed: Parsed, formula: Expr) -> Iterator[_Edit]:
    """Yield the edits for one temporal formula, and for the definitions that it uses."""
    start, _ = _span(text, formula)
    match formula:
        case Expr(name="[]", operands=[Expr(name="$SquareAct")]):
            yield _replace(text, start, "[]", "  ")
        case Expr(name="~>", operands=[cause, goal]) if _is_plain(cause, goal):
            yield _replace(text, _span(text, cause)[1], "~>", "=>")
            yield _now_or_next(text, goal)
        case Expr(
            name="[]",
            operands=[Expr(name="=>", operands=[cause, Expr(name="<>", operands=[goal])])],
        ) if _is_plain(cause, goal):
            yield _replace(text, start, "[]", "  ")
            yield _replace(text, _span(text, cause)[1], "<>", "  ")
            yield _now_or_next(text, goal)
        case Expr(name="$ConjList" | "\\land", operands=parts):
            for part in parts:
                yield from _edits(text, parsed, part)
        case Expr(name="$BoundedForall", operands=[body, *sets]) if _are_constant(sets):
            yield from _edits(text, parsed, body)
        case Expr(uid=uid, operands=arguments) if uid in parsed.definitions:
            if not _are_constant(arguments):
                raise UnknownForm(formula)
            yield from _edits(text, parsed, parsed.definitions[uid].body)
        case _:
            raise UnknownForm(formula)


def _is_plain(cause: Expr, goal: Expr) -> bool:
    return cause.level < TEMPORAL and goal.level < TEMPORAL


def _are_constant(expressions: Iterable[Expr]) -> bool:
    return all(expression.level == CONSTANT for expression in expressions)


def _replace(text: str, offset: int, old: str, new: str) -> _Edit:
    """Return the edit that replaces the first `old` from this offset on."""
    start = text.index(old, offset)
    return _Edit(start, start + len(old), new)


def _now_or_next(text: str, goal: Expr) -> _Edit:
    start, end = _span(text, goal)
    in_its_column = "\n" + " " * (goal.place.column - 1) + text[start:end]
    return _Edit(start, end, f"(({in_its_column}) \\/ ({in_its_column})')")


def _span(text: str, formula: Expr) -> tuple[int, int]:
    """Return the offsets at which a formula starts and ends in the text of its module."""
    place = formula.place
    line_starts = [0, *(newline.end() for newline in re.finditer("\n", text))]
    start = line_starts[place.line - 1] + place.column - 1
    return start, line_starts[place.end_line - 1] + place.end_column
