"""Hold the suite's model of claims to TLC's state graph of Claims.tla.

Each state of the model stands for some states of the graph. In each state that the model can reach,
the test tries every call with every result, and both sides must arrive at the same states. So it
covers histories of any length, in which calls follow each other and any of them may meet a fault.

Claims.tla has no clock, so `Timers` says when a task becomes due, when a worker becomes stale,
when a fixed lease ends, and by when a sweep must have happened. No other rule is repeated here.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from dataclasses import replace
from functools import cache
from itertools import combinations, product
from typing import Any, NamedTuple

import pytest

from lychgate_conformance.contract import linearizability
from lychgate_conformance.contract.capabilities import Capabilities
from lychgate_conformance.contract.claims import Claims, State
from lychgate_conformance.contract.clients import ClaimClient
from lychgate_conformance.contract.scenario import Json, Operation, parse_operations
from lychgate_tools.tlc.values import mapping, parse
from model_tests.harness import graph

Action = tuple[Any, ...]
"""The name of an action, followed by its arguments."""

CLIENT = ClaimClient(Capabilities(pending_scope="claimed"))
SIGNATURES = {
    "Add": ("Workers", "Tasks", "DueTimes"),
    **dict.fromkeys(("Remove", "Refuse", "RefuseUnclaimed"), ("Workers", "Tasks")),
    **dict.fromkeys(("Renew", "Abandon"), ("Workers", "Tasks")),
    "Claim": ("Workers", "SUBSET Tasks"),
    "ClaimSome": ("Workers", "SUBSET Tasks", "SUBSET Tasks"),
    **dict.fromkeys(("Close", "Leave", "Heartbeat", "BecomeStale", "Sweep"), ("Workers",)),
    **dict.fromkeys(("Fail", "Disconnect"), ("Workers",)),
    **dict.fromkeys(("BecomeDue", "Expire", "Release"), ("Tasks",)),
}
ADDS = {"none": "task:{},publish_at=null", "past": "task:{}", "future": "later:{}"}
STORAGE = {"error": {"code": "storage", "message": "", "definite": True}}
CLAIM_LOST = {"error": {"code": "claim_lost", "message": "", "definite": True}}
NOBODY = 0
STEPS = 2
"""A delay and the stale threshold both end within this many operations `wait`."""


class Bounds(NamedTuple):
    workers: tuple[int, ...]
    tasks: str
    batch_size: int = 1
    has_time: bool = False
    has_faults: bool = False
    heartbeats: bool = True
    close_frees: bool = True
    session_claims: bool = False
    redelivers: bool = True
    caller_ids: bool = True

    def model(self) -> Claims:
        capabilities = Capabilities(
            pending_scope="claimed",
            heartbeats=self.heartbeats,
            close_frees=self.close_frees,
            session_claims=self.session_claims,
            redelivers=self.redelivers,
            caller_ids=self.caller_ids,
            held_ids=True,
        )
        return Claims(capabilities)


class Event(NamedTuple):
    """A call with its result, and the actions of which one must explain it."""

    call: linearizability.Call
    actions: tuple[Action, ...] = ()
    fails: bool = False
    """Whether the action `Fail` follows, unless the store has refused the call."""


class Contract:
    """Follows all paths of the graph at once. Workers do not see the action `Release`."""

    def __init__(self, bounds: Bounds) -> None:
        workers = ", ".join(map(str, bounds.workers))
        tasks = ", ".join(f'"{task}"' for task in bounds.tasks)
        constants = f"Workers = {{{workers}}} Tasks = {{{tasks}}} BatchSize = {bounds.batch_size}"
        constants += f" Heartbeats = {str(bounds.heartbeats).upper()}"
        constants += f" CloseFrees = {str(bounds.close_frees).upper()}"
        constants += f" SessionClaims = {str(bounds.session_claims).upper()}"
        constants += f" Redelivers = {str(bounds.redelivers).upper()}"
        loaded = graph.load("Claims", f"SPECIFICATION Spec\nCONSTANTS {constants}", SIGNATURES)
        self.initial, self._bounds = frozenset(loaded.initial), bounds
        self._keys = [self._key(loaded, state) for state in range(len(loaded.states))]
        self._numbers = {key: state for state, key in enumerate(self._keys)}
        self._targets: dict[tuple[int, Action], list[int]] = defaultdict(list)
        for state, edges in enumerate(loaded.edges):
            for label, target in edges:
                self._targets[state, action_of(label)].append(target)
        self.after, self.meaning = cache(self._after), cache(self._meaning)

    def _key(self, loaded: graph.Graph, state: int) -> tuple[Any, ...]:
        status, owner = (mapping(loaded.value(state, name)) for name in ("status", "owner"))
        tasks = tuple((status[task], owner[task]) for task in self._bounds.tasks)
        others = ("held", "had", "gone", "stale", "lapsed")
        return tasks, *(loaded.value(state, name) for name in others)

    def _meaning(self, state: State, ended: frozenset[int]) -> frozenset[int]:
        """Return the states of the graph for which a state of the model stands."""
        choices = {task: [("absent", NOBODY)] for task in self._bounds.tasks}
        for row in state.rows:
            status = "delayed" if row.delay else "due"
            choices[row.task_id] = [(status, owner) for owner in row.owners or [NOBODY]]
        held = tuple(
            frozenset(row.task_id for row in state.rows if row.is_held and worker in row.owners)
            for worker in self._bounds.workers
        )
        had = tuple(
            frozenset(row.task_id for row in state.rows if worker in row.past_owners)
            for worker in self._bounds.workers
        )
        alive = {worker.session for worker in state.workers if worker.since_heartbeat < STEPS}
        gone = ended if self._bounds.session_claims else frozenset()
        rest = (
            held,
            had,
            gone,
            frozenset(self._bounds.workers) - alive | ended,
            state.lapsed | ended,
        )
        return self._closure({self._numbers[tasks, *rest] for tasks in product(*choices.values())})

    def _after(self, states: frozenset[int], *choices: Action) -> frozenset[int]:
        """Return the states after one of these actions."""
        steps = product(states, choices)
        return self._closure({end for step in steps for end in self._targets[step]})

    def after_event(self, states: frozenset[int], event: Event) -> frozenset[int]:
        """Return the states after a call. Any call of a worker may first renew its claims."""
        if event.call.method != "age":
            for task in self._bounds.tasks:
                states |= self.after(states, ("Renew", event.call.session, task))
        if not event.actions:
            return states

        reached = frozenset[int]()
        for action in event.actions:
            ends = self.after(states, action)
            if event.fails and action[0] != "Refuse":
                ends = self.after(ends, ("Fail", event.call.session))
            reached |= ends
        return reached

    def _closure(self, states: set[int]) -> frozenset[int]:
        """Add the states after `Release`, and the stricter ones with less in `lapsed` or `had`."""
        for task in self._bounds.tasks:
            states |= {end for state in states for end in self._targets[state, ("Release", task)]}
        for worker, task in product(self._bounds.workers, self._bounds.tasks):
            for state in list(states):
                tasks, held, had, *rest = self._keys[state]
                less = (*had[: worker - 1], had[worker - 1] - {task}, *had[worker:])
                states.add(self._numbers.get((tasks, held, less, *rest), state))
        for worker in self._bounds.workers:
            for state in list(states):
                *rest, stale, lapsed = self._keys[state]
                states.add(self._numbers.get((*rest, stale, lapsed - {worker}), state))
        return frozenset(states)


@cache
def action_of(label: str) -> Action:
    name, _, text = label.partition(" ")
    arguments: Any = parse(text)
    return name, *arguments


class Timers(NamedTuple):
    """The deadlines of docs/reference/claims.md, as the operations that must still come."""

    countdowns: frozenset[tuple[Action, tuple[str, ...]]] = frozenset()

    def after(
        self, word: Operation, is_faulted: bool, may_meet_locks: bool, leased: tuple[str, ...]
    ) -> tuple[Timers, list[Action]]:
        """Return the timers after a call, and the actions whose deadline it has reached.

        `leased` are the tasks on which the call has begun a lease of a fixed length.
        """
        left, verb, waits = dict(self.countdowns), word.verb, ("wait",) * STEPS
        until_sweep = (*waits, "tick", "wait", "tick")
        if verb != "wait":
            left["Sweep", word.worker] = until_sweep
        elif may_meet_locks:  # The call that has failed may have been anybody's heartbeat.
            left |= {action: until_sweep for action in left if action[0] == "Sweep"}
        if verb in ("open", "tick") and not is_faulted:
            left["BecomeStale", word.worker] = waits
        if verb == "later":
            left["BecomeDue", word.key] = waits
        for task in leased:
            left["Expire", task] = waits

        if verb == "tick" and (is_faulted or may_meet_locks):
            return Timers(frozenset(left.items())), []
        left = {action: todo[1:] if todo[0] == verb else todo for action, todo in left.items()}
        running = frozenset((action, todo) for action, todo in left.items() if todo)
        return Timers(running), [action for action, todo in left.items() if not todo]

    def that_matter(self, state: State) -> Timers:
        """Drop the timers of delays and leases that have ended early, to shorten the search."""
        running = {("BecomeDue", row.task_id) for row in state.rows if row.delay}
        running |= {("Expire", row.task_id) for row in state.rows if row.is_held}
        kept = (
            (action, todo)
            for action, todo in self.countdowns
            if action in running or action[0] not in ("BecomeDue", "Expire")
        )
        return Timers(frozenset(kept))


def call_of(bounds: Bounds, worker: int, text: str, reply: Json) -> linearizability.Call:
    [word] = parse_operations(f"{worker}/{text}")
    options = {"batch_size": bounds.batch_size}
    request = {"do": "end"} if text == "kill" else CLIENT.request(word, options, ())
    return linearizability.Call(word, worker, request, 0, 1, reply)


def events_of(bounds: Bounds, worker: int, may_meet_locks: bool) -> Iterator[Event]:
    """Yield each call of a worker with each result, whether the contract allows it or not.

    `may_meet_locks` says that no time has passed since a fault.
    """

    def event(text: str, reply: Json, *actions: Action) -> Event:
        call = call_of(bounds, worker, text, reply)
        call.faults = int(may_meet_locks)
        return Event(call, actions)

    def faulted(text: str, reply: Json, *actions: Action, fails: bool = False) -> Iterator[Event]:
        if bounds.has_faults:
            call = replace(event(text, reply).call, is_faulted=True)
            yield Event(call, actions, fails)

    def change(text: str, result: Json, effect: Action, ends_a_claim: bool) -> Iterator[Event]:
        task = effect[2]
        effects, refusals = [effect], [("Refuse", worker, task)]
        if ends_a_claim:
            effects.append(("Refuse", worker, task))
            refusals.append(("RefuseUnclaimed", worker, task))

        yield event(text, {"ok": result}, *effects)
        yield event(text, CLAIM_LOST, *refusals)
        yield from faulted(text, {"ok": result}, *effects)
        yield from faulted(text, CLAIM_LOST, *refusals)
        yield from faulted(text, None, *effects, fails=True)

    for task in bounds.tasks:
        yield from change(f"done:{task}", None, ("Remove", worker, task), ends_a_claim=True)
        for time, text in ADDS.items():
            add = ("Add", worker, task, time)
            yield from change(text.format(task), task, add, ends_a_claim=not bounds.caller_ids)

    sizes = range(len(bounds.tasks) + 1)
    batches = [frozenset(batch) for size in sizes for batch in combinations(bounds.tasks, size)]
    for batch in batches:
        shown = [call_of(bounds, worker, f"task:{task}", None).request for task in sorted(batch)]
        if may_meet_locks:
            yield event("pending", {"ok": shown}, ("ClaimSome", worker, batch, batch))
        else:
            yield event("pending", {"ok": shown}, ("Claim", worker, batch))
        partial_claims = [("ClaimSome", worker, taken, batch) for taken in batches]
        yield from faulted("pending", {"ok": shown}, *partial_claims, fails=True)
        if not batch:
            yield from faulted("pending", None, *partial_claims, fails=True)

    yield event("close", {"ok": None}, ("Close", worker))
    yield from faulted("close", None, ("Close", worker), ("Leave", worker))
    yield event("kill", {"ok": None}, ("Leave", worker))
    if bounds.has_time:
        yield event("tick", {"ok": None}, ("Heartbeat", worker))
        yield from faulted("tick", None)
        yield event("wait", {"ok": None})


def costs_of_failures(bounds: Bounds, worker: int) -> Iterator[Event]:
    """Yield the steps that the model adds to an outcome that has met a fault and had no effect."""
    for task in bounds.tasks:
        failed = replace(call_of(bounds, worker, f"done:{task}", STORAGE), is_faulted=True)
        actions = {"abandon": ("Abandon", worker, task), "disconnect": ("Disconnect", worker)}
        *added, _ = bounds.model().parts(failed)
        for step in added:
            yield Event(step, (actions[step.method],))


class Node(NamedTuple):
    """All that the rest of a history depends on."""

    state: State
    timers: Timers
    ended: frozenset[int] = frozenset()
    """The workers that have closed or died. They count as stale, and make no more calls."""
    may_meet_locks: bool = False
    """Whether no time has passed since a fault, so that a lost client may still lock rows."""


next_timers = cache(Timers.after)


def deadlines(
    bounds: Bounds, node: Node, call: linearizability.Call
) -> tuple[Timers, list[Action]]:
    """Return the timers after a call, and the actions that must happen with it."""
    if not bounds.has_time:
        return node.timers, []

    leased: tuple[str, ...] = ()
    if call.method == "pending_tasks" and call.returned and not bounds.heartbeats:
        leased = tuple(task["task_id"] for task in call.result)

    operation = call.operation
    if call.code:  # A refused call is a sign of life, but sets no due time.
        operation = replace(operation, verb="refused")
    timers, due = next_timers(node.timers, operation, call.is_faulted, node.may_meet_locks, leased)

    if call.method == "age":
        # A worker that has sent no heartbeat since it became stale loses its newer claims too.
        staleness = {("BecomeStale", worker) for worker in bounds.workers}
        due = [*(staleness - dict(timers.countdowns).keys()), *due]
    if call.method == "age" and not bounds.heartbeats:
        # A lease that its worker was never told about has no promised length.
        due = due + [("Expire", row.task_id) for row in node.state.rows if not row.is_held]
    return timers, due


def open_renewals(state: State) -> Iterator[Action]:
    """Yield the renewals that may have happened. The model does not order them with a `wait`."""
    for row in state.rows:
        for worker in row.owners & row.past_owners:
            yield "Renew", worker, row.task_id


def steps(
    bounds: Bounds,
) -> Iterator[tuple[tuple[linearizability.Call, ...], frozenset[int], set[int]]]:
    """Yield histories, with the states to which the last call leads the graph and the model."""
    contract, model = Contract(bounds), bounds.model()
    events: dict[bool, list[Event]] = defaultdict(list)
    for worker, may_meet_locks in product(bounds.workers, (False, True)):
        events[may_meet_locks] += events_of(bounds, worker, may_meet_locks)
        if bounds.has_faults:
            events[may_meet_locks] += costs_of_failures(bounds, worker)

    first = Node(model.empty, Timers())
    for worker in bounds.workers:
        opening = call_of(bounds, worker, "open", {"ok": None})
        [state] = model.step(first.state, opening)
        timers, _ = deadlines(bounds, first, opening)
        first = Node(state, timers)
    assert contract.meaning(first.state, frozenset()) == contract.initial

    histories: dict[Node, tuple[linearizability.Call, ...]] = {first: ()}
    todo = deque(histories)
    while todo:
        node = todo.popleft()
        for event in events[node.may_meet_locks]:
            call = event.call
            if call.session in node.ended:
                continue

            timers, due = deadlines(bounds, node, call)
            in_graph = contract.after_event(contract.meaning(node.state, node.ended), event)
            for action in due:
                in_graph = contract.after(in_graph, action)
            if call.method == "age":
                in_graph |= contract.after(in_graph, *open_renewals(node.state))

            ended = node.ended | {call.session} if call.method in ("close", "end") else node.ended
            may_meet_locks = call.is_faulted or (node.may_meet_locks and call.method != "age")
            history, in_model = (*histories[node], call), set[int]()
            for state in model.step(node.state, call):
                in_model |= contract.meaning(state, ended)
                # The count of faults starts again when time passes, so that the search ends.
                # `removed` only chooses the words of a finding.
                reduced = state._replace(faults=0, removed=frozenset())
                following = Node(reduced, timers.that_matter(state), ended, may_meet_locks)
                if following not in histories:
                    histories[following] = history
                    todo.append(following)
            yield history, in_graph, in_model


def told(history: tuple[linearizability.Call, ...]) -> str:
    return "\n".join(f"{call.operation} -> {call.reply}" for call in history)


@pytest.mark.parametrize(
    "bounds",
    [
        Bounds((1, 2), "a", has_faults=True),
        *(
            pytest.param(bounds, marks=pytest.mark.slow)
            for bounds in [
                Bounds(
                    (1, 2),
                    "a",
                    has_faults=True,
                    heartbeats=False,
                    close_frees=False,
                    caller_ids=False,
                ),
                Bounds((1,), "a", has_time=True, has_faults=True, close_frees=False),
                Bounds((1,), "a", has_time=True, has_faults=True, heartbeats=False),
                Bounds((1,), "a", has_time=True, has_faults=True, redelivers=False),
                Bounds((1, 2), "a", has_time=True, heartbeats=False, close_frees=False),
                Bounds((1, 2), "a", has_time=True),
                Bounds((1, 2), "a", has_faults=True, session_claims=True),
                Bounds((1,), "a", has_time=True, has_faults=True, session_claims=True),
                Bounds((1, 2), "a", has_time=True, session_claims=True),
                Bounds((1, 2), "ab", heartbeats=False),
            ]
        ),
    ],
    ids=str,
)
def test_the_model_accepts_exactly_what_the_contract_allows(bounds: Bounds) -> None:
    counts: Counter[bool] = Counter()
    for history, in_graph, in_model in steps(bounds):
        assert in_model == in_graph, told(history)
        counts[bool(in_graph)] += 1
    print(f"The contract allows {counts[True]} steps, and forbids {counts[False]}.")
    assert counts[True] and counts[False]
