"""Apply text edits to source code, and make a running process use the edited code.

The old text of an edit must occur exactly once, with any white space. The new text replaces it, and
is indented like the line in which the old text begins. An edit that no longer fits is an error,
because its mutant would otherwise be tested without its bug.

The functions get their new code in place, because an edited copy of a module would not reach the
code that has imported the original.
"""

from __future__ import annotations
import __future__

import ast
import inspect
import re
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from types import CodeType, ModuleType
from typing import Any, NamedTuple


class Edit(NamedTuple):
    """The replacement of one piece of text in one file."""

    place: str
    """The name of a module, or the path of a source file in another language."""
    definition: str
    """The function or class that has the old text, such as `LockFile.take`, or "" for the file."""
    old: str
    new: str


class _Change(NamedTuple):
    """The new text for `source[begin:end]`."""

    begin: int
    end: int
    text: str


def edited(source: str, edits: Iterable[Edit]) -> str:
    """Return the source with all edits made at once. Raise LookupError if one does not fit."""
    changes = sorted(_locate(edit, source) for edit in edits)
    if any(earlier.end > later.begin for earlier, later in pairwise(changes)):
        raise LookupError("two edits overlap")

    # We work backwards, so that no change moves the offsets of those still to be made.
    for change in reversed(changes):
        source = source[: change.begin] + change.text + source[change.end :]
    return source


def _locate(edit: Edit, source: str) -> _Change:
    """Find an edit's old text, with any white space. Raise LookupError unless it occurs once."""
    words = [re.escape(word) for word in edit.old.split()]
    pattern = re.compile(r"\s+".join(words))
    begin, end = _span(source, edit.definition)
    matches = list(pattern.finditer(source, begin, end))
    if len(matches) != 1:
        where = edit.definition or edit.place
        raise LookupError(f"{edit.old!r} occurs {len(matches)} times in {where}, and not once")
    [match] = matches

    # The new text is indented like the line in which the old text begins.
    line_start = source.rfind("\n", 0, match.start()) + 1
    rest = source[line_start:]
    margin = " " * (len(rest) - len(rest.lstrip(" ")))
    return _Change(match.start(), match.end(), edit.new.replace("\n", f"\n{margin}"))


def _span(source: str, definition: str) -> tuple[int, int]:
    """Return the offsets between which a function or class lies. An empty name means everything."""
    if not definition:
        return 0, len(source)

    # For `LockFile.take`, descend from the module to the class, and from there to the method.
    node: Any = ast.parse(source)
    for name in definition.split("."):
        node = next((child for child in node.body if getattr(child, "name", "") == name), None)
        if node is None:
            raise LookupError(f"there is no {definition}")

    lines = source.split("\n")
    text_before = "\n".join(lines[: node.lineno - 1])
    text_up_to_end = "\n".join(lines[: node.end_lineno])
    return len(text_before), len(text_up_to_end)


@contextmanager
def replaced(module: ModuleType, source: str) -> Iterator[None]:
    """Let a loaded module behave like `source` during the block, in this process and its forks.

    A function whose body differs stays the same object and gets new code, so everybody who has
    imported it sees the change. Any other statement that differs is executed, and the names that
    it binds are set in its module or class. A name that another module has imported keeps its
    old value there.
    """
    filename = str(module.__file__)
    codes = dict(_codes(compile(source, filename, "exec", dont_inherit=True)))

    def update(owner: object, old: list[ast.stmt], new: list[ast.stmt]) -> None:
        """Apply to a module or class each statement of `new` that is not in `old`."""
        unchanged = set(map(ast.dump, old))
        old_by_header = {_header(node): node for node in old}
        for statement in new:
            if ast.dump(statement) in unchanged:
                continue

            # If the old source has the same `class` or `def` line, only the body has changed.
            previous = old_by_header.get(_header(statement))
            if isinstance(statement, ast.ClassDef) and isinstance(previous, ast.ClassDef):
                update(vars(owner)[statement.name], previous.body, statement.body)
            elif isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef) and previous:
                function = _unwrapped(vars(owner)[statement.name])
                undo.callback(setattr, function, "__code__", function.__code__)
                function.__code__ = codes[statement.name, _first_line(statement)]
            else:
                for name, value in _bindings(statement, module).items():
                    undo.enter_context(_attribute(owner, name, value))

    old_tree = ast.parse(inspect.getsource(module))
    new_tree = ast.parse(source)
    with ExitStack() as undo:
        update(module, old_tree.body, new_tree.body)
        yield


def _first_line(function: ast.FunctionDef | ast.AsyncFunctionDef) -> int:
    """Return the line at which a function begins, which is that of its first decorator, if any."""
    if function.decorator_list:
        return function.decorator_list[0].lineno
    return function.lineno


def _header(statement: ast.stmt) -> str:
    """Describe a statement without its body, so that two versions of a definition are equal."""
    fields = {name: value for name, value in ast.iter_fields(statement) if name != "body"}
    return ast.dump(type(statement)(**fields))


def _codes(code: CodeType) -> Iterator[tuple[tuple[str, int], CodeType]]:
    """Yield the code of each function in a module, with its name and its first line."""
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield (constant.co_name, constant.co_firstlineno), constant
            yield from _codes(constant)


def _unwrapped(member: Any) -> Any:
    """Return the plain function behind a property or a decorator."""
    return inspect.unwrap(getattr(member, "fget", member))


def _bindings(statement: ast.stmt, module: ModuleType) -> dict[str, object]:
    """Execute a statement with the globals of a module, and return the names that it binds."""
    flags = __future__.annotations.compiler_flag
    code = compile(ast.Module([statement], []), "<mutant>", "exec", flags)
    names: dict[str, object] = {}
    exec(code, vars(module), names)
    return {name: value for name, value in names.items() if name != "__annotations__"}


@contextmanager
def _attribute(owner: object, name: str, value: object) -> Iterator[None]:
    """Set an attribute during the block, and then restore or delete it."""
    before = dict(vars(owner))
    setattr(owner, name, value)
    try:
        yield
    finally:
        if name in before:
            setattr(owner, name, before[name])
        else:
            delattr(owner, name)
