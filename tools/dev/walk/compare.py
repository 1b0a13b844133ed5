"""What the bindings of all modules share: reading the graph, who may take which step, and comparing
two states."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from typing import Any, Protocol

from dev.walk.graph import Graph
from lychgate_tools.tlc.values import render


class Mismatch(Exception):
    """Engine and model part ways; the message shows both sides."""


class World(Protocol):
    """The engine next to the model: in one state, able to follow one edge."""

    def step(self, source: int, action: str, target: int) -> None:
        """Take the step on the engine. Raises Mismatch when it cannot."""

    def compare(self, state: int) -> None:
        """Raises Mismatch when the engine's whole state is not the model's."""

    def close(self) -> None:
        """Let go of everything."""


class EngineBinding(ABC):
    """How the engine is compared with the graph of one model, whose file is `config`."""

    rebuilds: frozenset[str] = frozenset()
    """Actions that leave nothing of the engine but a disk, which is taken from the model."""

    def __init__(self, graph: Graph, config: str) -> None:
        self.graph = graph
        self._allowed: dict[int, frozenset[tuple[str, str]]] = {}

    def value(self, state: int, variable: str) -> Any:
        return self.graph.value(state, variable)

    def who(self, source: int, action: str, target: int) -> str:
        """Who takes the step of an edge: the one whose program counter moves, if it is one."""
        found = changed(self.value(source, "pc"), self.value(target, "pc"))
        return str(found[0]) if len(found) == 1 else ""

    def allowed(self, state: int) -> frozenset[tuple[str, str]]:
        """Who may do what here. A step that changes nothing counts for everybody."""
        if state not in self._allowed:
            self._allowed[state] = frozenset(
                ("" if target == state else self.who(state, action, target), action)
                for action, target in self.graph.edges[state]
            )
        return self._allowed[state]

    def check_steps(self, state: int, would: Iterable[tuple[str, str]]) -> None:
        """Raises Mismatch when the engine would take a step that has no edge."""
        allowed = self.allowed(state)
        for who, action in would:
            if (who, action) not in allowed and ("", action) not in allowed:
                known = ", ".join(sorted(a for w, a in allowed if w == who)) or "nothing"
                raise Mismatch(
                    "the engine takes a step that the model cannot\n"
                    f"- model  {who}: {known}\n+ engine {who}: {action}"
                )

    def can_be_built(self, state: int) -> bool:
        """Whether the engine can be put into this state without a way to it."""
        return True

    def starts(self) -> list[int]:
        """States that can be built as they are."""
        others = filter(self.can_be_built, range(len(self.graph.states)))
        return list(dict.fromkeys([*self.graph.initial, *others]))

    @abstractmethod
    def world(self, state: int) -> World:
        """The engine in a state that can be built."""


View = Mapping[str, object]
"""A state as both sides can show it: what is compared, by name."""


def compare_views(engine: View, model: View) -> None:
    """Raises Mismatch with a diff of the two, if they differ."""
    if engine == model:
        return
    lines = [
        line
        for name in sorted({*engine, *model})
        if engine.get(name) != model.get(name)
        for line in (
            f"- model  {name}: {render(model.get(name))}",
            f"+ engine {name}: {render(engine.get(name))}",
        )
    ]
    raise Mismatch("engine and model differ\n" + "\n".join(lines))


class InodeLabels:
    """Numbers for inodes in the order of their first mention: equal on both sides exactly when
    the same places lead to the same inodes."""

    def __init__(self) -> None:
        self._found: dict[object, int] = {}

    def of(self, inode: object) -> int:
        return self._found.setdefault(inode, len(self._found) + 1)


def changed(before: Mapping[str, Any], after: Mapping[str, Any]) -> list[str]:
    """The keys under which two functions differ."""
    return [key for key in before if before[key] != after[key]]
