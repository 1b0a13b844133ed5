"""Reads enough of a TLA+ module to say which definition a line belongs to.

That is needed because TLC names a violated refinement only by its place in the refined module. This
file works on the text and needs no Java. `tlc.sany` really parses a module.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

_DEFINITION = re.compile(r"^(?:LOCAL\s+)?(\w+)(?:\([^)]*\)|\[[^\]]*\])?\s*==", re.M)
_NO_DEFINITION = re.compile(r"^(?:THEOREM|ASSUME|-{4}|={4})", re.M)
_PLACE = re.compile(r"line (\d+), col \d+ to line \d+, col \d+ of module (\w+)")
_EXTENDS = re.compile(r"^EXTENDS\s+([\w\s,]+?)$", re.M)
_INSTANCE = re.compile(r"^\s*(\w+)(?:\([^)]*\))?\s*==\s*INSTANCE\s+(\w+)", re.M)
_USED = re.compile(r"\b(?:EXTENDS|INSTANCE)\s+(\w+(?:\s*,\s*\w+)*)")
_USE = re.compile(r"(?:(\w+)(?:\([^)]*\))?!)?(\w+)")


@dataclass(frozen=True)
class Module:
    # This maps each name to its line, and to its text up to what follows it.
    definitions: Mapping[str, tuple[int, str]]
    extends: tuple[str, ...]
    instances: Mapping[str, str]  # For `I == INSTANCE M`, this maps I to M.


def without_comments(source: str) -> str:
    """Replace the comments with blanks, so that everything else keeps its line and column."""

    def blank(match: re.Match[str]) -> str:
        return re.sub(r"[^\n]", " ", match[0])

    return re.sub(r"\(\*.*?\*\)|\\\*[^\n]*", blank, source, flags=re.S)


def read_module(source: str) -> Module:
    text = without_comments(source)
    found = list(_DEFINITION.finditer(text))
    ends = [match.start() for match in [*found, *_NO_DEFINITION.finditer(text)]] + [len(text)]
    definitions = {
        match[1]: (
            text.count("\n", 0, match.start()) + 1,
            text[match.end() : min(end for end in ends if end > match.start())],
        )
        for match in found
    }
    extends = tuple(re.findall(r"\w+", " ".join(_EXTENDS.findall(text))))
    instances = {match[1]: match[2] for match in _INSTANCE.finditer(text)}
    return Module(definitions, extends, instances)


def imports(source: str) -> list[str]:
    """Return the names of the modules that a module extends or instantiates."""
    return re.findall(r"\w+", " ".join(_USED.findall(without_comments(source))))


class Source:
    """Holds the modules of a specification, in which names are looked up through EXTENDS and
    INSTANCE.
    """

    def __init__(self, modules: Mapping[str, str]) -> None:
        self.modules = {name: read_module(source) for name, source in modules.items()}

    def defining(self, module: str, name: str) -> str | None:
        """Return the module that defines `name`, as `module` sees it."""
        if module not in self.modules:
            return None
        if name in self.modules[module].definitions:
            return module
        for parent in self.modules[module].extends:
            found = self.defining(parent, name)
            if found is not None:
                return found
        return None

    def extended(self, root: str) -> list[str]:
        """Return `root` and every module of the specification that it extends, directly or not."""
        found: list[str] = []
        todo = [root]
        while todo:
            module = todo.pop()
            if module in self.modules and module not in found:
                found.append(module)
                todo.extend(self.modules[module].extends)
        return found

    def _instance_of(self, module: str, name: str) -> str | None:
        for known in self.extended(module):
            if name in self.modules[known].instances:
                return self.modules[known].instances[name]
        return None

    def reachable(self, module: str, name: str) -> set[tuple[str, str]]:
        """Return the definition `name` and every definition that it uses, directly or not."""
        seen: set[tuple[str, str]] = set()
        todo = [(module, name)]
        while todo:
            where, what = todo.pop()
            home = self.defining(where, what)
            if home is None or (home, what) in seen:
                continue
            seen.add((home, what))
            for instance, used in _USE.findall(self.modules[home].definitions[what][1]):
                target = self._instance_of(where, instance) if instance else where
                if target is not None:
                    todo.append((target, used))
        return seen

    def at(self, place: str) -> tuple[str, str] | None:
        """Return the module and the definition at a place in one of TLC's messages."""
        found = _PLACE.search(place)
        if found is None or found[2] not in self.modules:
            return None
        line = int(found[1])
        before = [
            (start, name)
            for name, (start, _) in self.modules[found[2]].definitions.items()
            if start <= line
        ]
        return (found[2], max(before)[1]) if before else None

    def property_at(self, place: str, root: str, properties: Sequence[str]) -> str:
        """Return the property that a place belongs to. If several use it, join them with "or"."""
        spot = self.at(place)
        if spot is None:
            return place
        fit = [name for name in properties if spot in self.reachable(root, name)]
        exact = [name for name in fit if (spot[1] == name)]
        return (exact or [" or ".join(fit) or place])[0]
