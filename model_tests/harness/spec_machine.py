"""Model-based testing with a Hypothesis machine that has a rule for each action of a TLA+ module.

TLC's state graph says which steps are allowed, and which state follows. A rule takes the same step
in the real code, and invariants compare the code with `self.state`. Nothing here or in a machine
models a protocol again.

    class Counter(SpecMachine):
        sets = {"worker": "Workers"}  # the TLA+ set of each parameter of a rule

        def set_up(self) -> None:
            self.counter = RealCounter(buffer_bytes=self.draw(1, 4096))

        @action
        def count_up(self, worker: str) -> None: ...  # follows the edges of CountUp(w)

        @invariant()
        def matches_the_specification(self) -> None:
            self.compare("count", self.counter.value(), self.state["count"])

A failure must show both sides, which a bare `assert` does only under pytest. So use `compare` for a
variable of the specification, and `expect` for any other value, such as the result of a call.

A specification leaves out what must not matter, such as the size of a record. A machine draws such
details from `self.random`. `walk.py` runs a machine.

The engine makes its own decisions, so a machine steers it from outside. To get a certain claim or
heartbeat, it moves the engine's clock. Sizes for which the engine has no option, such as those of
its buffers and of a full write-ahead log, are constants that the machine makes smaller. The path of
a store is fixed, and only the queue's machine draws the prefix and the retention period of `Disk`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from functools import cache, wraps
from inspect import getmembers, signature
from random import Random
from typing import Any, ClassVar, cast

from hypothesis import reject, stateful
from hypothesis import strategies as st

from lychgate_tools.tlc import cfg
from lychgate_tools.tlc.values import parse
from model_tests.harness import graph

Rule = Callable[..., None]

NEXT_STATE = "next_state"
"""The last parameter of a rule whose action can lead to several states. It numbers one."""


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


class Model:
    """The state graph of a TLC model, with its edges as calls of the rules of one machine."""

    def __init__(self, machine: type[SpecMachine], name: str) -> None:
        self.name = name

        # `action` marks each rule with the names of its parameters.
        rules = getmembers(machine, lambda member: hasattr(member, "parameters"))
        self._parameters: dict[str, list[str]] = {rule: method.parameters for rule, method in rules}
        self.rules = list(self._parameters)

        signatures = {}
        for rule, parameters in self._parameters.items():
            sets = [machine.sets[parameter] for parameter in parameters if parameter != NEXT_STATE]
            signatures[action_of(rule)] = sets
        module, self._config = graph.source_of(name)
        self.graph = graph.load(module, self._config, signatures)
        [self.initial] = self.graph.initial

        self._call = cache(self._parse)
        self._constants: dict[str, Any] = {}
        self.edges = [[self._edge(*edge) for edge in outgoing] for outgoing in self.graph.edges]
        """The steps that each state allows, including those that change nothing."""

        # A breadth-first search finds the last state and edge of a shortest path to each state.
        self._reached_by: dict[int, tuple[int, Edge]] = {}
        self.states = [self.initial]
        """The states, in the order of their distance from the initial one."""
        self.states_by_rule: dict[str, list[int]] = {}
        for state in self.states:
            for rule in dict.fromkeys(edge.rule for edge in self.edges[state]):
                self.states_by_rule.setdefault(rule, []).append(state)
            for edge in self.edges[state]:
                if edge.target != self.initial and edge.target not in self._reached_by:
                    self._reached_by[edge.target] = state, edge
                    self.states.append(edge.target)

    def constant(self, name: str) -> Any:
        """Return the value that the model's configuration gives to a constant."""
        if name not in self._constants:
            self._constants[name] = parse(cfg.constant(self._config, name))
        return self._constants[name]

    def allowed(self, state: int, rule: str) -> list[Edge]:
        """Return the steps that the specification allows for a rule in a state."""
        return [edge for edge in self.edges[state] if edge.rule == rule]

    def path_to(self, state: int) -> list[Edge]:
        """Return a shortest path from the initial state."""
        path = []
        while state != self.initial:
            state, edge = self._reached_by[state]
            path.append(edge)
        return path[::-1]

    def _edge(self, label: str, target: int) -> Edge:
        rule, arguments = self._call(label)
        if NEXT_STATE in self._parameters[rule]:
            arguments = arguments | {NEXT_STATE: target}
        return Edge(rule, arguments, target)

    def _parse(self, label: str) -> tuple[str, dict[str, Any]]:
        """Return the rule and the keyword arguments that the label of an edge stands for."""
        name, arguments = label.split(" ", 1)
        [rule] = [rule for rule in self._parameters if action_of(rule) == name]
        values = cast(tuple[Any, ...], parse(arguments))
        return rule, dict(zip(self._parameters[rule], values, strict=False))


@cache
def load(machine: type[SpecMachine], name: str) -> Model:
    """Return the model of this name in our specification. TLC runs only if it has changed."""
    return Model(machine, name)


def action_of(rule: str) -> str:
    return rule.title().replace("_", "")


def expect(real: object, specified: object, mistake: str) -> None:
    """Fail with the mistake and both values, unless the code has the specified value."""
    if real == specified:
        return
    raise AssertionError(f"{mistake}\n  engine:        {real!r}\n  specification: {specified!r}")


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
    the state before it. The arguments must decide which state follows, if need be by `NEXT_STATE`.
    """

    def edges(self: SpecMachine) -> list[Edge]:
        return self.allowed(method.__name__)

    def allowed(name: str) -> st.SearchStrategy[Any]:
        values = st.runner().map(lambda self: [edge.arguments[name] for edge in edges(self)])
        return values.flatmap(st.sampled_from)

    _, *parameters = signature(method).parameters
    strategies: dict[str, Any] = {name: allowed(name) for name in parameters}

    @wraps(method)
    def follow_edge(self: SpecMachine, **arguments: Any) -> None:
        fitting = [edge for edge in edges(self) if edge.arguments == arguments]
        if not fitting:  # Each argument is allowed, but not this combination of them.
            reject()
        assert len(fitting) == 1, f"{method.__name__} needs a parameter that decides what follows"

        [edge] = fitting
        self.taken.append(edge)
        self.before = self.state
        self.state = State(self.model.graph, edge.target)
        method(self, **arguments)

    vars(follow_edge)["parameters"] = parameters  # `Model` finds the rules by this attribute.
    as_rule: Callable[[Rule], Rule] = stateful.rule(**strategies)
    return stateful.precondition(lambda self: bool(edges(self)))(as_rule(follow_edge))


@st.composite
def _paths(draw: st.DrawFn) -> list[Edge]:
    """Draw an action, a state that allows it, and the path through that state and that action."""
    # This limit seldom cuts a path short, but it lets Hypothesis shrink one to the step that fails.
    limit = draw(st.sampled_from(range(1000)))
    model: Model = draw(st.runner()).model
    rule = draw(st.sampled_from(list(model.states_by_rule)))
    state = draw(st.sampled_from(model.states_by_rule[rule]))
    last = draw(st.sampled_from(model.allowed(state, rule)))
    return [*model.path_to(state), last][:limit]


class SpecMachine(stateful.RuleBasedStateMachine):
    """The base of a machine whose rules are the actions of a TLA+ module."""

    sets: ClassVar[Mapping[str, str]] = {}

    def __init__(self, model: Model) -> None:
        super().__init__()
        self.model = model
        self.before = self.state = State(model.graph, model.initial)
        self.taken: list[Edge] = []
        self.clean_up = ExitStack()

    def set_up(self) -> None:
        """Build the real code in the initial state, and tell `clean_up` how to end it."""

    @stateful.initialize(random=st.randoms(), path=_paths())
    def start_with(self, random: Random, path: list[Edge]) -> None:
        """Begin deep in the graph. Random rules alone crash so often that they get nowhere."""
        self.random = random
        self._seed_of_checks = random.getrandbits(16)
        self.set_up()
        for edge in path:
            self.take(edge)
            self.check()

    @stateful.precondition(lambda self: not self.model.edges[self.state.number])
    @stateful.rule()
    def rest(self) -> None:
        """Do nothing. The behaviour has ended, but Hypothesis needs a rule to choose."""

    def teardown(self) -> None:
        self.clean_up.close()

    def draw(self, minimum: int, maximum: int) -> int:
        """Draw a size or a duration. Each order of magnitude between the bounds is as likely."""
        bits = self.random.randint(0, (maximum - minimum).bit_length())
        return minimum + self.random.randint(0, min(2**bits - 1, maximum - minimum))

    def random_for_check(self) -> Random:
        """Return random numbers for an invariant, which must not draw from `self.random`.

        A replay with more invariants would otherwise get other details than the run that failed.
        """
        return Random(f"{self._seed_of_checks} {len(self.taken)}")

    def allowed(self, rule: str) -> list[Edge]:
        """Return the steps that the specification allows for a rule now."""
        return self.model.allowed(self.state.number, rule)

    def take(self, edge: Edge) -> None:
        getattr(self, edge.rule)(**edge.arguments)

    @property
    def last_action(self) -> str:
        return action_of(self.taken[-1].rule) if self.taken else "Init"

    def compare(self, variable: str, real: object, specified: object) -> None:
        """Fail with the last step and both values, unless the code has the specified value."""
        assert real == specified, (
            f"after {self.last_action}, {variable} is {real} in the engine, "
            f"but {specified} in the specification"
        )

    def check(self) -> None:
        for invariant in _invariants(type(self)):
            invariant(self)


@cache
def _invariants(machine: type) -> list[Rule]:
    marked = getmembers(machine, lambda member: hasattr(member, stateful.INVARIANT_MARKER))
    return [method for _, method in marked]
