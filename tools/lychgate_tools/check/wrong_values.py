"""Finds the places where a typing mistake would put a wrong value into a specification.

Each function yields an expression, and the text that a mutant has in its place.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence

from lychgate_tools.tlc.sany import ACTION, CONSTANT, Definition, Expr, Parsed

_ARITHMETIC = ("+", "-", "*", "%", "\\div", "..", "<", ">", "\\leq", "\\geq")
# TLC needs a bare variable below these, and a tuple of variables usually ends up below UNCHANGED.
_NOT_READ = ("'", "UNCHANGED", "$Tuple", "$SquareAct", "$AngleAct")


def off_by_one(definition: Definition, numbers: Collection[str]) -> Iterator[tuple[Expr, str]]:
    """Add and subtract one, for each numeral and each named constant that is a number.

    `numbers` are the constants that a configuration sets to a number. Zero only grows, because a
    module that extends Naturals has no negative numerals.
    """
    for node in definition.body.walk():
        for part in node.operands:
            if part.kind == "NumeralNode":
                yield part, str(int(part.name) + 1)
                if int(part.name) > 0:
                    yield part, str(int(part.name) - 1)
            elif _is_name(part) and part.level == CONSTANT and part.name in numbers:
                if node.name in (*_ARITHMETIC, "=", "/="):
                    yield part, f"({part.name} + 1)"
                    yield part, f"({part.name} - 1)"


def other_variable(
    parsed: Parsed, definition: Definition, alike: Collection[tuple[str, str]]
) -> Iterator[tuple[Expr, str]]:
    """Read another variable in place of each one. `alike` has the pairs that are of one kind.

    The other variable must have been used in the module by then, which proves that it is declared.
    """
    declared = {
        node.name
        for earlier in parsed.definitions.values()
        if earlier.place.module == definition.place.module
        and earlier.place.line <= definition.place.line
        for node in earlier.body.walk()
        if _is_name(node) and node.level > CONSTANT
    }
    for node in _reads(parsed, definition.body):
        others = sorted(other for other in declared if (node.name, other) in alike)
        later = [other for other in others if other > node.name]
        if others:
            yield node, (later or others)[0]


def _reads(parsed: Parsed, node: Expr) -> Iterator[Expr]:
    """Yield the names whose values are read. An action might assign to its arguments."""
    called = parsed.definitions.get(node.uid)
    if node.name in _NOT_READ or (called and called.level >= ACTION):
        return
    for part in node.operands:
        if _is_name(part) and part.level > CONSTANT:
            yield part
        yield from _reads(parsed, part)


def other_index(definition: Definition) -> Iterator[tuple[Expr, str]]:
    """Write `f[q]` for `f[p]`, if the definition applies some function to both p and q."""
    uses = list(_indexed(definition.body, definition.parameters))
    functions: dict[str, set[str]] = defaultdict(set)
    for function, index, _ in uses:
        functions[index.name].add(function)
    for _, index, scope in uses:
        alike = [it for it in scope if it != index.name and functions[it] & functions[index.name]]
        if alike:
            yield index, alike[0]


def _indexed(node: Expr, scope: Sequence[str]) -> Iterator[tuple[str, Expr, Sequence[str]]]:
    """Yield f, p and the names in scope for each `f[p]` in which p is bound or a parameter."""
    if node.name == "$FcnApply":
        function, index = node.operands
        if _is_name(function) and _is_name(index) and index.name in scope:
            yield function.name, index, scope
    for position, part in enumerate(node.operands):
        # A quantifier's body comes first. Its sets follow, and they cannot see what it binds.
        yield from _indexed(part, (*scope, *node.binds) if position == 0 else scope)


def _is_name(node: Expr) -> bool:
    return node.kind == "OpApplNode" and not node.operands and node.name.isidentifier()
