"""Defines what a binding must do, and compares a state of the engine with one of the model."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import Any, Protocol

from dev.walk.graph import Graph
from lychgate_tools.tlc.values import render


class Mismatch(Exception):
    """The engine differs from the model. The message shows both."""


class World(Protocol):
    """A world is a running engine that is in one state of the graph and can follow an edge."""

    def step(self, source: int, action: str, target: int) -> None:
        """Take the step in the engine. Raise `Mismatch` if it cannot take that step."""

    def compare(self, state: int) -> None:
        """Raise `Mismatch` if any part of the engine's state differs from the model's."""

    def close(self) -> None:
        """Release the threads and the files of the engine."""


class EngineBinding(ABC):
    """A binding connects the engine with the graph of one model, which `config` configures."""

    rebuilds: frozenset[str] = frozenset()
    """After these actions, only the disk is left, and its content is taken from the model."""

    def __init__(self, graph: Graph, config: str) -> None:
        self.graph = graph

    def value(self, state: int, variable: str) -> Any:
        return self.graph.value(state, variable)

    def can_be_built(self, state: int) -> bool:
        """Return True if the engine can be put into this state without replaying a path to it."""
        return True

    def starts(self) -> list[int]:
        """Return the initial states, and all others that can be built directly."""
        others = filter(self.can_be_built, range(len(self.graph.states)))
        return list(dict.fromkeys([*self.graph.initial, *others]))

    @abstractmethod
    def world(self, state: int) -> World:
        """Return an engine in this state, which must be one that can be built."""


View = Mapping[str, object]
"""A view has the compared parts of a state, by name, in a form that engine and model share."""


def compare_views(engine: View, model: View) -> None:
    """Raise `Mismatch` with the differences, if there are any."""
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
    """This class numbers inodes in the order in which they are first mentioned.

    The engine and the model then have equal numbers exactly if the same names and descriptors lead
    to the same inodes.
    """

    def __init__(self) -> None:
        self._found: dict[object, int] = {}

    def of(self, inode: object) -> int:
        return self._found.setdefault(inode, len(self._found) + 1)


def changed(before: Mapping[str, Any], after: Mapping[str, Any]) -> list[str]:
    """Return the keys at which two functions differ."""
    return [key for key in before if before[key] != after[key]]
