"""Test the state graph and the walk along its edges, on small graphs that are written by hand.

`./dev walk` walks TLC's real graphs. These tests show that the walk takes every edge, and that it
reports a difference between the engine and the model.
"""

from __future__ import annotations

import gzip
from collections.abc import Mapping
from pathlib import Path
from unittest import mock

import pytest

from derived.mismatch import mismatch_of
from dev.walk import graph as graphs
from dev.walk.compare import EngineBinding, Mismatch
from dev.walk.graph import Graph
from dev.walk.tour import TourResult, walk
from lychgate_tools.tlc import toolchain
from lychgate_tools.tlc.values import Fn

DOT = r"""strict digraph DiskGraph {
7 [label="/\\ x = 1\n/\\ s = [ a |->\n    \"b\" ]",style = filled]
7 -> -8 [label="Step",color="black",fontcolor="black"];
-8 [label="/\\ x = 2\n/\\ s = [ a |->\n    \"b\" ]"];
-8 -> 7 [label="Back",color="black",fontcolor="black"];
-8 -> -8 [label="Stay",color="black",fontcolor="black"];
{rank = same; 7;}
}"""


def test_a_dump_is_read_with_wrapped_values_and_negative_numbers() -> None:
    """TLC wraps values at 80 columns, and names states by fingerprints that may be negative."""
    found = graphs.parse_dump(iter(DOT.splitlines(keepends=True)))
    assert found.variables == ("s", "x")
    assert [found.value(state, "x") for state in (0, 1)] == [1, 2]
    assert found.value(1, "s") == Fn([("a", "b")])
    assert found.initial == [0]
    assert found.edges == [[("Step", 1)], [("Back", 0), ("Stay", 1)]]


def test_a_damaged_cache_is_read_as_missing(tmp_path: Path) -> None:
    """A damaged cache file is read as missing, so that TLC computes the graph again."""
    found = graphs.parse_dump(iter(DOT.splitlines(keepends=True)))
    path = tmp_path / "graph.json.gz"
    graphs._write(path, found)
    assert graphs._read(path) == found
    whole = path.read_bytes()
    for cut in range(0, len(whole), 7):
        path.write_bytes(whole[:cut])
        assert graphs._read(path) is None
    path.write_bytes(gzip.compress(b'{"states": []}'))
    assert graphs._read(path) is None
    assert [p.name for p in tmp_path.iterdir()] == ["graph.json.gz"]


def test_a_damaged_cache_costs_another_run_of_tlc(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TLC runs again only if the cache is damaged, or a module that the model uses has changed."""
    runs: list[str] = []

    def run_tlc(modules: Mapping[str, str], root: str, *rest: object) -> Graph:
        runs.append(root)
        return graphs.parse_dump(iter(DOT.splitlines(keepends=True)))

    monkeypatch.setenv("TLA2TOOLS_JAR", str(toolchain.find_jar()))
    monkeypatch.setattr(toolchain, "cache_dir", lambda: tmp_path)
    monkeypatch.setattr(graphs, "_from_tlc", run_tlc)
    modules = {"Top": "EXTENDS Naturals,\n  Low", "Low": "B == INSTANCE Deep", "Deep": "1"}
    for _ in range(2):
        found = graphs.load({**modules, "Other": "1"}, "Top", "cfg")
    assert len(runs) == 1
    (path,) = tmp_path.iterdir()
    path.write_bytes(path.read_bytes()[:-9])
    assert graphs.load({**modules, "Other": "2"}, "Top", "cfg") == found and len(runs) == 2
    assert graphs.load(modules, "Top", "cfg") == found and len(runs) == 2
    graphs.load({**modules, "Deep": "2"}, "Top", "cfg")
    assert len(runs) == 3


class Recorder:
    """This fake engine records every edge that it takes, and rejects the action `refuses`."""

    def __init__(self, seen: set[tuple[int, str, int]], refuses: str = "") -> None:
        self.seen = seen
        self.refuses = refuses

    def step(self, source: int, action: str, target: int) -> None:
        if action == self.refuses:
            raise Mismatch(f"no {action} here")
        self.seen.add((source, action, target))

    def compare(self, state: int) -> None:
        pass

    def close(self) -> None:
        pass


class Recording(EngineBinding):
    """This binding records which edges the walk takes, and which states it builds."""

    rebuilds = frozenset(("Crash",))

    def __init__(
        self,
        seen: set[tuple[int, str, int]],
        refuses: str = "",
        starts: tuple[int, ...] = (0,),
    ) -> None:
        self.seen, self.refuses, self._starts = seen, refuses, starts
        self.built: list[int] = []

    def starts(self) -> list[int]:
        return list(self._starts)

    def world(self, state: int) -> Recorder:
        self.built.append(state)
        return Recorder(self.seen, self.refuses)


def test_a_walk_takes_every_edge() -> None:
    """The walk also reaches the edges at the end of long paths."""
    size = 40
    states = range(size)
    edges = [[("Next", (n + 1) % size), ("Jump", (n * 7 + 3) % size)] for n in states]
    graph = Graph(("x",), {"x": [str(n) for n in states]}, [(n,) for n in states], [0], edges)
    seen: set[tuple[int, str, int]] = set()
    done = walk(graph, Recording(seen))
    wanted = {(s, a, t) for s, out in enumerate(edges) for a, t in out if s != t}
    assert seen == wanted and done.complete and done.walked == done.edges == len(wanted)


def test_what_a_crash_leaves_is_built_once_for_all_its_edges() -> None:
    """No step of the engine leads to a crash state, so the walk builds that state directly."""
    edges = [[("Next", 1), ("Crash", 2)], [("Crash", 2)], [("Again", 0)]]
    graph = Graph(("x",), {"x": ["1", "2", "3"]}, [(0,), (1,), (2,)], [0], edges)
    seen: set[tuple[int, str, int]] = set()
    side = Recording(seen, starts=(0, 2))
    done = walk(graph, side)
    assert seen == {(0, "Next", 1), (2, "Again", 0)}
    assert done.complete and done.edges == done.walked == 4
    assert side.built[0] == 2 and len(side.built) == 3


def test_a_walk_ends_where_the_engine_differs_from_the_model() -> None:
    """The result contains the path to the failing step, and the difference."""
    graph = Graph(("x",), {"x": ["1", "2"]}, [(0,), (1,)], [0], [[("Good", 1)], [("Bad", 0)]])
    done = walk(graph, Recording(set(), refuses="Bad"))
    assert not done.complete
    assert done.failure == ([(0, "Good", 1), (1, "Bad", 0)], "no Bad here")


def test_an_exception_of_the_engine_is_reported_with_the_path_to_it() -> None:
    """A Python traceback alone would not say in which state of the model the engine failed."""

    class Breaks(Recorder):
        def step(self, source: int, action: str, target: int) -> None:
            raise AssertionError("a rule of the engine")

    side = Recording(set())
    graph = Graph(("x",), {"x": ["1", "2"]}, [(0,), (1,)], [0], [[("Step", 1)], []])
    with mock.patch.object(side, "world", lambda state: Breaks(set())):
        done = walk(graph, side)
    assert done.failure is not None and done.failure[0] == [(0, "Step", 1)]
    assert "AssertionError in step" in done.failure[1] and "a rule of the engine" in done.failure[1]


def test_a_broken_stub_does_not_count_as_a_mismatch() -> None:
    error = TypeError("takes 7 positional arguments but 8 were given")
    with pytest.raises(TypeError, match="7 positional arguments"):
        mismatch_of(TourResult(edges=1, failure=([], str(error)), error=error))
