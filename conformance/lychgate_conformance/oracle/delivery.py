"""This oracle decides whether the results of a delivery queue are possible (L1-L8).

All levels use it. A queue has one process and one consumer (L1), so a history is a sequence. It
leads to a set of states, because a call without a result may have taken effect or not.

    a call that returned            took effect, durably, and with the result that was seen
    a call that failed for sure     took no effect
    any other call (killed, or      took effect or did not, until a later result shows which
    with an indefinite error)

Each new item gets a higher number than all earlier ones (L7). If its `enqueue` had no result, its
number is unknown until `items` or `claim` shows it.

A time is a pair of an earliest and a latest moment. Both are equal if the suite sets the clock. An
item can be claimed if it is available, or if its lease or delay has expired. Where the times leave
that open, both results are allowed. With `claim_order=number`, the lowest number comes first.

A claim outlasts its lease until the item is claimed again, so the first consumer may still finish
(L5). A consumer with an older receipt may not. An item is acked or quarantined only once, and the
first reason stays (L8).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from lychgate_conformance.adapter.wire import short
from lychgate_conformance.capabilities import Capabilities
from lychgate_conformance.harness.delivery_queue import LeasedItem, ShownItem
from lychgate_conformance.oracle.tasks import Fate

Span = tuple[int, int]
"""A span is the earliest and the latest possible moment, in milliseconds."""

UNKNOWN = -1
"""This stands for the receipt of a claim that had no result."""


@dataclass(frozen=True, slots=True)
class Entry:
    """An entry is an item that is not acked.

    `seq` is None while its number is unknown. `reason` is set if it is quarantined. The item
    becomes available at some moment of `free`.
    """

    seq: int | None
    payload: bytes
    attempts: int = 0
    claimed: bool = False
    receipt: int | None = None
    free: Span = (0, 0)
    reason: str | None = None
    above: int = 0
    """While the number is unknown, this is the highest number that was given before it."""

    def may_be_claimed(self, when: Span) -> bool:
        return self.reason is None and self.free[0] <= when[1]

    def can_be_claimed(self, when: Span) -> bool:
        """Tell whether the item is certainly available."""
        return self.reason is None and self.free[1] <= when[0]


@dataclass(frozen=True, slots=True)
class QueueState:
    """A state has the items in the order of their numbers, and the highest number so far."""

    entries: tuple[Entry, ...] = ()
    high: int = 0


# --- what is done -----------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Enqueue:
    """The result is the item's number, FULL or TOO_LARGE."""

    payload: bytes


@dataclass(frozen=True, slots=True)
class TakeLease:
    """The result is a `LeasedItem` or None."""

    lease_ms: int


@dataclass(frozen=True, slots=True)
class Finish:
    """`kind` is ack, retry or quarantine. The result is a name such as OK."""

    kind: str
    seq: int
    receipt: int | None
    delay_ms: int = 0
    reason: str = ""


@dataclass(frozen=True, slots=True)
class Look:
    """This is a call of `items`. The result is a tuple of `ShownItem`."""


Operation = Enqueue | TakeLease | Finish | Look


@dataclass(frozen=True, slots=True)
class QueueCall:
    """This is one call, with the time at which it ran by the queue's clock."""

    operation: Operation
    when: Span
    fate: Fate = Fate.RETURNED
    result: object = None


# --- one step ---------------------------------------------------------------------------------


def steps(state: QueueState, did: QueueCall, capabilities: Capabilities) -> Iterator[QueueState]:
    """Yield the states that `did` can lead to. There are none if its result is impossible."""
    if did.fate is Fate.FAILED:
        yield state
        return
    if did.fate is Fate.MAYBE:
        yield state
    match did.operation:
        case Enqueue(payload):
            yield from _enqueue(state, did, payload)
        case TakeLease(lease_ms):
            yield from _claim(state, did, lease_ms, capabilities)
        case Finish():
            yield from _finish(state, did, did.operation, capabilities)
        case Look():
            if did.fate is Fate.RETURNED:
                assert isinstance(did.result, tuple)
                found = matched(state, did.result, did.when)
                if found is not None:
                    yield found


def _enqueue(state: QueueState, did: QueueCall, payload: bytes) -> Iterator[QueueState]:
    if did.fate is Fate.MAYBE:
        yield replace(state, entries=(*state.entries, Entry(None, payload, above=state.high)))
    elif isinstance(did.result, str):  # The queue has rejected the item.
        yield state
    else:
        assert isinstance(did.result, int)
        if did.result > state.high:
            yield QueueState((*state.entries, Entry(did.result, payload)), did.result)


def _claim(
    state: QueueState, did: QueueCall, lease_ms: int, capabilities: Capabilities
) -> Iterator[QueueState]:
    when = did.when
    until = when[0] + lease_ms, when[1] + lease_ms
    claimed = did.result
    if did.fate is Fate.RETURNED and claimed is None:
        if not any(it.can_be_claimed(when) for it in state.entries):
            yield state
        return
    for place, entry in enumerate(state.entries):
        if did.fate is Fate.MAYBE:
            if entry.may_be_claimed(when):
                yield _with(state, place, _leased(entry, UNKNOWN, until, capabilities))
        else:
            assert isinstance(claimed, LeasedItem)
            same = entry.payload == claimed.payload and _is_number(entry, claimed.seq, state)
            if same and entry.may_be_claimed(when) and until[0] <= claimed.until_ms <= until[1]:
                after = _leased(entry, claimed.receipt, (claimed.until_ms,) * 2, capabilities)
                yield _with(state, place, replace(after, seq=claimed.seq, above=0))
        if capabilities.claim_order == "number" and entry.can_be_claimed(when):
            return


def _leased(entry: Entry, receipt: int | None, until: Span, capabilities: Capabilities) -> Entry:
    attempts = entry.attempts + (capabilities.attempts == "claims")
    return replace(entry, attempts=attempts, claimed=True, receipt=receipt, free=until)


def _finish(
    state: QueueState, did: QueueCall, said: Finish, capabilities: Capabilities
) -> Iterator[QueueState]:
    place = next((n for n, it in enumerate(state.entries) if it.seq == said.seq), None)
    entry = None if place is None else state.entries[place]
    allowed = verdicts(state, entry, said, capabilities)
    if did.fate is Fate.RETURNED and did.result not in allowed:
        return
    if "OK" not in allowed or (did.fate is Fate.RETURNED and did.result != "OK"):
        if did.fate is Fate.RETURNED:
            yield state
        return
    assert place is not None and entry is not None
    if said.kind == "ack":
        yield replace(state, entries=state.entries[:place] + state.entries[place + 1 :])
    elif said.kind == "retry":
        free = did.when[0] + said.delay_ms, did.when[1] + said.delay_ms
        free = free if said.delay_ms else (0, did.when[1])
        attempts = entry.attempts + (capabilities.attempts == "retries")
        yield _with(state, place, replace(entry, attempts=attempts, claimed=False, free=free))
    else:
        yield _with(state, place, replace(entry, claimed=False, reason=said.reason))


def verdicts(
    state: QueueState, entry: Entry | None, said: Finish, capabilities: Capabilities
) -> tuple[str, ...]:
    """Return the results that an ack, a retry or a quarantine may have."""
    if entry is None:
        return ("ALREADY_DONE",) if 0 < said.seq <= state.high else ("NOT_FOUND",)
    if entry.reason is not None:
        return ("ALREADY_DONE",)
    shown = said.receipt if capabilities.receipts else None
    if not entry.claimed:
        return ("NOT_CLAIMED",) if shown is None else ("NOT_CLAIMED", "CLAIM_LOST")
    if shown is None or shown == entry.receipt:
        return ("OK",)
    return ("OK", "CLAIM_LOST") if entry.receipt == UNKNOWN else ("CLAIM_LOST",)


def _with(state: QueueState, place: int, entry: Entry) -> QueueState:
    entries = (*state.entries[:place], entry, *state.entries[place + 1 :])
    return QueueState(entries, max(state.high, entry.seq or 0))


def _is_number(entry: Entry, seq: int, state: QueueState) -> bool:
    """Tell whether an entry can have this number. An unknown one lies between its neighbours."""
    if entry.seq is not None:
        return seq == entry.seq
    place = state.entries.index(entry)
    earlier = [it.seq for it in state.entries[:place] if it.seq is not None]
    later = [it.seq for it in state.entries[place:] if it.seq is not None]
    return max([entry.above, *earlier]) < seq and all(seq < it for it in later)


# --- looking ----------------------------------------------------------------------------------


def matched(state: QueueState, seen: tuple[ShownItem, ...], when: Span) -> QueueState | None:
    """Return the state with the numbers that `items` has shown, or None if they disagree."""
    if len(seen) != len(state.entries):
        return None
    found = state
    for place, item in enumerate(seen):
        entry = found.entries[place]
        if not _is_number(entry, item.seq, found) or not _shows(entry, item, when):
            return None
        found = _with(found, place, replace(entry, seq=item.seq, above=0))
    return found


def _shows(entry: Entry, item: ShownItem, when: Span) -> bool:
    if (entry.payload, entry.attempts) != (item.payload, item.attempts):
        return False
    if entry.reason is not None or item.state == "quarantined":
        return item.state == "quarantined" and item.reason == entry.reason
    if item.state == "available":
        return entry.may_be_claimed(when)
    held = not entry.can_be_claimed(when) and entry.free[0] <= item.until_ms <= entry.free[1]
    return held and entry.claimed == (item.state == "leased")


# --- whole histories --------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class QueueViolation:
    """No state in `before` explains the result of the call `did`."""

    did: QueueCall
    before: frozenset[QueueState]

    def __str__(self) -> str:
        state = min(self.before, key=lambda it: (len(it.entries), repr(it)))
        held = ", ".join(map(shown, state.entries)) or "nothing"
        also = f" (or {len(self.before) - 1} other states)" if len(self.before) > 1 else ""
        return f"{self.did.operation} -> {short(self.did.result)} cannot follow from {held}{also}"


def shown(entry: Entry) -> str:
    """Describe an entry for a message."""
    number = "without a known number" if entry.seq is None else str(entry.seq)
    state = "leased" if entry.claimed else "waiting"
    state = state if entry.reason is None else f"quarantined for {short(entry.reason, 40)}"
    return f"item {number} ({state}, {entry.attempts} attempts)"


def outcomes(
    history: Iterable[QueueCall],
    capabilities: Capabilities,
    initial: Iterable[QueueState] = (QueueState(),),
) -> frozenset[QueueState] | QueueViolation:
    """Return the states that the history may leave, or the reason why it is impossible."""
    states = frozenset(initial)
    for did in history:
        after = frozenset(it for state in states for it in steps(state, did, capabilities))
        if not after:
            return QueueViolation(did, states)
        states = after
    return states
