"""Runs of a machine along every edge of a state graph, or along edges that Hypothesis chooses.

Running code cannot be copied, so the walk reaches a state by replaying a path to it. An edge from a
state to itself counts like any other, because it is a call that must change nothing.
"""

from __future__ import annotations

import traceback
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from random import Random
from typing import NamedTuple

import pytest

from model_tests.harness.search import run_machine
from model_tests.harness.spec_machine import Edge, Model, SpecMachine, action_of, load

DETOUR_MAX = 30
"""A path takes at most this many known edges in a row, to get to one that was not yet taken."""

STEPS_MAX = 100
"""A path ends this many steps after its first new edge, because long runs get slow."""

SEEDS_MAX = 30
"""The shortest path to a step that has failed is tried with this many other sets of details."""

SHORTCUTS_MAX = 100
"""If none of those fails, this many shortcuts are tried on the path that has failed."""

FAILURES = (Exception, pytest.fail.Exception)
"""A machine fails with these. The second comes from `pytest.raises`, and is no `Exception`."""


class Difference(AssertionError):
    """The code has differed from the specification, or raised an error, in the last of `steps`."""

    def __init__(self, error: BaseException, steps: list[Edge]) -> None:
        lines = [_describe(error), "The steps were:"]
        lines += [f"  {step!r}" for step in steps]
        super().__init__("\n".join(lines))
        self.mistake = lines[0].partition("\n")[0]  # The values of `expect` follow this line.
        self.steps = steps
        self.__cause__ = error


class Coverage(NamedTuple):
    """For each action, how many of its edges a run has taken, and how many the model has."""

    taken: Counter[str]
    edges: Counter[str]


def walk_every_edge(
    machine: type[SpecMachine], name: str, shard: int = 0, shards: int = 1
) -> Coverage:
    """Take every edge of a model, or raise `Difference`. Each path draws other details.

    Several processes can divide the paths, each with its own number `shard` out of `shards`. An
    edge counts for the process that has the first path with it.
    """
    model = load(machine, name)
    checked: set[Edge] = set()  # Some process checks the invariants after each of these edges.
    own: set[Edge] = set()

    for seed, path in enumerate(paths(model)):
        if seed % shards != shard:
            checked.update(path)
            continue
        own.update(edge for edge in path if edge not in checked)
        found = follow(machine(model), path, Random(seed), checked)
        if found:
            raise _first_difference(machine, model, found, seed)
    return _coverage(model, own)


def _first_difference(
    machine: type[SpecMachine], model: Model, found: Difference, seed: int
) -> Difference:
    """Replay a failed path with all invariants, and return the earliest step that differs.

    The walk checks no invariants after an edge that it knows, so it may notice a bug many steps
    too late. The shortest path to the step that differs often fails too, and is easier to read.
    """
    found = follow(machine(model), found.steps, Random(seed)) or found
    if len(found.steps) < 2:
        return found

    *_, previous, last = found.steps
    shortest = [*model.path_to(previous.target), last]
    if shorter := follow(machine(model), shortest, Random(seed)):
        return shorter

    # The bug may need certain details, such as one error code, which this seed now draws elsewhere.
    for other_seed in range(SEEDS_MAX):
        shorter = follow(machine(model), shortest, Random(other_seed))
        if shorter and shorter.mistake == found.mistake:
            return shorter
    return _shortened(machine, model, found, seed)


def _shortened(
    machine: type[SpecMachine], model: Model, found: Difference, seed: int
) -> Difference:
    """Replace random parts of a failed path by shorter ones, as long as the same mistake shows."""
    random = Random(seed)
    for _ in range(SHORTCUTS_MAX):
        steps = found.steps
        states = [model.initial, *(edge.target for edge in steps)]
        begin, end = sorted(random.choices(range(len(steps)), k=2))
        shortcut = _path_to_nearest(model, states[begin], states[end].__eq__, end - begin - 1)
        if shortcut is None or begin == end:
            continue

        shorter = follow(machine(model), [*steps[:begin], *shortcut, *steps[end:]], Random(seed))
        if shorter and shorter.mistake == found.mistake:
            found = shorter
    return found


def follow(
    machine: SpecMachine, path: list[Edge], random: Random, checked: set[Edge] | None = None
) -> Difference | None:
    """Take the steps of a path, and return how the code differs from the specification, or None.

    The invariants are checked after each step that is not yet in `checked`.
    """
    try:
        machine.start_with(random=random, path=[])
        machine.check()
        for edge in path:
            machine.take(edge)
            if checked is None:
                machine.check()
            elif edge not in checked:
                machine.check()
                checked.add(edge)
    except FAILURES as error:
        return Difference(error, machine.taken)
    finally:
        machine.teardown()
    return None


def paths(model: Model) -> Iterator[list[Edge]]:
    """Yield paths from the initial state that together contain every edge."""
    # Edges are taken from the end of each list, so those that stay in a state go before the others.
    untried = [
        sorted(out[::-1], key=lambda edge: edge.target == state)  # noqa: C415 (ties count)
        for state, out in enumerate(model.edges)
    ]

    for first in model.states:
        while untried[first]:
            yield _path_through(model, first, untried)


def _path_through(model: Model, state: int, untried: list[list[Edge]]) -> list[Edge]:
    """Return a path to `state` that goes on along new edges, which it removes from `untried`."""
    path = model.path_to(state)
    length_max = len(path) + STEPS_MAX
    while len(path) < length_max:
        detour = _path_to_nearest(model, state, lambda near: bool(untried[near]), DETOUR_MAX)
        if detour is None:
            break
        if detour:
            path += detour
            state = detour[-1].target

        edge = untried[state].pop()
        path.append(edge)
        state = edge.target
    return path


def _path_to_nearest(
    model: Model, state: int, is_goal: Callable[[int], bool], length_max: int
) -> list[Edge] | None:
    """Return a shortest path from a state to a goal, or None if that is longer than allowed."""
    shortest_paths: dict[int, list[Edge]] = {state: []}
    found = [state]
    for near in found:  # The list grows meanwhile, which makes this a breadth-first search.
        if is_goal(near):
            return shortest_paths[near]
        if len(shortest_paths[near]) >= length_max:
            continue
        for edge in model.edges[near]:
            if edge.target not in shortest_paths:
                shortest_paths[edge.target] = [*shortest_paths[near], edge]
                found.append(edge.target)
    return None


def run_examples(
    machine: type[SpecMachine],
    name: str,
    examples: int,
    runs: list[SpecMachine] | None = None,
    *,
    shrinks: bool = True,
    repeatable: bool = False,
) -> Coverage:
    """Let Hypothesis run a machine on a model, and raise the failure that it has shrunk.

    The machine of each example is appended to `runs`.
    """
    model = load(machine, name)
    instances = [] if runs is None else runs

    def new_machine() -> SpecMachine:
        instances.append(machine(model))
        return instances[-1]

    run_machine(
        new_machine,
        f"{machine.__name__}_{name}",
        examples=examples,
        steps=10,
        shrinks=shrinks,
        repeatable=repeatable,
    )
    return _coverage(model, {edge for instance in instances for edge in instance.taken})


def _coverage(model: Model, taken: Iterable[Edge]) -> Coverage:
    def by_action(edges: Iterable[Edge]) -> Counter[str]:
        return Counter(action_of(edge.rule) for edge in edges)

    return Coverage(by_action(taken), by_action(edge for out in model.edges for edge in out))


def _describe(error: BaseException) -> str:
    """Describe a failure. Unless it is an assertion with a message, also say where it arose."""
    if isinstance(error, AssertionError) and str(error):
        return str(error)
    where = traceback.extract_tb(error.__traceback__)[-1]
    return f"{error!r} in {where.name}, line {where.lineno} of {where.filename}: {where.line}"
