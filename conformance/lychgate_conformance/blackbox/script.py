"""Scripts: what adapters are asked to do while they are recorded, and what that obliges them to.

A script is a list of words (see `dialect`), done one after the other, each by one worker.

Rules of this file
  * One word is one request and so one line of answer: the n-th line that an adapter says in a
    recording is the acknowledgement of its n-th word. (A greeting comes before all of them.)
  * What a crash may leave after the first `acked` words is the oracle's affair. Dead tasks are
    durable at their acknowledgement (D17); waiting tasks with frequency 0, or at a later `sync` or
    `close` of the same worker (W3).
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from lychgate_conformance.blackbox.dialect import Word, call_of, parse_words
from lychgate_conformance.capabilities import Capabilities
from lychgate_conformance.harness.store import (
    PREFIX,
    CallError,
    StoreCall,
    ok_of,
    open_request,
    value_of,
)
from lychgate_conformance.oracle import tasks as oracle
from lychgate_conformance.oracle.after_crash import View, after_host_crash, fits, views
from lychgate_conformance.oracle.task_history import operation_of, result_of
from lychgate_conformance.oracle.tasks import Did, Fate, Operation, Rules, StoreState
from lychgate_conformance.protocol.wire import Json
from lychgate_conformance.verdict import Failed

STORE = "store"
"""The store's directory below the world."""

LIVES = 100
"""A worker that opens the store again is another one to the oracle, so much further on."""


@dataclass(frozen=True, slots=True)
class Script:
    """Words, and the options of the store that they work on."""

    words: tuple[Word, ...]
    frequency: float = 0.0

    @classmethod
    def of(cls, text: str, frequency: float = 0.0) -> Script:
        return cls(parse_words(text), frequency)

    def __str__(self) -> str:
        return " ".join(map(str, self.words))

    def recovery(self) -> Script:
        """What is done on a crash state whose recovery is recorded: first all that there is is
        looked at, then something is added."""
        return Script.of("open list pending dead:recovered task:recovered close", self.frequency)

    def request(
        self, word: Word, place: int, world: Path, answered: Sequence[Answered] = ()
    ) -> tuple[StoreCall | None, Json]:
        """The call and the request of a word, after those that were told."""
        if word.kind == "open":
            return None, self.opening(1, world)
        call = self.call(word, place, answered)
        return call, call.request()

    def opening(self, handle: int, world: Path) -> Json:
        """The request that opens the store of a world."""
        return open_request(handle, world / STORE, prefix=PREFIX, fsync_frequency=self.frequency)

    def call(self, word: Word, place: int, answered: Sequence[Answered]) -> StoreCall:
        return call_of(word, place, 1)

    def history(
        self,
        answered: Sequence[Answered],
        capabilities: Capabilities,
        initial: frozenset[Any] | None = None,
    ) -> ScriptHistory:
        """What the words oblige to, once they are told; `initial` is what another one `left`."""
        history = TaskScriptHistory(answered, capabilities, self.frequency)
        return history if initial is None else replace(history, initial=initial)

    def after_faults(self) -> tuple[Word, ...]:
        """What is done when a fault is over, to see that the store can be used."""
        return parse_words("list pending dead:later task:later list pending")


@dataclass(frozen=True, slots=True)
class Answered:
    """A word, its request and the answer; `at` is where its acknowledgement stands in the log.

    Without an answer the worker was killed within the word; `at` is where it did its last step.
    """

    word: Word
    call: StoreCall | None
    reply: Json
    at: int = -1
    alone: bool = True
    """Whether an open takes over all that others left: not where a file could not be read (W14)."""

    @property
    def error(self) -> Json | None:
        """What it raised, None when it did not."""
        return None if self.reply is None else self.reply.get("error")

    @property
    def method(self) -> str:
        return self.word.kind if self.call is None else self.call.method

    def operation(self) -> Operation | None:
        """What it means to the oracle; None for a sync."""
        match self.word.kind:
            case "open":
                return oracle.Begin(self.alone)
            case "close" | "exit":
                return oracle.End()
            case "sync" | "tick":
                return None
        assert self.call is not None
        return operation_of(self.call)


def answer_of(call: StoreCall | None, reply: Json) -> object:
    """The value of a call, or of an open. CallError when it raised."""
    return ok_of("open", reply) if call is None else value_of(call, reply)


def checked(word: Word, call: StoreCall | None, reply: Json) -> Answered:
    """The told word. Failed when the call raised: no script gives a reason to."""
    try:
        answer_of(call, reply)
    except CallError as error:
        raise Failed(f"{word}: {error}") from error
    return Answered(word, call, reply)


@dataclass(slots=True)
class ScriptHistory(ABC):
    """All words of a recording in order, and what may be seen after any number of them."""

    answered: Sequence[Answered]
    capabilities: Capabilities
    frequency: float

    def acked(self, upto: int) -> int:
        """How many words are acknowledged within the first `upto` micro-ops."""
        count = 0
        for answered in self.answered:
            if answered.word.kind != "exit" and answered.at >= upto:
                break
            count += 1
        return count

    @abstractmethod
    def allows(self, view: View, acked: int, host_crash: bool) -> bool:
        """Whether this may be seen after a crash behind `acked` words. May raise TooMany."""

    @abstractmethod
    def left(self) -> frozenset[Any]:
        """The states in which all words, and no crash, can have left the store."""

    @abstractmethod
    def contradiction(self) -> object:
        """The first answer that no order of the words explains, where nobody crashed; or None."""

    @abstractmethod
    def difference(self, view: View, acked: int, host_crash: bool) -> str:
        """What is wrong with a view that is not allowed, in words."""

    @abstractmethod
    def second(self, answered: Sequence[Answered], acked: int, seen_at: int) -> ScriptHistory:
        """What a recovery obliges to that began on a crash state of this history: its states, less
        what the first `seen_at` words have shown as absent."""


@dataclass(slots=True)
class TaskScriptHistory(ScriptHistory):
    """Words of a task store."""

    initial: frozenset[StoreState] = frozenset((StoreState(),))
    late: frozenset[StoreState] = frozenset()
    late_from: int = 1 << 30
    """Acknowledged words from which on `late` holds in place of `initial`: what somebody has seen
    as absent stays absent (D29)."""
    _known: dict[tuple[int, bool], frozenset[StoreState]] = field(default_factory=dict)
    _views: dict[tuple[int, bool], frozenset[View]] = field(default_factory=dict)

    def states(self, acked: int, host_crash: bool) -> frozenset[StoreState]:
        """The states that a crash may leave after `acked` words, with the next one in flight."""
        key = acked, host_crash
        if key not in self._known:
            dids = list(self._dids(acked))
            known = {did.begun // 2 for did in dids if self._durable(did, acked)}
            self._known[key] = after_host_crash(
                dids,
                self.rules,
                lambda did: not host_crash or did.begun // 2 in known,
                self.late if acked >= self.late_from else self.initial,
            )
        return self._known[key]

    def left(self) -> frozenset[StoreState]:
        return self.states(len(self.answered), host_crash=False)

    def contradiction(self) -> oracle.Violation | None:
        found = oracle.outcomes(self._dids(len(self.answered)), self.rules, self.initial)
        return found if isinstance(found, oracle.Violation) else None

    def views(self, acked: int, host_crash: bool) -> frozenset[View]:
        """What the next process may see after that crash."""
        return views(self.states(acked, host_crash), self.rules)

    @property
    def rules(self) -> Rules:
        return Rules.of(self.capabilities)

    def allows(self, view: View, acked: int, host_crash: bool) -> bool:
        key = acked, host_crash
        if key not in self._views:
            found = (canonical(it, self.rules) for it in self.views(acked, host_crash))
            self._views[key] = frozenset(found)
        return fits(view, self._views[key], self.rules)

    def difference(self, view: View, acked: int, host_crash: bool) -> str:
        allowed = self.views(acked, host_crash)
        best = min(allowed, key=lambda it: (_distance(view, it), repr(it)))
        parts = []
        if missing := [it.task_id for it in best.dead if it not in view.dead]:
            parts.append(f"dead {_names(missing)} lost")
        if more := [it.task_id for it in view.dead if it not in best.dead]:
            parts.append(f"dead {_names(more)} came back or was never added")
        if gone := sorted(it[0] for it in best.pending - view.pending):
            parts.append(f"task {_names(gone)} lost")
        if extra := sorted(it[0] for it in view.pending - best.pending):
            parts.append(f"task {_names(extra)} came back or was never added")
        return "; ".join(parts) or "dead tasks in another order, or a record twice"

    def second(self, answered: Sequence[Answered], acked: int, seen_at: int) -> TaskScriptHistory:
        initial = self.states(acked, True)
        shown: dict[str, Any] = {"list": (), "pending": ()}  # no dead tasks, where there are none
        for it in answered[:seen_at]:
            if it.call is not None:
                shown[it.word.kind] = result_of(value_of(it.call, it.reply))
        records, pending = shown["list"], shown["pending"]
        late = agreeing(initial, View(records, frozenset(pending)))
        return TaskScriptHistory(
            answered, self.capabilities, self.frequency, initial, late or initial, seen_at
        )

    def _dids(self, acked: int) -> Iterable[Did]:
        opens: Counter[int] = Counter()
        for place, answered in enumerate(self.answered[: acked + 1]):
            operation = answered.operation()
            if operation is None:
                continue
            worker, begun, ended = answered.word.worker, 2 * place, 2 * place + 1
            opens[worker] += answered.word.kind == "open"
            worker += LIVES * max(0, opens[worker] - 1)
            if place < acked and answered.reply is None:
                yield Did(worker, operation, begun, ended, Fate.MAYBE)
            elif place < acked and answered.error is not None:
                yield from _failed(Did(worker, operation, begun, ended), answered.error)
            elif place < acked:
                result = None
                if answered.call is not None and answered.word.kind != "close":
                    result = result_of(value_of(answered.call, answered.reply))
                yield Did(worker, operation, begun, ended, Fate.RETURNED, result)
            elif not isinstance(operation, (oracle.Begin, oracle.End)):
                yield Did(worker, operation, begun, ended, Fate.MAYBE)

    def _durable(self, did: Did, acked: int) -> bool:
        if not isinstance(did.operation, (oracle.AddTask, oracle.RemoveTask)):
            return True
        if self.capabilities.fsync_policy == "always":
            return True
        if self.capabilities.fsync_policy == "never":
            return False
        if self.frequency == 0:
            return True
        place = did.begun // 2
        later = self.answered[place + 1 : acked]
        return any(
            it.word.kind in ("sync", "close")
            and it.word.worker == self.answered[place].word.worker
            and it.error is None
            for it in later
        )


def _failed(did: Did, error: Json) -> Iterable[Did]:
    """A word that raised: it did not happen, or nobody knows. A failed close still lets go."""
    if isinstance(did.operation, oracle.End):
        yield did
    elif not isinstance(did.operation, oracle.Begin) and error["definite"] is not True:
        yield replace(did, fate=Fate.MAYBE)


def canonical(view: View, rules: Rules) -> View:
    """Dead tasks in their order, or sorted where no order is claimed."""
    if rules.list_order == "file":
        return view
    return View(tuple(sorted(view.dead, key=repr)), view.pending)


def _names(found: list[str]) -> str:
    return ", ".join(map(ascii, found))


def _distance(a: View, b: View) -> int:
    return len(set(a.dead) ^ set(b.dead)) + len(a.pending ^ b.pending)


def agreeing(states: frozenset[StoreState], seen: View) -> frozenset[StoreState]:
    """The states that hold nothing but what was seen."""
    pending = {it[:2] for it in seen.pending}
    return frozenset(
        state
        for state in states
        if set(state.dead) <= set(seen.dead)
        and {(it.task_id, it.body) for it in state.tasks} <= pending
    )


def place_acks(
    said: Sequence[tuple[int, int]], answered: Sequence[Answered], order: Sequence[int]
) -> list[Answered]:
    """The words with the places of their acknowledgements.

    `said` are the lines of a recording (adapter and log length), `order` the workers of its
    adapters. The last lines of an adapter answer its words, one each.
    """
    found = list(answered)
    for adapter, worker in enumerate(order):
        lines = [at for who, at in said if who == adapter]
        mine = [
            place
            for place, it in enumerate(answered)
            if it.word.worker == worker and it.word.kind != "exit" and it.reply is not None
        ]
        assert len(lines) >= len(mine), "every answer is a line"
        for place, at in zip(mine, lines[len(lines) - len(mine) :], strict=True):
            found[place] = replace(found[place], at=at)
    return found
