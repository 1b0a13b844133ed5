"""Finds paths that cover every edge of a state graph, and lets the engine follow them.

A running engine cannot be copied, so we reach a state by replaying a path to it. From there, the
test follows untried edges as far as they lead, and then starts again where some are left. A path
may begin at any state that can be built directly, such as one between two calls. That keeps the
paths short.

A power cut leaves only the disk, whose content is taken from the model. The engine has no step to
take there, so we build and compare the state after such an edge, once for all edges that lead to
it. `EngineBinding.rebuilds` names these actions.
"""

from __future__ import annotations

import traceback
from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass

from dev.walk.compare import EngineBinding, Mismatch
from dev.walk.graph import Graph

Edge = tuple[int, str, int]


@dataclass
class TourResult:
    """Holds the result of a walk over one graph.

    If a path has failed, `failure` has its edges and a message, and `error` has the exception.
    """

    edges: int
    walked: int = 0
    steps: int = 0
    failure: tuple[list[Edge], str] | None = None
    error: Exception | None = None

    @property
    def complete(self) -> bool:
        return self.failure is None and self.walked == self.edges


def walk(graph: Graph, side: EngineBinding) -> TourResult:
    """Test every edge between two different states. A self-loop is a stuttering step."""
    done = TourResult(edges=0)
    untried: list[list[tuple[str, int]]] = []
    rebuilt: dict[int, str] = {}
    for state, out in enumerate(graph.edges):
        edges = [(action, target) for action, target in reversed(out) if target != state]
        untried.append([edge for edge in edges if edge[0] not in side.rebuilds])
        rebuilt.update((target, action) for action, target in edges if action in side.rebuilds)
        done.edges += len(edges)
        done.walked += len(edges) - len(untried[-1])
    above = shortest_ways(graph, side.starts())
    assert all(above[state] is None for state in rebuilt), "what a crash leaves can be built"
    path: list[Edge] = []
    try:
        for state, action in rebuilt.items():
            path = [(state, action, state)]
            done.steps += 1
            with closing(side.world(state)) as world:
                world.compare(state)
        for state in above:
            while untried[state]:
                path = []
                _follow(side, above, state, untried, path, done)
    except Exception as error:
        done.failure, done.error = (path, _said(error)), error
    return done


def _said(error: Exception) -> str:
    """Describe an error in one message. We omit the traceback, because the path explains more."""
    if isinstance(error, Mismatch):
        return str(error)
    where = traceback.extract_tb(error.__traceback__)[-1]
    name = type(error).__name__
    return f"{name} in {where.name}, line {where.lineno} of {where.filename}: {error}"


def _follow(
    side: EngineBinding,
    above: Mapping[int, Edge | None],
    state: int,
    untried: list[list[tuple[str, int]]],
    path: list[Edge],
    done: TourResult,
) -> None:
    """Go to a state, and then along untried edges. Add each edge to `path` before taking it."""
    way: list[Edge] = []
    while edge := above[state]:
        way.append(edge)
        state = edge[0]
    with closing(side.world(state)) as world:
        if not way:
            world.compare(state)
        while way or untried[state]:
            is_new = not way
            path.append((state, *untried[state].pop()) if is_new else way.pop())
            world.step(*path[-1])
            state = path[-1][2]
            if is_new:
                world.compare(state)
                done.walked += 1
            done.steps += 1


def shortest_ways(graph: Graph, starts: list[int]) -> dict[int, Edge | None]:
    """Return the edge by which a breadth-first search from `starts` first reaches each state."""
    above: dict[int, Edge | None] = dict.fromkeys(starts)
    for state in (order := list(starts)):
        for action, target in graph.edges[state]:
            if target not in above:
                above[target] = state, action, target
                order.append(target)
    assert len(above) == len(graph.states), "every state is reached"
    return above
