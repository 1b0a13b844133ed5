"""The harness of the machines that are twins of a TLA+ module.

TLC's state graph says which steps are allowed, and which state follows. A machine has one rule for
each action, which takes the same step in the real code, and invariants that compare the code with
`self.state`. Nothing here or there models a protocol again.

    class Counter(Twin):
        sets = {"worker": "Workers"}  # the TLA+ set of each parameter of a rule

        @action
        def count_up(self, worker: str) -> None: ...  # follows the edges of CountUp(w)

        @invariant()
        def matches_the_specification(self) -> None:
            assert self.real_count() == self.state["count"]

`run_examples` lets Hypothesis choose the rules, and `walk_every_edge` takes each edge at least once
with the same class. `./dev walk` does that for the machines in `dev.walk.bindings.MACHINES`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache, wraps
from inspect import getmembers, signature
from typing import Any, ClassVar, NamedTuple, cast

from hypothesis import HealthCheck, reject, settings, stateful
from hypothesis import strategies as st

from dev.walk import graph, tour
from dev.walk.compare import EngineBinding
from lychgate_tools.check import manifest
from lychgate_tools.check.spec_dir import Spec, own_spec
from lychgate_tools.tlc.values import parse

Rule = Callable[..., None]

THEN = "then"
"""A rule has this last parameter if its action can lead to several states. It numbers one."""


@dataclass(frozen=True, eq=False)
class Edge:
    """A step of the specification, which prints as the call of its rule."""

    rule: str
    arguments: Mapping[str, Any]
    target: int

    def __repr__(self) -> str:
        arguments = ", ".join(f"{name}={value!r}" for name, value in self.arguments.items())
        return f"{self.rule}({arguments})"

    def _repr_pretty_(self, printer: Any, cycle: bool) -> None:
        printer.text(repr(self))


class Model(EngineBinding):
    """The state graph of a TLC model, with its edges as calls of the rules of one machine."""

    def __init__(self, machine: type[Twin], spec: Spec, name: str) -> None:
        [model] = manifest.load(spec).chosen([name], "")
        config = spec.config(model.config)
        self._machine = machine
        self._parameters = {
            name: method.parameters
            for name, method in getmembers(machine, lambda it: hasattr(it, "parameters"))
        }
        self.rules = {rule.title().replace("_", ""): rule for rule in self._parameters}
        signatures = {
            action: [machine.sets[it] for it in self._parameters[rule] if it != THEN]
            for action, rule in self.rules.items()
        }
        super().__init__(graph.load(spec.modules(), model.module, config, signatures), config)
        self.name = name
        self.config = config
        self._calls: dict[str, tuple[str, dict[str, Any]]] = {}
        self._edges: dict[int, dict[str, list[Edge]]] = {}
        self._reached_by = tour.shortest_ways(self.graph, self.starts())
        self.states_by_action: dict[str, list[int]] = {}
        """For each action, the states that allow it. Those near the initial state come first."""
        for state in self._reached_by:
            for action in dict.fromkeys(it.split()[0] for it, _ in self.graph.edges[state]):
                self.states_by_action.setdefault(self.rules[action], []).append(state)

    def edge(self, label: str, target: int) -> Edge:
        if label not in self._calls:
            action, arguments = label.split(" ", 1)
            rule, values = self.rules[action], cast(tuple[Any, ...], parse(arguments))
            self._calls[label] = rule, dict(zip(self._parameters[rule], values, strict=False))
        rule, given = self._calls[label]
        then = {THEN: target} if THEN in self._parameters[rule] else {}
        return Edge(rule, given | then, target)

    def edges(self, state: int, rule: str) -> list[Edge]:
        """Return the steps that the specification allows for a rule in a state."""
        if state not in self._edges:
            by_rule = self._edges[state] = {}
            for label, target in self.graph.edges[state]:
                edge = self.edge(label, target)
                by_rule.setdefault(edge.rule, []).append(edge)
        return self._edges[state].get(rule, [])

    def way_to(self, state: int) -> list[Edge]:
        """Return a shortest way from the initial state."""
        way = []
        while step := self._reached_by[state]:
            state, label, target = step
            way.append(self.edge(label, target))
        return way[::-1]

    def starts(self) -> list[int]:
        assert len(self.graph.initial) == 1, "a machine can begin in only one state"
        return self.graph.initial

    def world(self, state: int) -> _Walker:
        return _Walker(self._machine(self))


@cache
def load(machine: type[Twin], name: str) -> Model:
    """Return the model of this name in our specification. TLC runs only if it has changed."""
    return Model(machine, own_spec(), name)


class State(Mapping[str, Any]):
    """The values of the variables in one state, as `lychgate_tools.tlc.values` describes them."""

    def __init__(self, states: graph.Graph, number: int) -> None:
        self._graph = states
        self.number = number

    def __getitem__(self, variable: str) -> Any:
        return self._graph.value(self.number, variable)

    def __iter__(self) -> Iterator[str]:
        return iter(self._graph.variables)

    def __len__(self) -> int:
        return len(self._graph.variables)


def action(method: Rule) -> Rule:
    """Make a rule that follows the edges of the action with the same name, in CamelCase.

    While the method runs, `self.state` is already the state after the step, and `self.before` is
    the state before it. The arguments must decide which state follows, if need be by `THEN`.
    """

    def edges(self: Twin) -> list[Edge]:
        return self.model.edges(self.state.number, method.__name__)

    def allowed(name: str) -> st.SearchStrategy[Any]:
        values = st.runner().map(lambda self: [edge.arguments[name] for edge in edges(self)])
        return values.flatmap(st.sampled_from)

    _, *parameters = signature(method).parameters
    strategies: dict[str, Any] = {name: allowed(name) for name in parameters}

    @wraps(method)
    def follow_edge(self: Twin, **arguments: Any) -> None:
        targets = [edge.target for edge in edges(self) if edge.arguments == arguments]
        if not targets:  # Each argument is allowed, but not this combination of them.
            reject()
        assert len(targets) == 1, f"{method.__name__} needs a parameter that decides what follows"
        self.taken.append((self.state.number, method.__name__, targets[0]))
        self.before, self.state = self.state, State(self.model.graph, targets[0])
        method(self, **arguments)

    vars(follow_edge)["parameters"] = parameters
    as_rule: Callable[[Rule], Rule] = stateful.rule(**strategies)
    return stateful.precondition(lambda self: bool(edges(self)))(as_rule(follow_edge))


@st.composite
def _ways(draw: st.DrawFn) -> list[Edge]:
    """Draw an action, a state that allows it, and the way through that state and that action."""
    # This limit seldom cuts a way short, but it lets Hypothesis shrink one to the step that fails.
    limit = draw(st.sampled_from(range(1000)))
    model: Model = draw(st.runner()).model
    rule = draw(st.sampled_from(list(model.states_by_action)))
    state = draw(st.sampled_from(model.states_by_action[rule]))
    return [*model.way_to(state), draw(st.sampled_from(model.edges(state, rule)))][:limit]


class Twin(stateful.RuleBasedStateMachine):
    """The base of a machine whose rules are the actions of a TLA+ module."""

    sets: ClassVar[Mapping[str, str]] = {}

    def __init__(self, model: Model) -> None:
        super().__init__()
        self.model = model
        self.before = self.state = State(model.graph, model.starts()[0])
        self.taken: list[tuple[int, str, int]] = []

    @stateful.initialize(way=_ways())
    def follow(self, way: list[Edge]) -> None:
        """Begin deep in the graph. Random rules alone crash so often that they get nowhere."""
        for edge in way:
            self.take(edge)
            self.check()

    @stateful.precondition(lambda self: not self.model.graph.edges[self.state.number])
    @stateful.rule()
    def rest(self) -> None:
        """The behaviour has ended, but Hypothesis needs a rule that it can choose."""

    def take(self, edge: Edge) -> None:
        getattr(self, edge.rule)(**edge.arguments)

    def check(self) -> None:
        for invariant in _invariants(type(self)):
            invariant(self)


@cache
def _invariants(machine: type) -> list[Rule]:
    marked = getmembers(machine, lambda it: hasattr(it, stateful.INVARIANT_MARKER))
    return [method for _, method in marked]


class _Walker:
    """A machine as the tour over every edge drives it."""

    def __init__(self, machine: Twin) -> None:
        self._machine = machine

    def step(self, source: int, action: str, target: int) -> None:
        self._machine.take(self._machine.model.edge(action, target))

    def compare(self, state: int) -> None:
        self._machine.check()

    def close(self) -> None:
        self._machine.teardown()


class Share(NamedTuple):
    """How many of the edges of a model a run has taken. Edges that change nothing do not count."""

    model: str
    taken: int
    edges: int
    actions: Mapping[str, Mapping[str, int]] = {}
    """After random examples, this has the numbers "taken" and "edges" for each action."""

    def __str__(self) -> str:
        share = f"{self.taken / self.edges:.1%}"
        return f"The machine took {self.taken:,} of {self.edges:,} edges of {self.model} ({share})."


def run_examples(machine: type[Twin], name: str, examples: int, **options: Any) -> Share:
    """Let Hypothesis run a machine on a model. `options` are further settings of Hypothesis."""
    model = load(machine, name)
    taken: list[tuple[int, str, int]] = []

    def new_machine() -> Twin:
        twin = machine(model)
        twin.taken = taken
        return twin

    stateful.run_state_machine_as_test(
        cast(type[Twin], new_machine),  # Hypothesis takes any function that makes a machine.
        settings=settings(
            max_examples=examples,
            stateful_step_count=10,
            deadline=None,
            database=None,
            suppress_health_check=[HealthCheck.too_slow, HealthCheck.filter_too_much],
            **options,
        ),
    )
    edges = {
        (source, label.split()[0], target)
        for source, out in enumerate(model.graph.edges)
        for label, target in out
        if target != source
    }
    moves = Counter(rule for source, rule, target in set(taken) if target != source)
    actions = {
        action: {"taken": moves[model.rules[action]], "edges": count}
        for action, count in Counter(action for _, action, _ in edges).items()
    }
    return Share(name, moves.total(), len(edges), actions)


def walk_every_edge(machine: type[Twin], name: str) -> Share:
    """Take every edge of a model. Raise `AssertionError` with the steps that lead to a failure."""
    model = load(machine, name)
    result = tour.walk(model.graph, model)
    if result.failure is not None:
        path, message = result.failure
        steps = [repr(model.edge(label, target)) for _, label, target in path]
        raise AssertionError("\n  ".join([f"{message}\nThe steps were:", *steps]))
    assert result.complete
    return Share(name, result.walked, result.edges)
