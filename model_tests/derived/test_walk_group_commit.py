"""The state-graph test of group commit takes every edge, and notices a changed engine."""

from __future__ import annotations

from collections.abc import Callable
from unittest import mock

import pytest

from derived.mismatch import mismatch_of
from dev.walk import bindings
from dev.walk import graph as graphs
from dev.walk.group_commit import GroupCommitBinding
from dev.walk.tour import TourResult, walk
from lychgate.disk import turns
from lychgate.disk.turns import Turn
from lychgate_tools.check.spec_dir import locate

CONFIG = """SPECIFICATION Spec
CONSTANTS
  Callers = {"a", "b"}
  FaultMax = 2
"""

_TELL = Turn[str].tell_group


def _walk() -> TourResult:
    graph = graphs.load(locate().modules(), "GroupCommit", CONFIG)
    with bindings.constants(CONFIG):
        return walk(graph, GroupCommitBinding(graph, CONFIG))


def test_the_engine_takes_every_edge() -> None:
    """D41, D14: with leaders that fail, time out or are cancelled."""
    done = _walk()
    assert done.complete and done.edges > 100, done.failure


@pytest.mark.parametrize(
    ("owner", "name", "broken", "said"),
    [
        (turns, "_wake", lambda queue, turn: None, "still sleeps"),
        (Turn, "take_along", lambda turn, leader: False, "+ engine group"),
        (Turn, "tell_group", lambda turn, error=None: _TELL(turn), "+ engine answer of"),
        (Turn, "take_claim", lambda turn: turn.leader is not None, "does not end"),
    ],
    ids=["lost-wake-up", "no-sharing", "error-kept-secret", "no-time-out"],
)
def test_a_changed_engine_is_noticed(
    owner: object, name: str, broken: Callable[..., object], said: str
) -> None:
    """D41, D14."""
    with mock.patch.object(owner, name, broken):
        assert said in mismatch_of(_walk())
