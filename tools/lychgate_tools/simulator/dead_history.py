"""Asks the conformance suite's oracle whether the results about dead tasks are possible.

A result or a crash state is allowed if `oracle.outcomes` can put the calls of the run into an order
that explains it. A call that is still running may have taken effect or not. This file decides
nothing itself, so that there is only one oracle. It only gives each contradiction a name, such as
`acknowledged-add-lost`, by which a mutant says how it must fail.

Normally a read is *binding*: a record that it has shown must still be there later. After a power
cut, or after a failed fsync has dropped data from the page cache, a record that was never durable
may be gone. `binding` is then False, and a read only proves what was absent (D29, D34).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from lychgate_conformance.oracle import tasks as suite
from lychgate_conformance.oracle.after_crash import without_sights
from lychgate_conformance.oracle.tasks import Did, Fate, Rules, StoreState, Violation
from lychgate_tools.simulator.oracle import ACKED, MAYBE, NO, Change, Record, StoreOracle

_RULES = Rules()
_FATES = {ACKED: Fate.RETURNED, MAYBE: Fate.MAYBE, NO: Fate.FAILED}


def _word(record: Record) -> suite.KnownDead:
    return suite.KnownDead(record[0], str(record[1]))


def _back(record: suite.KnownDead) -> Record:
    return record.task_id, int(record.body)


def listed(change: Change, shown: Sequence[Record]) -> Did:
    """Describe for the oracle a call of `list_dead_tasks` that has returned."""
    return _read(change, suite.ListDead(), tuple(map(_word, shown)))


def found(change: Change, key: str, record: Record | None) -> Did:
    """Describe for the oracle a call of `find_dead_task` that has returned."""
    return _read(change, suite.FindDead(key), None if record is None else _word(record))


def _read(change: Change, operation: suite.Operation, result: object) -> Did:
    return Did(0, operation, change.start, change.end, Fate.RETURNED, result)


def history(model: StoreOracle, binding: bool) -> Iterator[Did]:
    """Yield the calls on dead tasks so far. A read that does not bind shows only absences."""
    since = model.host_crash if binding else model.time + 1
    changes = [
        _did(model, it, suite.AddDead(_word(record)))
        for record, it in model.adds
        if it.start > 0  # The other records were there before the run began.
    ]
    for key, removals in model.removals.items():
        operation = suite.RemoveDead(frozenset((key,)))
        changes += [_did(model, it, operation) for it in removals]
    yield from without_sights([*changes, *(it for it in model.reads if it.begun < since)])
    yield from (it for it in model.reads if it.begun >= since)


def _did(model: StoreOracle, change: Change, operation: suite.Operation) -> Did:
    fate = _FATES.get(change.status, Fate.MAYBE)
    ended = min(change.end, model.time + 1)
    return Did(0, operation, change.start, ended, fate, change.count)


def possible(model: StoreOracle, binding: bool, *reads: Did) -> frozenset[tuple[Record, ...]]:
    """Return each list of records that the store may hold now, given these further reads.

    The result is empty if no order of the calls explains what they returned.
    """
    first = StoreState(tuple(map(_word, model.first)))
    states = suite.outcomes([*history(model, binding), *reads], _RULES, (first,))
    if isinstance(states, Violation):
        return frozenset()
    return frozenset(tuple(map(_back, state.dead)) for state in states)


def state_contradiction(model: StoreOracle, shown: Sequence[Record], binding: bool) -> str:
    """Return what is wrong with the records that a new process sees, or ""."""
    allowed = model.possible.get(binding)
    if allowed is None:
        allowed = model.possible[binding] = possible(model, binding)
    return "" if tuple(shown) in allowed else _name(model, shown, allowed)


def list_contradiction(
    model: StoreOracle, read: Did, shown: Sequence[Record], binding: bool
) -> str:
    """Return what is wrong with the result of `list_dead_tasks`, or ""."""
    if possible(model, binding, read):
        return ""
    return _name(model, shown, possible(model, binding))


def find_contradiction(model: StoreOracle, read: Did, record: Record | None, binding: bool) -> str:
    """Return what is wrong with the result of `find_dead_task`, or ""."""
    if possible(model, binding, read):
        return ""
    assert isinstance(read.operation, suite.FindDead)
    key = read.operation.task_id
    if record is None:
        return f"acknowledged-add-lost: find gave nothing for {key}"
    if record[0] != key:
        return f"wrong-record-found: {record} for {key}"
    if why := _why_hidden(model, record, possible(model, binding)):
        return f"{why}: {record} (find)"
    return f"older-record-found: {record}"


def count_contradiction(model: StoreOracle, change: Change, key: str, binding: bool) -> str:
    """Return what is wrong with the count that a finished removal has returned, or ""."""
    if possible(model, binding):
        return ""
    return f"wrong-count: {change.count} for {key}"


# --- names --------------------------------------------------------------------------------------


def _name(
    model: StoreOracle, shown: Sequence[Record], allowed: frozenset[tuple[Record, ...]]
) -> str:
    """Name the contradiction between the records that were shown and those that are allowed."""
    if len(set(shown)) != len(shown):
        twice = next(it for place, it in enumerate(shown) if it in shown[:place])
        return f"duplicate-record: {twice}"
    for record in shown:
        if why := _why_hidden(model, record, allowed):
            return f"{why}: {record}"
    for record, _ in model.adds:
        if record not in shown and allowed and all(record in view for view in allowed):
            return f"acknowledged-add-lost: {record}"
    if any(set(view) == set(shown) for view in allowed):
        return f"order-changed: {list(shown)}"
    return f"no-order-explains: {list(shown)}"


def _why_hidden(model: StoreOracle, record: Record, allowed: frozenset[tuple[Record, ...]]) -> str:
    """Return why a record must not be visible, or "" if it may be."""
    adds = [add for known, add in model.adds if known == record]
    if not adds:
        return "alien-record"
    if any(record in view for view in allowed):
        return ""
    if all(add.status == NO for add in adds):
        return "definite-failure-visible"
    removals = model.removals.get(record[0], ())
    if any(it.status == ACKED and it.start > adds[-1].end for it in removals):
        return "removed-came-back"
    return "absent-came-back"
