"""The model of a plain queue, whose `pop` removes and returns the oldest item.

Nobody knows where the item of a failed call stands, or which of two concurrent pushes came first.
Such an item has no place, so it may come out at any time, but it must not get lost either.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from lychgate_conformance.contract.capabilities import Capabilities
from lychgate_conformance.contract.linearizability import Call, Effect, Violation
from lychgate_conformance.contract.records import Records
from lychgate_conformance.contract.scenario import Json
from lychgate_conformance.contract.tasks import Record, Tasks, body_of

_NOWHERE = 0
_ITEMS = Records("item", "push", "pop")


class Item(NamedTuple):
    """A queued item. The client gives each push an id of its own."""

    place: int
    """The logical time of its push, or `_NOWHERE`."""
    record: Record


State = frozenset[Item]


class PlainQueue:
    """The sequential specification of `add_task` as a push, of `pop`, and of `pending_tasks`."""

    empty = State()
    reads = Tasks.reads

    def __init__(self, capabilities: Capabilities) -> None:
        self.capabilities = capabilities

    def parts(self, call: Call) -> Sequence[Call]:
        """Let an interrupted pop first take the oldest item out of its place.

        Its removal may show only later, when the queue has other oldest items.
        """
        if call.method == "pop" and call.is_uncertain:
            return [replace(call, request={"do": "take"}, reply=None), call]
        return [call]

    def step(self, state: State, call: Call) -> Iterator[State]:
        """Yield the states to which a call can lead. There are none if its result is wrong."""
        match call.method:
            case "add_task":
                has_place = call.returned and not (call.overlaps or call.plan)
                place = call.begun if has_place else _NOWHERE
                yield state | {Item(place, _record(call.request))}
            case "take":
                for oldest in _in_order(state)[:1]:
                    yield state - {oldest} | {oldest._replace(place=_NOWHERE)}
            case "pop" if not call.returned:
                yield from (state - {item} for item in state if item.place == _NOWHERE)
            case "pop":
                if _wrong_pop(state, call) is None:
                    popped = call.parsed(_shown)
                    yield frozenset(item for item in state if item.record not in popped)
            case "pending_tasks" if call.returned:
                if _wrong_list(state, call) is None:
                    yield state
            case _:
                yield state

    def explain(self, states: Collection[State], call: Call) -> Violation:
        """Name the mildest bug that explains a result, because several states are possible."""
        if call.method == "pending_tasks":  # An item is lost only if every state has it.
            allowed = ([item.record for item in sorted(state)] for state in states)
            if difference := _ITEMS.difference(call.parsed(_shown), allowed):
                return difference

        wrong = _wrong_pop if call.method == "pop" else _wrong_list
        violations = filter(None, (wrong(state, call) for state in states))
        return max(violations, key=lambda each: (list(Effect).index(each.effect), str(each)))

    def may_refuse(self, call: Call, history: Sequence[Call]) -> bool:
        return Tasks(self.capabilities).may_refuse(call, history)

    def is_durable(self, call: Call, past: Sequence[Call], options: Json) -> bool:
        """Tell whether a call must survive a power cut. No scenario lets a plain queue batch."""
        return self.capabilities.fsync_policy != "never"

    def agree(self, seen: State, kept: State) -> bool:
        return True

    def reboot(self, state: State) -> State:
        return state


class UnsyncedQueue(PlainQueue):
    """A queue without fsyncs at a power cut, which may undo any pop and so bring any item back."""

    def step(self, state: State, call: Call) -> Iterator[State]:
        for next_state in super().step(_without_places(state), call):
            yield _without_places(next_state)


def _without_places(state: State) -> State:
    return frozenset(item._replace(place=_NOWHERE) for item in state)


def _wrong_pop(state: State, call: Call) -> Violation | None:
    """Say what is wrong with the result of `pop` in one state."""
    ahead = _in_order(state)
    if call.result is not None:
        [record] = call.parsed(_shown)
        places = {item.record: item.place for item in state}
        if record not in places:
            same_id = [other for other in places if other[0] == record[0]]
            return _ITEMS.difference([record], [same_id])

        # The history lists the plans of a long run one after the other, although they ran at once.
        if call.plan and not call.overlaps:
            return None
        ahead = [item for item in ahead if item.place < places[record]]

    if not ahead:
        return None
    item_id, _ = ahead[0].record
    text = "is lost or stuck: it is the oldest, but pop does not return it"
    return _ITEMS.wrong(item_id, Effect.LOST, "pop", text, "is missing")


def _wrong_list(state: State, call: Call) -> Violation | None:
    """Say what is wrong with the result of `pending_tasks` in one state."""
    shown = call.parsed(_shown)
    difference = _ITEMS.difference(shown, [[item.record for item in sorted(state)]])
    if difference is not None:
        return difference

    expected = [item.record for item in _in_order(state)]
    for record, oldest in zip(filter(set(expected).__contains__, shown), expected, strict=True):
        if record != oldest:
            text = "comes out before an older one"
            return _ITEMS.wrong(record[0], Effect.WRONG_RESULT, "pop", text, "is out of order")
    return None


def _in_order(state: State) -> list[Item]:
    """Return the items that have a place, the oldest first."""
    return sorted(item for item in state if item.place != _NOWHERE)


def _record(task: Json) -> Record:
    return task["task_id"], body_of(task)


def _shown(call: Call) -> list[Record]:
    """Return the items that `pop` or `pending_tasks` has returned."""
    if call.method == "pending_tasks":
        return list(map(_record, call.result))
    return [] if call.result is None else [_record(call.result)]
