"""Trace validation of a worker's thread against the state graph of spec/queue/OneThread.tla.

Unlike the steps of a task (`queue_history.py`), those of a thread are all visible, so nothing is
guessed.
"""

from __future__ import annotations

from functools import cache

from lychgate_tools.tlc.values import render
from model_tests.harness import graph
from model_tests.harness.queue_history import Rejected

_PLAIN = "MarkAlone BeginRun Finish IsRefused Leave Wait EndLease Stop EndGrace GiveUp Restart"
_SIGNATURES = {"Claim": ["Kinds"], "EndRun": ["Outcomes"], "Send": ["Outcomes"]}


@cache
def _model() -> tuple[graph.Graph, list[dict[str, int]]]:
    """Return the graph, and for each state a map from the labels of its edges to their targets."""
    signatures = {action: list[str]() for action in _PLAIN.split()} | _SIGNATURES
    states = graph.load(*graph.source_of("OneThread"), signatures)
    return states, [dict(out) for out in states.edges]


@cache
def _label(action: str, arguments: tuple[str, ...]) -> str:
    return f"{action} {render(arguments)}"


class ThreadLife:
    """The current state of one thread in the graph of OneThread.tla."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._graph, self._edges = _model()
        [self._state] = self._graph.initial

    def allows(self, action: str, *arguments: str) -> bool:
        return _label(action, arguments) in self._edges[self._state]

    def take(self, action: str, *arguments: str) -> None:
        """Take a step, or raise Rejected if the specification does not allow it now."""
        if not self.allows(action, *arguments):
            task = render(self._graph.value(self._state, "task"))
            phase = render(self._graph.value(self._state, "phase"))
            step = f"{action}({', '.join(arguments)})" if arguments else action
            reason = f"OneThread.tla does not allow {step} in {self._name}."
            raise Rejected(reason, f"task = {task}\nphase = {phase}")
        self._state = self._edges[self._state][_label(action, arguments)]
