"""Hold the suite's model of a delivery queue to TLC's state graph of DeliveryContract.tla.

The test follows every edge of the graph in the judge. In each state it offers the judge every call
with every result, and the judge must accept those for which the graph has an edge, and no others.
So the two agree on histories of any length. No rule of the specification is repeated here.
"""

from __future__ import annotations

import itertools
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from lychgate_conformance.contract import linearizability
from lychgate_conformance.contract.capabilities import Capabilities
from lychgate_conformance.contract.delivery import Delivery
from lychgate_conformance.contract.scenario import Json, Operation
from lychgate_tools.tlc.values import parse
from model_tests.harness import graph

CONTRACT = Path(__file__).with_name("DeliveryContract.tla").read_text("utf-8")

END = ("Consumers", "Items", "1..AttemptMax", "BOOLEAN")
SIGNATURES = {
    **dict.fromkeys(("DoEnqueue", "DoTick", "Expire", "ClaimNothing"), ()),
    **dict.fromkeys(("DoAck", "DoRetry", "Refuse"), END),
    "DoQuarantine": (*END, "Reasons"),
    "DoJump": ("0..Latest",),
    "DoClaim": ("Consumers", "Items"),
    "Look": ("SUBSET Items",),
}
REFUSALS = ("ALREADY_DONE", "CLAIM_LOST", "NOT_CLAIMED", "NOT_FOUND")
STRICT = Delivery(Capabilities(profile="delivery", bounded_leases=True), ["clock"])
LENIENT = Delivery(Capabilities(profile="delivery", claim_order="any"), ["clock"])

parsed = cache(parse)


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
        config = f"""INIT ContractInit  NEXT ContractNext
            CONSTANTS Items = {set(self.numbers)}  Consumers = {{"c"}}  Reasons = {{"r"}}
            Lease = {bounds.lease}  Delay = {bounds.delay}  Latest = {bounds.latest}
            AttemptMax = {bounds.attempts}  JumpMax = 1  Choice <- WiderChoice"""
        self.graph = graph.load("DeliveryContract", config, SIGNATURES, root_text=CONTRACT)

    def value(self, state: int, variable: str) -> Any:
        return self.graph.value(state, variable)

    def edges(self, state: int) -> dict[str, dict[Any, int]]:
        """Return the target for each action and tuple of arguments."""
        found: dict[str, dict[Any, int]] = defaultdict(dict)
        for label, target in self.graph.edges[state]:
            action, _, arguments = label.partition(" ")
            found[action.removeprefix("Do")][parsed(arguments)] = target
        return found

    def listings(self, state: int) -> list[Json]:
        """Return each result that `items` may have."""
        looks = self.edges(state)["Look"]
        return [self.listing(state, set(available)) for (available,) in looks]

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
        edges = self.edges(state)
        for target in (*edges["Tick"].values(), *edges["Jump"].values()):
            yield Offer({"do": "clock", "now_ms": self.value(target, "now")}, None, target)
        for target in edges["Enqueue"].values():
            seq = self.value(state, "next")
            asked = {"do": "enqueue", "payload": payload(seq)}
            for said in (seq - 1, seq, seq + 1):
                yield Offer(asked, {"result": "OK", "seq": said}, target if said == seq else None)
            yield Offer(asked, {"result": "FULL"}, None)
        yield from self._claims(state, edges)
        for seq, receipt in self.value(state, "holds")["c"]:
            yield from self._ends(state, edges, seq, receipt)
        right = self.listings(state)
        for count in range(self.bounds.items + 1):
            for guess in itertools.combinations(self.numbers, count):
                listed = self.listing(state, guess)
                yield Offer({"do": "items"}, listed, state if listed in right else None)

    def _claims(self, state: int, edges: Any) -> Iterator[Offer]:
        asked = {"do": "claim", "lease_ms": self.bounds.lease}
        yield Offer(asked, {"result": "EMPTY"}, edges["ClaimNothing"].get(()))
        for seq in self.numbers:
            if self.value(state, "item")[seq - 1]["attempt"] == self.bounds.attempts:
                continue
            target = edges["Claim"].get(("c", seq))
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

                # The specification has no result codes, and the design names only this one.
                is_quarantined = self.value(state, "item")[seq - 1]["st"] == "quarantined"
                is_repeated = is_quarantined and asked["do"] == "quarantine"
                code = "ALREADY_DONE" if is_repeated else REFUSALS[state % len(REFUSALS)]
                yield Offer(asked | claim, {"result": code}, edges["Refuse"].get(arguments))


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
    return after(model, states, offer.request, {"ok": offer.result})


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
    "bounds", [ONE_ITEM, pytest.param(TWO_ITEMS, marks=pytest.mark.weekly)], ids=str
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
    """A claim may also have ended the expired leases, and got no further."""
    spec = Specification(bounds)
    for state, states, offer in walk(spec, STRICT):
        if offer.target is None or offer.target == state:
            continue
        possible = after(STRICT, states, offer.request, None)
        outcomes = {state, offer.target}
        if offer.request["do"] == "claim":
            edges = spec.edges(state)
            outcomes.update(edges["Expire"].values(), edges["Claim"].values())

        # The judge has no bound on attempts, and the specification does not say when claims lapse.
        distinct = set()
        for candidate in possible:
            if all(item.attempts <= bounds.attempts for item in candidate.items):
                items = [
                    item._replace(lapsed_ms=item.lapsed_ms is None) for item in candidate.items
                ]
                distinct.add(candidate._replace(items=tuple(items)))
        if offer.request["do"] != "clock":  # A jump to the same time changes only `jumpsLeft`.
            assert len(distinct) == len(outcomes), (states, offer)

        for outcome in outcomes:
            for listed in spec.listings(outcome):
                assert after(STRICT, possible, {"do": "items"}, {"ok": listed}), (states, offer)


@pytest.mark.slow
def test_weaker_capabilities_forbid_nothing_that_the_specification_allows() -> None:
    for _, states, offer in walk(Specification(ONE_ITEM), LENIENT):
        assert offer.target is None or judged(LENIENT, states, offer), (states, offer)
