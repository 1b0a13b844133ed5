"""A rough parser of TLA+ modules, which can say which definition a line belongs to.

That is needed because TLC names a violated refinement only by its place in the refined module. This
file works on the text and needs no Java. `tlc.sany` really parses a module.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

STRING = r'"(?:[^"\\\n]|\\.)*+"'
"""A pattern for a string of TLA+ or of a configuration."""

# A token is a string, a line comment, the start of a block comment, or other text. The operators
# with a slash are tokens too, because `/\*` does not begin a comment.
_TOKEN = re.compile(STRING + r'|\\\*[^\r\n]*|\(\*|/\\|\\/|//|[^"\\(/]+|.')
_COMMENT_BRACKET = re.compile(r"\(\*|\*\)")
_MODULE_START = re.compile(r"---- *MODULE")
_MODULE_BRACKET = re.compile(rf"{STRING}|(?P<start>{_MODULE_START.pattern})|(?P<end>====+)")
_DEFINITION = re.compile(r"^(?:LOCAL\s+)?(\w+)(?:\([^)]*\)|\[[^\]]*\])?\s*(?:==|≜)", re.M)
_NO_DEFINITION = re.compile(r"^(?:THEOREM|ASSUME|-{4}|={4})", re.M)
_PLACE = re.compile(r"line (\d+), col \d+ to line \d+, col \d+ of module (\w+)")
_EXTENDS = re.compile(r"\bEXTENDS\s+(\w+(?:\s*,\s*\w+)*)")
_INSTANCE = re.compile(r"^\s*(\w+)(?:\([^)]*\))?\s*(?:==|≜)\s*INSTANCE\s+(\w+)", re.M)
_USED = re.compile(r"\b(?:EXTENDS|INSTANCE)\s+(\w+(?:\s*,\s*\w+)*)")
_USE = re.compile(r"(?:(\w+)(?:\([^)]*\))?!)?(\w+)")


class DefinitionText(NamedTuple):
    """The first line of a definition, counted from 1, and its text after the `==`."""

    line: int
    body: str


@dataclass(frozen=True)
class Module:
    """The definitions of a module by name, and the other modules that it uses."""

    definitions: Mapping[str, DefinitionText]
    extends: tuple[str, ...]
    instances: Mapping[str, str]  # For `I == INSTANCE M`, this maps I to M.


def without_comments(source: str) -> str:
    """Replace the comments with blanks, so that everything else keeps its line and column.

    A comment that is never closed stays as it is, together with all that follows it.
    """
    pieces = []
    position = 0
    while token := _TOKEN.match(source, position):
        end = _end_of_comment(source, position) if token[0] == "(*" else token.end()
        if end is None:
            break
        piece = source[position:end]
        pieces.append(blank(piece) if piece.startswith(("(*", "\\*")) else piece)
        position = end
    return "".join(pieces) + source[position:]


def _end_of_comment(source: str, start: int) -> int | None:
    """Return the end of the block comment at `start`, or None if it has none. Comments nest."""
    depth = 0
    for bracket in _COMMENT_BRACKET.finditer(source, start):
        depth += 1 if bracket[0] == "(*" else -1
        if depth == 0:
            return bracket.end()
    return None


def code_of(source: str) -> str:
    """Return what TLC reads of a file: no comments, and no text before or after its module.

    Everything else keeps its line and column. A file without a module only loses its comments.
    """
    header = _MODULE_START.search(source)
    if header is None:
        return without_comments(source)
    code = blank(source[: header.start()]) + without_comments(source[header.start() :])

    depth = 0  # A module may contain others.
    for bracket in _MODULE_BRACKET.finditer(code):
        if bracket["start"]:
            depth += 1
        elif bracket["end"]:
            depth -= 1
        if depth == 0:
            return code[: bracket.end()]
    return code


def blank(text: str) -> str:
    """Return a space for each character of a text, except for its newlines."""
    return "\n".join(" " * len(line) for line in text.split("\n"))


def line_and_column(text: str, offset: int) -> str:
    """Return a place in a text as an editor shows it, such as "line 2, column 17"."""
    line = text.count("\n", 0, offset) + 1
    column = offset - text.rfind("\n", 0, offset)
    return f"line {line}, column {column}"


def read_module(source: str) -> Module:
    """Find the definitions of a TLA+ module, and the modules that it extends or instantiates."""
    text = code_of(source)

    # A definition begins with `Name ==`. It ends at the next one, or at a line such as a THEOREM.
    headers = list(_DEFINITION.finditer(text))
    boundaries = [match.start() for match in [*headers, *_NO_DEFINITION.finditer(text)]]
    definitions = {}
    for header in headers:
        name = header[1]
        line = text.count("\n", 0, header.start()) + 1
        end = min((offset for offset in boundaries if offset > header.start()), default=len(text))
        definitions[name] = DefinitionText(line, text[header.end() : end])

    extends = tuple(re.findall(r"\w+", " ".join(_EXTENDS.findall(text))))
    instances = dict(_INSTANCE.findall(text))
    return Module(definitions, extends, instances)


def imports(source: str) -> list[str]:
    """Return the names of the modules that a module extends or instantiates."""
    return re.findall(r"\w+", " ".join(_USED.findall(code_of(source))))


class Source:
    """The modules of a specification, with lookup of names through EXTENDS and INSTANCE."""

    def __init__(self, modules: Mapping[str, str]) -> None:
        self.modules = {name: read_module(source) for name, source in modules.items()}

    def defining(self, module: str, name: str) -> str | None:
        """Return the module that defines `name`, as `module` sees it."""
        if module not in self.modules:
            return None
        if name in self.modules[module].definitions:
            return module
        for parent in self.modules[module].extends:
            defining_module = self.defining(parent, name)
            if defining_module is not None:
                return defining_module
        return None

    def extended(self, root: str) -> list[str]:
        """Return `root` and every module of the specification that it extends, directly or not."""
        visited: list[str] = []
        todo = [root]
        while todo:
            module = todo.pop()
            if module in self.modules and module not in visited:
                visited.append(module)
                todo.extend(self.modules[module].extends)
        return visited

    def _instance_of(self, module: str, name: str) -> str | None:
        """Return M if `module` has or inherits the definition `name == INSTANCE M`."""
        for ancestor in self.extended(module):
            if name in self.modules[ancestor].instances:
                return self.modules[ancestor].instances[name]
        return None

    def reachable(self, module: str, name: str) -> set[tuple[str, str]]:
        """Return the definition `name` and every definition that it uses, directly or not.

        Each is a pair of a module and a name.
        """
        seen: set[tuple[str, str]] = set()
        todo = [(module, name)]
        while todo:
            scope, definition = todo.pop()
            defining_module = self.defining(scope, definition)
            if defining_module is None or (defining_module, definition) in seen:
                continue
            seen.add((defining_module, definition))

            # A use is `Name` or `Instance!Name`. The latter is looked up in the instance's module.
            body = self.modules[defining_module].definitions[definition].body
            for instance, used in _USE.findall(body):
                target = self._instance_of(scope, instance) if instance else scope
                if target is not None:
                    todo.append((target, used))
        return seen

    def at(self, place: str) -> tuple[str, str] | None:
        """Return the module and the definition at a place in one of TLC's messages."""
        match = _PLACE.search(place)
        if match is None:
            return None
        line, module = match.groups()
        if module not in self.modules:
            return None

        # The line belongs to the last definition that begins at or before it.
        definitions = self.modules[module].definitions
        earlier = [name for name in definitions if definitions[name].line <= int(line)]
        if not earlier:
            return None
        return module, max(earlier, key=lambda name: definitions[name].line)

    def property_at(self, place: str, root: str, properties: Sequence[str]) -> str:
        """Return the property that a place belongs to. If several use it, join them with "or"."""
        definition = self.at(place)
        if definition is None:
            return place

        users = [name for name in properties if definition in self.reachable(root, name)]
        _, own_name = definition
        if own_name in users:  # The place is in the text of a property itself.
            return own_name
        return " or ".join(users) or place
