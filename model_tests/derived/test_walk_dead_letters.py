"""The walk along the graph of DeadTasks accepts the core, and notices bugs that are put into it."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from derived.mismatch import mismatch_of
from dev.walk import graph
from dev.walk.dead_letters import DeadLettersBinding
from dev.walk.tour import walk
from lychgate.core import dead_letters, lines
from lychgate.core.dead_letters import DeadLetters
from lychgate.core.lock import LockFile
from lychgate_tools.check.manifest import config_of
from lychgate_tools.check.spec_dir import own_spec


@pytest.fixture(scope="module")
def binding() -> DeadLettersBinding:
    config = config_of(own_spec(), "DeadTasksTiny")
    return DeadLettersBinding(graph.load(own_spec().modules(), "MCDeadTasks", config), config)


def test_the_core_takes_every_edge(binding: DeadLettersBinding) -> None:
    assert mismatch_of(walk(binding.graph, binding)) == ""


@pytest.mark.parametrize(
    ("owner", "name", "broken", "expected_call"),
    [
        (LockFile, "set_dirty", lambda self: None, "overwrite"),
        (LockFile, "set_clean", lambda self: None, "overwrite"),
        (LockFile, "is_clean", lambda self: True, "read"),
        (LockFile, "close", lambda self: None, "close"),
        (DeadLetters, "_repair_tail", lambda self, live: None, "status"),
        (dead_letters, "write_all", lambda fs, fd, data: data and fs.append(fd, data), "append"),
        (lines, "read_exactly", lambda fs, fd, offset, size: fs.read(fd, offset, size), "read"),
    ],
)
def test_the_walk_names_the_system_call_that_a_bug_leaves_out(
    binding: DeadLettersBinding,
    owner: object,
    name: str,
    broken: Callable[..., object],
    expected_call: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(owner, name, broken)
    message = mismatch_of(walk(binding.graph, binding))
    assert f'- model  next call of w1.f1: <<"{expected_call}"' in message
