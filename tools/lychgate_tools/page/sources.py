"""Excerpts of spec and engine that a step links to, so that a page needs nothing but itself.

A step of the engine is linked to the line that takes it. A run of the simulator knows that line.
Elsewhere it is the first line whose comment names the step, or that awaits it. A step of the spec
is linked to its definition, with the comment above it.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import lychgate
from lychgate_tools.check.spec_dir import Spec
from lychgate_tools.check.spec_text import read_module

_AROUND = 7
_LINES_MAX = 40
_HOMES = ("Lock", "DeadTasks", "Wal", "Journal", "Queue", "Delivery", "FileSystem")
_ENGINE = Path(lychgate.__file__).parent


class Sources:
    """Collects the excerpts of one document."""

    def __init__(self, spec: Spec) -> None:
        self.modules = spec.modules()
        self._paths = {name: path.relative_to(spec.root) for name, path in spec.paths().items()}
        self.excerpts: dict[str, dict[str, Any]] = {}

    def links(
        self, action: str, module: str = "", place: tuple[str, int] | None = None
    ) -> dict[str, str]:
        """The links of a step. `module` has its definition; `place` is a file of the engine."""
        found = {}
        if spec := self.definition(action, [module] if module else _HOMES):
            found["spec"] = spec
        if place := place or _first_use(action):
            name, line = place
            line = min(line, len(_engine_lines(name)))  # A mutant may have made its file longer.
            first = max(1, line - _AROUND)
            shown = _engine_lines(name)[first - 1 : line + _AROUND]
            found["engine"] = self._keep("engine", f"reference/lychgate/{name}", line, first, shown)
        return found

    def definition(self, name: str, homes: Iterable[str] = ()) -> str:
        """The id of a definition's excerpt, empty when the spec has none. It begins with the
        comment above the definition, and ends at the next empty line."""
        for module in homes or _HOMES:
            source = self.modules.get(module)
            if source is None or name not in _definitions(source):
                continue
            lines = source.splitlines()
            first = last = line = _definitions(source)[name]
            while first > 1 and re.match(r"\s*(\\\*|\(\*)", lines[first - 2]) and line - first < 14:
                first -= 1
            while last < len(lines) and lines[last].strip() and last - first < _LINES_MAX:
                last += 1
            path = f"spec/{self._paths[module]}"
            return self._keep("spec", path, line, first, lines[first - 1 : last])
        return ""

    def _keep(self, kind: str, path: str, line: int, first: int, shown: Sequence[str]) -> str:
        """`line` is the one that is meant, `first` the first that is shown."""
        key, text = f"{kind}:{path}:{line}", "\n".join(shown)
        self.excerpts[key] = dict(id=key, kind=kind, path=path, line=line, first=first, text=text)
        return key


@functools.lru_cache(64)
def _definitions(source: str) -> dict[str, int]:
    return {name: line for name, (line, _) in read_module(source).definitions.items()}


@functools.lru_cache(64)
def _engine_lines(name: str) -> tuple[str, ...]:
    return tuple((_ENGINE / name).read_text(encoding="utf-8").splitlines())


@functools.lru_cache(512)
def _first_use(action: str) -> tuple[str, int] | None:
    """Where the core names a step in a comment, or else where the delivery queue awaits it."""
    used = re.compile(rf"  # (?:\w+, )*{action}(?:, \w+)*$|await {action}\(|\({action},")
    for path in sorted(_ENGINE.rglob("*.py"), key=lambda it: ("delivery" in it.parts, it)):
        if path.name == "steps.py":
            continue
        name = path.relative_to(_ENGINE).as_posix()
        for number, line in enumerate(_engine_lines(name), start=1):
            if used.search(line):
                return name, number
    return None
