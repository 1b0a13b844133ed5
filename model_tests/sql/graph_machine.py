"""A Hypothesis state machine made of a state graph: its rules are the edges of the current state.

Nothing about allowed steps is written down here. A rule is an action of the graph, enabled where
the current state has an edge of that name; its argument picks one of these edges. Hypothesis picks
and shrinks paths, the engine's side of the walk takes each step and compares the two whole states
(`dev.walk`). Only the SQL backend uses this machine, because it has no twin (derived/harness.py).

LYCHGATE_GRAPH_EXAMPLES is the number of paths tried on each graph (25), for long runs at night.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Any

import hypothesis.strategies as st
from hypothesis import HealthCheck, Phase, settings
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

from dev.walk.compare import EngineBinding
from dev.walk.graph import Graph

STEPS = 60
PICKS = 100  # edges of one name that a rule can tell apart


class Paths:
    """What a machine of one graph did, over all its examples."""

    def __init__(self) -> None:
        self.edges: set[tuple[int, str, int]] = set()


def examples() -> int:
    """How many paths to try."""
    return int(os.environ.get("LYCHGATE_GRAPH_EXAMPLES", "25"))


def run(graph: Graph, side: EngineBinding, shrinks: bool = True) -> Paths:
    """Let Hypothesis choose paths. Raise what the engine's side raises on the shortest one."""
    paths = Paths()
    run_state_machine_as_test(
        machine_of(graph, side, paths),
        settings=settings(
            max_examples=examples(),
            stateful_step_count=STEPS,
            deadline=None,
            database=None,
            derandomize=True,
            print_blob=False,
            phases=(Phase.generate, Phase.shrink) if shrinks else (Phase.generate,),
            suppress_health_check=list(HealthCheck),
        ),
    )
    return paths


def machine_of(graph: Graph, side: EngineBinding, paths: Paths) -> type[RuleBasedStateMachine]:
    """The machine's class: one rule for each action of the graph."""
    actions = sorted({action for out in graph.edges for action, _ in out})
    rules = {action: _rule(action) for action in actions}
    return type("Paths", (_Machine,), {**rules, "bound": (graph, side, paths)})


class _Machine(RuleBasedStateMachine):
    bound: tuple[Graph, EngineBinding, Paths]

    def __init__(self) -> None:
        super().__init__()
        self.graph, self.side, self.paths = self.bound
        self.state = -1
        self.world: Any = None

    @initialize(pick=st.integers(0, PICKS - 1))
    def begin(self, pick: int) -> None:
        self.start(pick)

    @precondition(lambda self: self.is_at_an_end())
    @rule(pick=st.integers(0, PICKS - 1))
    def begin_again(self, pick: int) -> None:
        """Where nothing is possible any more another path begins."""
        self.world.close()
        self.start(pick)

    def is_at_an_end(self) -> bool:
        return not any(target != self.state for _, target in self.graph.edges[self.state])

    def start(self, pick: int) -> None:
        starts = self.graph.initial
        self.state = starts[pick % len(starts)]
        self.world = self.side.world(self.state)

    def edges(self, action: str) -> list[int]:
        """Where the edges of that name lead. A self-loop changes nothing and is no step."""
        if self.state < 0:
            return []
        out = self.graph.edges[self.state]
        return [target for name, target in out if name == action and target != self.state]

    def follow(self, action: str, pick: int) -> None:
        targets = self.edges(action)
        target = targets[pick % len(targets)]
        self.paths.edges.add((self.state, action, target))
        self.world.step(self.state, action, target)
        self.state = target

    @invariant()
    def both_are_in_the_same_state(self) -> None:
        if self.state >= 0:
            self.world.compare(self.state)

    def teardown(self) -> None:
        if self.world is not None:
            self.world.close()


def _rule(action: str) -> Callable[..., None]:
    def take(self: _Machine, pick: int) -> None:
        self.follow(action, pick)

    take.__name__ = action
    enabled = precondition(lambda self: bool(self.edges(action)))
    made: Callable[..., None] = enabled(rule(pick=st.integers(0, PICKS - 1))(take))
    return made
