"""Defines the scripts of the delivery queue, and what the queue must show after each word.

    open   close   exit (without closing)   claim   items   recover
    put:KEY   put:KEY*3000 (with a payload of 3000 bytes)
    ack:KEY   retry:KEY   delay:KEY (retry, and not before an hour)   quarantine:KEY

A key stands for the item that was put under it. A word about that item presents the receipt of the
item's last claim. The clock stands still, so that no lease expires during a script.

A *word* is one operation of a script, such as `put:a` (see `dialect`).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from lychgate_conformance.adapter.wire import Json, short
from lychgate_conformance.blackbox.dialect import Word, words_of
from lychgate_conformance.blackbox.script import STORE, Answered, Script, ScriptHistory
from lychgate_conformance.capabilities import Capabilities
from lychgate_conformance.harness.delivery_queue import (
    BEGIN_MS,
    LEASE_MS,
    LeasedItem,
    ShownItem,
    result_of,
)
from lychgate_conformance.harness.store import StoreCall, open_request
from lychgate_conformance.oracle import delivery as oracle
from lychgate_conformance.oracle.after_crash import View
from lychgate_conformance.oracle.delivery import QueueCall, QueueState, Span
from lychgate_conformance.oracle.delivery_history import did_of
from lychgate_conformance.verdict import Failed

KINDS = (
    "open",
    "close",
    "exit",
    "claim",
    "items",
    "recover",
    "put",
    "ack",
    "retry",
    "delay",
    "quarantine",
)
STANDING: Span = (BEGIN_MS, BEGIN_MS)
ANY_TIME: Span = (0, 1 << 60)
NOBODY = 4711


@dataclass(frozen=True, slots=True)
class QueueView(View):
    """Holds what a process sees when it opens the queue. A queue has items instead of tasks."""

    items: tuple[ShownItem, ...] = ()
    claimed: tuple[tuple[int, bytes], ...] | None = None
    """If a queue cannot list items, this has the number and payload of each claimable item."""

    def __str__(self) -> str:
        return short(list(self.items if self.claimed is None else self.claimed))


def seen(items: Sequence[ShownItem]) -> QueueView:
    return QueueView((), frozenset(), tuple(items))


@dataclass(frozen=True, slots=True)
class QueueScript(Script):
    """Holds words and limits for a queue. `now_ms` is set if the suite controls its clock."""

    limits: Mapping[str, object] = field(default_factory=dict)
    now_ms: int | None = None

    def recovery(self) -> Script:
        words = words_of("open items put:recovered claim items close", KINDS)
        return QueueScript(words, limits=self.limits, now_ms=self.now_ms)

    def opening(self, handle: int, world: Path) -> Json:
        clock = {} if self.now_ms is None else {"now_ms": self.now_ms}
        return open_request(handle, world / STORE, **self.limits, **clock)

    def call(self, word: Word, place: int, answered: Sequence[Answered]) -> StoreCall:
        return StoreCall(1, *_call(word, place, answered))

    def history(
        self,
        answered: Sequence[Answered],
        capabilities: Capabilities,
        initial: frozenset[Any] | None = None,
    ) -> QueueScriptHistory:
        history = QueueScriptHistory(
            answered, capabilities, self.frequency, self.now_ms is not None
        )
        return history if initial is None else replace(history, initial=initial)

    def after_faults(self) -> tuple[Word, ...]:
        return words_of("close open items put:later claim items", KINDS)


def _call(word: Word, place: int, answered: Sequence[Answered]) -> tuple[str, tuple[object, ...]]:
    """Return the method and the arguments for a word. `place` makes every payload different."""
    match word.kind:
        case "put":
            return "enqueue", (b"%d:" % place + b"x" * word.size,)
        case "claim":
            return "claim", (LEASE_MS,)
        case "items" | "close" | "recover":
            return word.kind, ()
    seq, receipt = _claim_of(word.keys[0], answered)
    match word.kind:
        case "ack":
            return "ack", (seq, receipt)
        case "retry" | "delay":
            return "retry", (seq, receipt, LEASE_MS if word.kind == "delay" else 0)
        case _:
            assert word.kind == "quarantine", word.kind
            return "quarantine", (seq, receipt, f"no such address: {word.keys[0]}")


def _claim_of(key: str, answered: Sequence[Answered]) -> tuple[int, int | None]:
    """Return the number of the item that was put under a key, and the receipt of its last claim.

    If no result has revealed the number, return one that no item has.
    """
    seq, receipt = 0, None
    for it in answered:
        if it.call is None or it.reply is None or it.error is not None:
            continue
        answer = result_of(it.call, it.reply)
        if it.word.kind == "put" and it.word.keys == (key,) and isinstance(answer, int):
            seq = answer
        if isinstance(answer, LeasedItem) and answer.seq == seq:
            receipt = answer.receipt
    return seq or NOBODY, receipt


@dataclass(slots=True)
class QueueScriptHistory(ScriptHistory):
    """Judges the words of a queue.

    Every result is durable, even that of a read: an item that was shown stays, and one that was
    shown as absent stays absent. So a kill and a power cut allow the same states.
    """

    stands: bool
    """If this is true, the clock stands still. Otherwise a call may have happened at any time."""
    initial: frozenset[QueueState] = frozenset((QueueState(),))
    _known: dict[int, frozenset[QueueState]] = field(default_factory=dict)

    @property
    def when(self) -> Span:
        return STANDING if self.stands else ANY_TIME

    def states(self, acked: int) -> frozenset[QueueState]:
        """Return the states that a crash may leave after `acked` words, during the next one."""
        if acked not in self._known:
            found = oracle.outcomes(self._dids(acked), self.capabilities, self.initial)
            if isinstance(found, oracle.QueueViolation):
                raise Failed(f"a result is wrong even before any crash: {found}")
            self._known[acked] = found
        return self._known[acked]

    def left(self) -> frozenset[QueueState]:
        return self.states(len(self.answered))

    def contradiction(self) -> oracle.QueueViolation | None:
        dids = self._dids(len(self.answered))
        found = oracle.outcomes(dids, self.capabilities, self.initial)
        return found if isinstance(found, oracle.QueueViolation) else None

    def _dids(self, acked: int) -> Iterator[QueueCall]:
        for place, answered in enumerate(self.answered[: acked + 1]):
            if answered.call is None:
                continue
            did = did_of(answered.call, answered.reply if place < acked else None, self.when)
            if did is not None:
                yield did

    def allows(self, view: View, acked: int, host_crash: bool) -> bool:
        assert isinstance(view, QueueView)
        if view.claimed is not None:
            return any(self._gives(it, view.claimed) for it in self.states(acked))
        return any(oracle.matched(it, view.items, self.when) for it in self.states(acked))

    def _gives(self, state: QueueState, claimed: Sequence[tuple[int, bytes]]) -> bool:
        """Return True if claiming until EMPTY can return exactly these items in a state.

        If the suite controls the clock, it has first moved it past every lease and delay.
        """
        left = [it for it in state.entries if it.reason is None]
        for seq, payload in claimed:
            fitting = [it for it in left if it.payload == payload and it.seq in (None, seq)]
            if not fitting:
                return False
            left.remove(fitting[0])
        return not any(self.stands or it.can_be_claimed(self.when) for it in left)

    def difference(self, view: View, acked: int, host_crash: bool) -> str:
        assert isinstance(view, QueueView)
        states = self.states(acked)
        if view.claimed is not None:
            numbers = sorted(seq for seq, _ in view.claimed)
            sure = [{it.seq for it in state.entries if it.reason is None} for state in states]
            if gone := set.intersection(*sure) - {None, *numbers}:
                return f"items {sorted(filter(None, gone))} lost: claims return {numbers}"
            return f"claims return {numbers}: one of them came back or was never added"
        shown = {it.seq: it for it in view.items}
        best = min(states, key=lambda it: (len({e.seq for e in it.entries} ^ {*shown}), repr(it)))
        held = {it.seq: it for it in best.entries if it.seq is not None}
        parts = [f"{oracle.shown(it)} lost" for seq, it in held.items() if seq not in shown]
        parts += [
            f"item {seq} ({it.state}) came back or was never enqueued"
            for seq, it in shown.items()
            if seq not in held
        ]
        parts += [
            f"{oracle.shown(held[seq])} is shown as {it.state}, {it.attempts} attempts, "
            f"payload {short(it.payload, 40)}, reason {short(it.reason, 40)}"
            for seq, it in shown.items()
            if seq in held and oracle.matched(QueueState((held[seq],)), (it,), self.when) is None
        ]
        return "; ".join(parts) or "the items are in the wrong order, or one is shown twice"

    def second(self, answered: Sequence[Answered], acked: int, seen_at: int) -> QueueScriptHistory:
        return replace(self, answered=answered, initial=self.states(acked), _known={})
