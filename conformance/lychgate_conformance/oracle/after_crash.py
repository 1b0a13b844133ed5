"""Compute the states that a power cut may leave, and what reads may return afterwards.

The end of a process loses nothing, although a running call may have taken effect or not. A power
cut may also lose changes that were acknowledged but not durable yet (W3).

A read does not make a record durable, so a record that a read has shown may still be lost unless
its own call was acknowledged (D34). But if a read has shown that a record is absent after its call
ended, the record must stay absent (D29).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace

from lychgate_conformance.oracle.tasks import (
    READS,
    AddDead,
    Begin,
    Did,
    Fate,
    FindDead,
    KnownDead,
    ListDead,
    Rules,
    SeeAbsent,
    StoreState,
    Violation,
    outcomes,
    pending_view,
    steps,
)


def after_host_crash(
    history: Iterable[Did],
    rules: Rules,
    durable: Callable[[Did], bool],
    initial: Iterable[StoreState] = (StoreState(),),
) -> frozenset[StoreState]:
    """Return the states that a power cut at the end of the history may leave.

    A call may be lost if it was running, or if it returned and `durable` is false for it.
    """
    kept = []
    for did in without_sights(history):
        lost = did.fate is Fate.RETURNED and not durable(did)
        kept.append(replace(did, fate=Fate.MAYBE, result=None) if lost else did)
    states = outcomes(kept, rules, initial)
    assert not isinstance(states, Violation), "without reads only a count can contradict"
    return frozenset(replace(state, alive=frozenset()) for state in states)


def without_sights(history: Iterable[Did]) -> Iterator[Did]:
    """Yield the history with each read reduced to the part that must survive a power cut.

    That part is the absence of a dead task whose `add_dead_task` had ended with an unknown outcome
    (D29).
    """
    doubtful: list[tuple[int, KnownDead]] = []
    for did in sorted(history, key=lambda it: it.ended):
        operation = did.operation
        if isinstance(operation, AddDead) and did.fate is Fate.MAYBE:
            doubtful.append((did.ended, operation.record))
        if not isinstance(operation, READS):
            yield did
        elif did.fate is Fate.RETURNED:
            earlier = (record for ended, record in doubtful if ended < did.begun)
            absent = frozenset(record for record in earlier if _shows_absent(did, record))
            if absent:
                yield replace(did, operation=SeeAbsent(absent))


def _shows_absent(did: Did, record: KnownDead) -> bool:
    operation = did.operation
    if isinstance(operation, FindDead):
        return did.result is None and operation.task_id == record.task_id
    whole = isinstance(operation, ListDead) and operation.limit is None and operation.offset == 0
    return whole and isinstance(did.result, tuple) and record not in did.result


@dataclass(frozen=True, slots=True)
class View:
    """A single worker that opens the store sees these dead and pending tasks."""

    dead: tuple[KnownDead, ...]
    pending: frozenset[tuple[str, str, float | None]]

    def __str__(self) -> str:
        dead, tasks = [it.task_id for it in self.dead], sorted(it[0] for it in self.pending)
        return f"dead={dead} waiting={tasks}"


def views(states: Iterable[StoreState], rules: Rules, worker: int = -1) -> frozenset[View]:
    """Return everything that a single new worker may see after any of the states."""
    opened = Did(worker, Begin(), 0, 0)
    return frozenset(
        View(after.dead, pending_view(after, worker, rules))
        for state in states
        for after in steps(replace(state, alive=frozenset()), opened, rules)
    )


def fits(view: View, allowed: frozenset[View], rules: Rules) -> bool:
    """Tell whether a view is one of the allowed ones."""
    if rules.pending_scope != "due_unclaimed":
        return view in allowed
    return any(view.dead == it.dead and view.pending <= it.pending for it in allowed)
