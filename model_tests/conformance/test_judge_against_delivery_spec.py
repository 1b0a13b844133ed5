"""Hold the suite's model of a delivery queue to TLC's state graph of DeliverySpec.tla.

The test follows every edge of the graph in the judge. In each state it offers the judge every call
with every result, and the judge must accept those for which the graph has an edge, and no others.
So the two agree on histories of any length. No rule of the specification is repeated here.
"""

from __future__ import annotations

import itertools
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator
from typing import Any, NamedTuple

import pytest

from harness import graph
from lychgate_conformance import linearizability
from lychgate_conformance.capabilities import Capabilities
from lychgate_conformance.models.delivery import Delivery
from lychgate_conformance.scenario import Json, Operation
from lychgate_tools.tlc.values import parse

WITH_LOOK = r"""---- MODULE WithLook ----
EXTENDS DeliverySpec
Look(available) == available = {s \in Items : Available(s)} /\ UNCHANGED vars
NextOrLook == Next \/ \E available \in SUBSET Items : Look(available)
====
"""
"""This module adds an edge to each state that says which items are available there."""

END = ("Consumers", "Items", "1..AttemptMax", "BOOLEAN")
SIGNATURES = {
    **dict.fromkeys(("Enqueue", "Fail", "Reopen", "Tick"), ()),
    **{"Jump": ("0..Latest",), "Claim": ("Consumers", "Items"), "Look": ("SUBSET Items",)},
    **{"Ack": END, "Retry": END, "Quarantine": (*END, "Reasons")},
}
REFUSALS = ("ALREADY_DONE", "CLAIM_LOST", "NOT_CLAIMED", "NOT_FOUND")
STRICT = Delivery(Capabilities(profile="delivery", bounded_leases=True), ["clock"])
LENIENT = Delivery(Capabilities(profile="delivery", claim_order="any"), ["clock"])


class Bounds(NamedTuple):
    items: int
    lease: int
    delay: int
    latest: int
    attempts: int


class Offer(NamedTuple):
    """A call may have this result exactly if `target`, the state after it, is not None."""

    request: Json
    result: Json
    target: int | None


class Specification:
    """Says in the words of the adapter protocol what each state of the graph allows."""

    def __init__(self, bounds: Bounds) -> None:
        self.bounds, self.numbers = bounds, range(1, bounds.items + 1)
        config = f"""INIT Init  NEXT NextOrLook
            CONSTANTS Items = {set(self.numbers)}  Consumers = {{"c"}}  Reasons = {{"r"}}
            Lease = {bounds.lease}  Delay = {bounds.delay}  Latest = {bounds.latest}
            AttemptMax = {bounds.attempts}  JumpMax = 1"""
        self.graph = graph.load("WithLook", config, SIGNATURES, root_text=WITH_LOOK)

    def value(self, state: int, variable: str) -> Any:
        return self.graph.value(state, variable)

    def edges(self, state: int) -> dict[str, dict[Any, int]]:
        """Return the target for each action and tuple of arguments."""
        found: dict[str, dict[Any, int]] = defaultdict(dict)
        for label, target in self.graph.edges[state]:
            action, _, arguments = label.partition(" ")
            found[action][parse(arguments)] = target
        return found

    def available(self, state: int) -> Any:
        [(available,)] = self.edges(state)["Look"]
        return set(available)

    def listing(self, state: int, available: Collection[int]) -> Json:
        """Return the result of `items`, as if exactly these items were available."""
        held = {"pending": "delayed", "claimed": "leased", "quarantined": "quarantined"}
        return [
            {
                "seq": seq,
                "payload": payload(seq),
                "state": "available" if seq in available else held[item["st"]],
                "attempts": item["attempt"],
                "until_ms": item["until"],
                "reason": item["reason"] or None,
            }
            for seq, item in enumerate(self.value(state, "item"), 1)
            if item["st"] in held
        ]

    def offers(self, state: int) -> Iterator[Offer]:
        """Yield the calls that stay within the bounds, each with right and wrong results."""
        edges, available = self.edges(state), self.available(state)
        for target in (*edges["Tick"].values(), *edges["Jump"].values()):
            yield Offer({"do": "clock", "now_ms": self.value(target, "now")}, None, target)
        for target in edges["Enqueue"].values():
            seq = self.value(state, "next")
            asked = {"do": "enqueue", "payload": payload(seq)}
            for said in (seq - 1, seq, seq + 1):
                yield Offer(asked, {"result": "OK", "seq": said}, target if said == seq else None)
            yield Offer(asked, {"result": "FULL"}, None)
        if edges["Claim"] or not available:  # Otherwise the bound on attempts forbids the claim.
            yield from self._claims(state, edges["Claim"], available)
        for seq, receipt in self.value(state, "holds")["c"]:
            yield from self._ends(state, edges, seq, receipt)
        right = self.listing(state, available)
        for count in range(self.bounds.items + 1):
            for guess in itertools.combinations(self.numbers, count):
                listed = self.listing(state, guess)
                yield Offer({"do": "items"}, listed, state if listed == right else None)

    def _claims(self, state: int, edges: dict[Any, int], available: Any) -> Iterator[Offer]:
        asked = {"do": "claim", "lease_ms": self.bounds.lease}
        yield Offer(asked, {"result": "EMPTY"}, None if available else state)
        for seq in self.numbers:
            target = edges.get(("c", seq))
            item = self.value(state if target is None else target, "item")[seq - 1]
            said = {"result": "OK", "seq": seq, "payload": payload(seq)}
            said |= {"receipt": item["attempt"], "lease_until_ms": item["until"]}
            if target is None:
                until = self.value(state, "now") + self.bounds.lease
                yield Offer(asked, said | {"receipt": 99, "lease_until_ms": until}, None)
            else:
                yield Offer(asked, said, target)
                yield Offer(asked, said | {"lease_until_ms": item["until"] + 1}, None)
                for old in range(1, item["attempt"]):
                    yield Offer(asked, said | {"receipt": old}, None)

    def _ends(self, state: int, edges: Any, seq: int, receipt: int) -> Iterator[Offer]:
        for shown in (True, False):
            claim = {"seq": seq, "receipt": receipt if shown else None}
            arguments = "c", seq, receipt, shown
            for asked, target in (
                ({"do": "ack"}, edges["Ack"].get(arguments)),
                ({"do": "retry", "delay_ms": self.bounds.delay}, edges["Retry"].get(arguments)),
                ({"do": "quarantine", "reason": "r"}, edges["Quarantine"].get((*arguments, "r"))),
            ):
                yield Offer(asked | claim, {"result": "OK"}, target)
                # The specification does not say with which word a queue refuses a call.
                yield Offer(asked | claim, REFUSALS, state if target is None else None)


def payload(seq: int) -> Json:
    return {"$": "bytes", "data": f"AAA{seq}"}


def after(
    model: Delivery, states: linearizability.States, request: Json, reply: Json
) -> linearizability.States:
    """Return the judge's states after one call. There are none if it rejects the reply."""
    call = linearizability.Call(Operation(1, request["do"]), 1, request, 1, 2, reply)
    try:
        return linearizability.outcomes(model, [call], states)
    except linearizability.Violation:
        return frozenset()


def judged(model: Delivery, states: linearizability.States, offer: Offer) -> linearizability.States:
    results = [{"result": it} for it in REFUSALS] if offer.result == REFUSALS else [offer.result]
    return frozenset().union(*(after(model, states, offer.request, {"ok": it}) for it in results))


def walk(
    spec: Specification, model: Delivery
) -> Iterator[tuple[int, linearizability.States, Offer]]:
    """Yield each offer of each reachable state, with the judge's states before that call."""
    [first] = spec.graph.initial
    opening = {"do": "open", "options": {"now_ms": spec.value(first, "now")}}
    todo = [(first, after(model, frozenset([model.empty]), opening, {"ok": None}))]
    seen = set(todo)
    while todo:
        state, states = todo.pop()
        for offer in spec.offers(state):
            yield state, states, offer
            if offer.target is not None:
                pair = offer.target, judged(model, states, offer)
                todo += {pair} - seen
                seen.add(pair)


ONE_ITEM = Bounds(items=1, lease=2, delay=1, latest=4, attempts=2)
TWO_ITEMS = Bounds(items=2, lease=1, delay=0, latest=2, attempts=2)
BOTH = pytest.mark.parametrize(
    "bounds", [ONE_ITEM, pytest.param(TWO_ITEMS, marks=pytest.mark.slow)], ids=str
)


@BOTH
def test_the_judge_of_a_strict_queue_accepts_exactly_what_the_specification_allows(
    bounds: Bounds,
) -> None:
    counts: Counter[bool] = Counter()
    for _, states, offer in walk(Specification(bounds), STRICT):
        is_allowed = offer.target is not None
        assert bool(judged(STRICT, states, offer)) == is_allowed, (states, offer)
        counts[is_allowed] += 1
    print(f"The specification allows {counts[True]} results, and forbids {counts[False]}.")
    assert counts[True] and counts[False]


@pytest.mark.slow
@BOTH
def test_a_call_without_a_reply_has_its_whole_effect_or_none(bounds: Bounds) -> None:
    """The specification shows such a call as its change followed by Fail, or as Fail alone."""
    spec = Specification(bounds)
    for state, states, offer in walk(spec, STRICT):
        if offer.target is None or offer.target == state:
            continue
        possible = after(STRICT, states, offer.request, None)
        assert len(possible) == len(states | judged(STRICT, states, offer)), (states, offer)
        for outcome in (state, offer.target):
            listed = spec.listing(outcome, spec.available(outcome))
            assert after(STRICT, possible, {"do": "items"}, {"ok": listed}), (states, offer)


@pytest.mark.slow
def test_weaker_capabilities_forbid_nothing_that_the_specification_allows() -> None:
    for _, states, offer in walk(Specification(ONE_ITEM), LENIENT):
        assert offer.target is None or judged(LENIENT, states, offer), (states, offer)
