"""This is the model of a delivery queue. `Delivery.step` is the whole contract.

    put:a*40   enqueue 40 more bytes    claim          claim an item        items   list all items
    ack:2      ack the second claim from the last; without a number, the last claim
    retry*500  retry after 500 ms       quarantine*50  quarantine with a reason of 50 more bytes
    wait*500   set the clock 500 ms forward, or backward with rewind*500
    open, close and recover call the methods of these names

The scenarios are in `delivery_scenarios`. The names are those of `DeliverySpec.tla`, and a test
holds this model to TLC's graph of that module.

A queue without the feature `clock` runs on real time. Leases and delays last for hours, so to the
model its time stands still, and no lease ever ends.
"""

from __future__ import annotations

import base64
import enum
import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from random import Random
from typing import NamedTuple

from lychgate_conformance.capabilities import Capabilities
from lychgate_conformance.linearizability import Call, Effect, Violation
from lychgate_conformance.models import delivery_scenarios
from lychgate_conformance.models.delivery_scenarios import LEASE_MS
from lychgate_conformance.models.records import Records, short
from lychgate_conformance.scenario import Json, Operation, Operations, Scenario

_BEGIN_MS = 1_800_000_000_000
_UNKNOWN = -1
"""This stands for a number or a receipt in a reply that nobody has seen."""
_ITEMS = Records("item", "enqueue", "ack")


class Stage(enum.Enum):
    """An item is in one of these stages. The value is the method that puts it there."""

    PENDING = "retry"
    CLAIMED = "claim"
    QUARANTINED = "quarantine"


class Item(NamedTuple):
    seq: int
    payload: str
    stage: Stage = Stage.PENDING
    attempts: int = 0
    until_ms: int = 0
    length_ms: int = 0
    """The lease or delay that ends at `until_ms` had this length."""
    receipts: tuple[int | None, ...] = ()
    reason: str | None = None


class State(NamedTuple):
    items: tuple[Item, ...] = ()
    """These items are not acked, in the order of their numbers."""
    last: int = 0
    """This is the highest number that the queue is known to have given."""
    now_ms: int = _BEGIN_MS
    owner: int | None = None
    """This session has the queue open."""
    max_items: float = math.inf
    max_payload_bytes: float = math.inf


class Delivery:
    """A delivery queue is an outbox with leases, which one process has open at a time."""

    empty = State()
    reads = frozenset(("items",))
    scenarios: Mapping[str, Scenario] = delivery_scenarios.SCENARIOS
    others: Sequence[Operations] = delivery_scenarios.OTHERS
    ending = delivery_scenarios.ENDING
    recovery = delivery_scenarios.RECOVERY
    essential = delivery_scenarios.ESSENTIAL
    churn = delivery_scenarios.CHURN
    workloads = delivery_scenarios.WORKLOADS

    def __init__(self, capabilities: Capabilities, features: Collection[str]) -> None:
        self.capabilities = capabilities
        self._has_clock = "clock" in features

    def plain_scenarios(self, chance: Random, samples: int) -> Mapping[str, Scenario]:
        return delivery_scenarios.plain_scenarios(self.capabilities, chance, samples)

    # --- the contract ---------------------------------------------------------------------------

    def step(self, state: State, call: Call) -> Iterator[State]:
        """Yield the states to which a call can lead. There are none if its result is wrong."""
        match call.method:
            case "open":
                yield from self._open(state, call)
            case "close" | "end":
                yield self.reboot(state) if state.owner == call.session else state
            case "clock":
                yield state._replace(now_ms=call.request["now_ms"])
            case "enqueue":
                yield from self._enqueue(state, call)
            case "claim":
                yield from self._claim(state, call)
            case "ack" | "retry" | "quarantine":
                yield from self._end_claim(state, call)
            case "items" if call.returned:
                has_all = len(call.result) == len(state.items)
                if has_all and not any(self._misshown(state, call.result)):
                    yield state
            case _:
                yield state

    def _open(self, state: State, call: Call) -> Iterator[State]:
        options = call.request["options"]
        if call.code == "locked":
            if state.owner is not None or call.overlaps or call.is_faulted:
                yield state
        elif not call.code and (state.owner is None or not self.capabilities.exclusive):
            yield state._replace(
                owner=call.session,
                now_ms=options.get("now_ms", state.now_ms),
                max_items=options.get("max_items", math.inf),
                max_payload_bytes=options.get("max_payload_bytes", math.inf),
            )

    def _enqueue(self, state: State, call: Call) -> Iterator[State]:
        payload, is_dense = call.request["payload"]["data"], self.capabilities.dense_numbers
        is_too_large = len(base64.b64decode(payload)) > state.max_payload_bytes
        waiting = sum(it.stage is not Stage.QUARANTINED for it in state.items)
        match call.result:
            case {"result": "TOO_LARGE"} if is_too_large:
                yield state
            # The model does not know how much room an item takes in the files.
            case {"result": "FULL"} if state.items and state.max_items < math.inf:
                yield state
            case {"result": "OK"} | None if not is_too_large and waiting < state.max_items:
                unseen = state.last + 1 if is_dense else _UNKNOWN
                seq = unseen if call.result is None else call.result["seq"]
                if seq == unseen or (seq > state.last and not is_dense):
                    items = (*state.items, Item(seq, payload))
                    yield state._replace(items=items, last=max(seq, state.last))

    def _claim(self, state: State, call: Call) -> Iterator[State]:
        """A claim takes the first available item, and is EMPTY only if there is none."""
        is_empty = call.returned and call.result["result"] == "EMPTY"
        for item in state.items:
            if not is_empty and _may_be_available(item, state.now_ms):
                yield from self._lease(state, item, call)
            is_next = is_empty or self.capabilities.claim_order == "number"
            if is_next and self._must_be_available(item, state.now_ms):
                return
        if is_empty:
            yield state

    def _lease(self, state: State, item: Item, call: Call) -> Iterator[State]:
        length_ms = call.request["lease_ms"]
        seq, receipt, until_ms = item.seq, _UNKNOWN, state.now_ms + length_ms
        if call.returned:
            seq, receipt = call.result["seq"], call.result["receipt"]
            is_on_time = call.result["lease_until_ms"] == until_ms or not self._has_clock
            is_old = self.capabilities.receipts and receipt in item.receipts
            if is_old or not is_on_time or not _is_shown(item, call.result):
                return
        claimed = item._replace(
            seq=seq,
            stage=Stage.CLAIMED,
            attempts=item.attempts + (self.capabilities.attempts == "claims"),
            until_ms=until_ms,
            length_ms=length_ms,
            receipts=(*item.receipts, receipt),
        )
        yield _replaced(state, item, claimed)._replace(last=max(seq, state.last))

    def _must_be_available(self, item: Item, now_ms: int) -> bool:
        """The original design keeps a lease until its end, however far the clock is set back."""
        is_over = item.until_ms <= now_ms or self.capabilities.bounded_leases
        return is_over and _may_be_available(item, now_ms)

    def _end_claim(self, state: State, call: Call) -> Iterator[State]:
        """Ack, retry or quarantine an item."""
        asked = call.request
        item = next((it for it in state.items if it.seq == asked["seq"]), None)
        result = call.result["result"] if call.returned else "OK"
        if result not in self._results(state, item, asked):
            return
        if result != "OK" or item is None:
            yield state
        elif call.method == "ack":
            yield _replaced(state, item)
        elif call.method == "retry":
            pending = item._replace(
                stage=Stage.PENDING,
                attempts=item.attempts + (self.capabilities.attempts == "retries"),
                until_ms=state.now_ms + asked["delay_ms"],
                length_ms=asked["delay_ms"],
            )
            yield _replaced(state, item, pending)
        else:
            aside = item._replace(stage=Stage.QUARANTINED, reason=asked["reason"])
            yield _replaced(state, item, aside)

    def _results(self, state: State, item: Item | None, asked: Json) -> tuple[str, ...]:
        """Return the results that an ack, a retry or a quarantine may have."""
        receipt = asked["receipt"] if self.capabilities.receipts else None
        if item is None and not self.capabilities.dense_numbers and asked["seq"] <= state.last:
            return "ALREADY_DONE", "NOT_FOUND"  # The queue may have skipped this number.
        if item is None or item.stage is Stage.QUARANTINED:
            return ("ALREADY_DONE",) if 0 < asked["seq"] <= state.last else ("NOT_FOUND",)
        if item.stage is Stage.PENDING:
            return ("NOT_CLAIMED",) if receipt is None else ("NOT_CLAIMED", "CLAIM_LOST")
        return ("OK",) if receipt in (None, item.receipts[-1]) else ("CLAIM_LOST",)

    def _misshown(self, state: State, listed: Json) -> Iterator[tuple[Item, Json]]:
        """Yield each item with the entry of a list that describes it wrongly."""
        for item, shown in zip(state.items, listed, strict=True):
            if item.stage is Stage.QUARANTINED:
                is_right = shown["state"] == "quarantined"
            elif shown["state"] == "available":
                is_right = _may_be_available(item, state.now_ms)
            else:
                is_right = (
                    shown["state"] == ("leased" if item.stage is Stage.CLAIMED else "delayed")
                    and not self._must_be_available(item, state.now_ms)
                    and (shown["until_ms"] == item.until_ms or not self._has_clock)
                )
            has_history = (shown["attempts"], shown["reason"]) == (item.attempts, item.reason)
            if not (is_right and has_history and _is_shown(item, shown)):
                yield item, shown

    def may_refuse(self, call: Call) -> bool:
        """`step` judges whether the queue may be locked."""
        return call.code == "locked"

    def is_durable(self, call: Call, past: Sequence[Call], options: Json) -> bool:
        """Every change is durable when its call returns."""
        return True

    def agree(self, seen: State, kept: State) -> bool:
        return True

    def reboot(self, state: State) -> State:
        return state._replace(owner=None)

    # --- what is wrong with a result --------------------------------------------------------------

    def explain(self, states: Collection[State], call: Call) -> Violation:
        """Say what is wrong with a call whose result fits none of these states."""
        found = None
        match call.method:
            case "open" if call.code:
                text = "open fails with locked, although nobody has the queue open"
                found = Violation(Effect.CANNOT_OPEN, "open", text)
            case "open":
                text = "open succeeds, although another process has the queue open"
                found = Violation(Effect.WRONG_RESULT, "open", text)
            case "items":
                found = self._explain_items(states, call.result)
            case "claim":
                found = self._explain_claim(states, call.result)
        text = f"{call.method} returns {short(call.result)}, which no order of the calls explains"
        return found or Violation(Effect.WRONG_RESULT, call.method, text)

    def _explain_items(self, states: Collection[State], listed: Json) -> Violation | None:
        numbers = {it["payload"]["data"]: it["seq"] for it in listed}
        allowed = (
            [
                (numbers.get(it.payload) if it.seq == _UNKNOWN else it.seq, it.payload)
                for it in items
            ]
            for items in (state.items for state in states)
        )
        shown = [(it["seq"], it["payload"]["data"]) for it in listed]
        if found := _ITEMS.difference(shown, allowed):
            return found
        wrong = [list(self._misshown(it, listed)) for it in states if len(it.items) == len(listed)]
        for item, entry in min(wrong, key=len, default=[]):
            said = {name: entry[name] for name in ("state", "attempts", "until_ms", "reason")}
            text = (
                f"{_ITEMS.named(item.seq)} is shown as {short(said, 200)}, but it is "
                f"{item.stage.name.lower()} with attempts {item.attempts}, until_ms "
                f"{item.until_ms} and reason {short(item.reason, 40)}"
            )
            return Violation(Effect.CHANGED, item.stage.value, text)
        return None

    def _explain_claim(self, states: Collection[State], claimed: Json) -> Violation | None:
        seq = claimed.get("seq", math.inf)
        versions = [(it, state.now_ms) for state in states for it in state.items if it.seq == seq]
        if "seq" in claimed and not versions:
            text = f"{_ITEMS.named(seq)} is given out, although it was acked or never added"
            return Violation(Effect.CAME_BACK, "ack", text)
        if versions and not any(_may_be_available(*it) for it in versions):
            text = f"{_ITEMS.named(seq)} is given out, although it is not available"
            return Violation(Effect.DUPLICATED, versions[0][0].stage.value, text)
        due = (
            {it.seq for it in state.items if self._must_be_available(it, state.now_ms)}
            for state in states
        )
        skipped = [it for it in set.intersection(*due) if it < seq]
        if skipped and (self.capabilities.claim_order == "number" or "seq" not in claimed):
            text = f"{_ITEMS.named(min(skipped))} is available, but claim does not give it out"
            return Violation(Effect.LOST, "enqueue", text)
        return None

    # --- the words ------------------------------------------------------------------------------

    def request(self, word: Operation, options: Json, history: Sequence[Call]) -> Json:
        """Return the request for a word. Raise ValueError if there is no such word."""
        usual: Json
        match word.verb:
            case "open":
                usual = {"do": "open", "options": dict(options) if self.capabilities.limits else {}}
                if self._has_clock:
                    usual["options"]["now_ms"] = _now_ms(history)
            case "put":
                data = base64.b64encode(b"%s\0\xff\n" % word.key.encode() + b"x" * word.size)
                usual = {"do": "enqueue", "payload": {"$": "bytes", "data": data.decode()}}
            case "claim":
                usual = {"do": "claim", "lease_ms": LEASE_MS}
            case "ack":
                usual = {"do": "ack", **_claim_of(word, history)}
            case "retry":
                usual = {"do": "retry", **_claim_of(word, history), "delay_ms": word.size}
            case "quarantine":
                reason = f"é\n{len(history)}{'x' * word.size}"  # No two reasons are the same.
                usual = {"do": "quarantine", **_claim_of(word, history), "reason": reason}
            case "wait":
                usual = {"do": "clock", "now_ms": _now_ms(history) + word.size}
            case "rewind":
                usual = {"do": "clock", "now_ms": _now_ms(history) - word.size}
            case "items" | "recover" | "close":
                usual = {"do": word.verb}
            case _:
                raise ValueError(f"a delivery queue has no word {word.verb!r}")
        return usual | word.values({})


def _may_be_available(item: Item, now_ms: int) -> bool:
    """A lease or delay ends on time, or when the clock is set back by more than its length."""
    is_held = item.until_ms - 2 * item.length_ms <= now_ms < item.until_ms
    return item.stage is not Stage.QUARANTINED and not is_held


def _is_shown(item: Item, shown: Json) -> bool:
    """Tell whether a result has the number and the payload of an item."""
    return item.seq in (shown["seq"], _UNKNOWN) and item.payload == shown["payload"]["data"]


def _replaced(state: State, old: Item, *new: Item) -> State:
    place = state.items.index(old)
    return state._replace(items=(*state.items[:place], *new, *state.items[place + 1 :]))


def _now_ms(history: Sequence[Call]) -> int:
    """Return the time to which the suite has last set a clock."""
    settings = (it for it in reversed(history) if it.method == "clock" and it.returned)
    return next((it.request["now_ms"] for it in settings), _BEGIN_MS)


def _claim_of(word: Operation, history: Sequence[Call]) -> Json:
    """Return the number and receipt of the claim that a word names, or an unknown number."""
    results = (it.result for it in history if it.method == "claim" and it.returned)
    claims = [{"seq": 10**6, "receipt": None}, *(it for it in results if "seq" in it)]
    claim = claims[max(0, len(claims) - int(word.key or 1))]
    return {"seq": claim["seq"], "receipt": claim["receipt"]}
