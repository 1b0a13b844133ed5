"""Hypothesis on paths through state graphs, those of models too large to tour among them."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache

import pytest

from derived import sample
from derived.graph_machine import Paths, run
from dev.walk import bindings
from dev.walk import graph as graphs
from dev.walk.compare import EngineBinding, Mismatch
from dev.walk.graph import Graph
from lychgate.delivery.programs import lock
from lychgate.disk import dead_tasks
from lychgate_tools.check.manifest import config_of
from lychgate_tools.check.spec_dir import in_words, locate
from lychgate_tools.tlc import cfg

WALKS = 6

LONG = """---- MODULE MC_Long ----
EXTENDS MCDeadTasks
LongPlan == [n \\in 1..10 |-> Any(Records)]
LongBudget == [faults |-> 4, kills |-> 2, crashes |-> 1, remounts |-> 1, fails |-> 3, forks |-> 1,
               meddles |-> 1]
====
"""
LONG_DEAD = {
    '{"f1"}': '{"f1", "f2"}',
    "MaxTries = 1": "MaxTries = 4",
    "PlanPair3": "LongPlan",
    "KillFailCrash": "LongBudget",
    "TwoLockFds": "ThreeLockFds",
}


def changed(config: str, changes: dict[str, str]) -> str:
    """A model file of the spec with larger numbers."""
    for old, new in changes.items():
        assert old in config, old
        config = config.replace(old, new)
    return config


@cache
def model(name: str) -> tuple[dict[str, str], str, str]:
    """Modules, root and model file of a model that TLC could search for days."""
    spec = locate()
    modules = in_words(spec.modules())
    config = changed(config_of(spec, "DeadTasksFull"), LONG_DEAD)
    return {**modules, "MC_Long": LONG}, "MC_Long", config


SIDES = {"dead": "MCDeadTasks"}


@cache
def sample_of(name: str) -> sample.Sample:
    modules, root, config = model(name)
    return sample.load(modules, root, config, WALKS)


@contextmanager
def side_of(name: str) -> Iterator[tuple[sample.Sample, EngineBinding]]:
    found, (_, _, config) = sample_of(name), model(name)
    with bindings.constants(config):
        yield found, bindings.SIDES[SIDES[name]](found.graph, config)


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(SIDES))
def test_paths_of_models_too_large_to_tour(name: str) -> None:
    """D10-D32: whatever path Hypothesis takes, engine and model stay together."""
    with side_of(name) as (found, side):
        paths = run(found.graph, side, found.expanded)
    assert len(paths.edges) > 300
    assert len({action for _, action, _ in paths.edges}) >= 12


# --- injected differences ------------------------------------------------------------------------

SMALL = changed(
    config_of(locate(), "DeadTasks"),
    {"PlanAny2": "PlanAddRemove", "KillFailCrash": "NoFaults", '{"f1"}': '{"f1", "f2"}'},
)


@cache
def small() -> Graph:
    """An add and a remove by the two fibers of a worker, in any order."""
    modules = locate().modules()
    return graphs.load(modules, "MCDeadTasks", cfg.parse(SMALL).checking(frozenset()))


def small_run() -> Paths:
    graph = small()
    with bindings.constants(SMALL):
        return run(graph, bindings.SIDES["MCDeadTasks"](graph, SMALL))


def test_paths_of_a_small_model() -> None:
    """Control of the injected differences: with the engine as it is there is none (D10, D12)."""
    assert len({action for _, action, _ in small_run().edges}) >= 16


async def nothing(*args: object) -> None:
    """In the place of a step that is left out."""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "name", "shortest"),
    [
        (lock.StoreLock, "set_mark", "Restart Call OpenLock LockTry CheckLock ReadMark"),
        (
            dead_tasks.DeadStore,
            "_finish",
            "Restart Call OpenLock LockTry CheckLock ReadMark SetMark OpenData StatData ReadTail"
            " AppendRecord FsyncData CloseData",
        ),
    ],
)
def test_an_injected_difference_is_found_and_shrunk(
    owner: type, name: str, shortest: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """D9, D32: a step is left out; little is left beside the shortest path on which it shows."""
    monkeypatch.setattr(owner, name, nothing)
    paths = Paths()
    with pytest.raises(Mismatch, match="in the model"), bindings.constants(SMALL):
        graph = small()
        run(graph, bindings.SIDES["MCDeadTasks"](graph, SMALL), paths=paths)
    steps = iter(paths.last)
    assert all(step in steps for step in shortest.split()), "in this order"
    assert len(paths.last) <= len(shortest.split()) + 5, "the other fiber's call and its sleeps"
