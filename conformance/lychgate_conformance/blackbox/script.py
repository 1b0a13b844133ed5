"""Defines scripts, which adapters do while they are recorded, and what a crash may then leave.

A script is a list of words (see `dialect`). They are done one after another, each by one worker.
Each word is one request and gets one line as its reply. So after its greeting, the n-th line that
an adapter prints is the acknowledgement of its n-th word.

The oracle decides what a crash may leave after the first `acked` words. A dead task is durable once
it is acknowledged (D17). So is a waiting task if the fsync frequency is 0. Otherwise a waiting task
is durable after the next `sync` or `close` of the same worker (W3).
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from lychgate_conformance.adapter.wire import Json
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
from lychgate_conformance.verdict import Failed

STORE = "store"
"""This is the store's directory below the world."""

LIVES = 100
"""Each time that a worker opens the store again, the oracle gets this added to its number."""


@dataclass(frozen=True, slots=True)
class Script:
    """Holds words, and the options of the store that they work on."""

    words: tuple[Word, ...]
    frequency: float = 0.0

    @classmethod
    def of(cls, text: str, frequency: float = 0.0) -> Script:
        return cls(parse_words(text), frequency)

    def __str__(self) -> str:
        return " ".join(map(str, self.words))

    def recovery(self) -> Script:
        """Return the script that recovers from a crash state. It lists all tasks, and then adds."""
        return Script.of("open list pending dead:recovered task:recovered close", self.frequency)

    def request(
        self, word: Word, place: int, world: Path, answered: Sequence[Answered] = ()
    ) -> tuple[StoreCall | None, Json]:
        """Return the call and the request of a word. `answered` holds the words before it."""
        if word.kind == "open":
            return None, self.opening(1, world)
        call = self.call(word, place, answered)
        return call, call.request()

    def opening(self, handle: int, world: Path) -> Json:
        """Return the request that opens the store of a world."""
        return open_request(handle, world / STORE, prefix=PREFIX, fsync_frequency=self.frequency)

    def call(self, word: Word, place: int, answered: Sequence[Answered]) -> StoreCall:
        return call_of(word, place, 1)

    def history(
        self,
        answered: Sequence[Answered],
        capabilities: Capabilities,
        initial: frozenset[Any] | None = None,
    ) -> ScriptHistory:
        """Return the history of these words. `initial` is what an earlier history has `left`."""
        history = TaskScriptHistory(answered, capabilities, self.frequency)
        return history if initial is None else replace(history, initial=initial)

    def after_faults(self) -> tuple[Word, ...]:
        """Return the words that test whether the store still works after an injected error."""
        return parse_words("list pending dead:later task:later list pending")


@dataclass(frozen=True, slots=True)
class Answered:
    """Holds a word, its call and its reply. `at` is the position of that reply in the log.

    If there is no reply, the worker was killed during the word, and `at` is its last step.
    """

    word: Word
    call: StoreCall | None
    reply: Json
    at: int = -1
    alone: bool = True
    """If this is true, an open must adopt all that others left, except unreadable files (W14)."""

    @property
    def error(self) -> Json | None:
        """Return the error that the word raised, or None."""
        return None if self.reply is None else self.reply.get("error")

    @property
    def method(self) -> str:
        return self.word.kind if self.call is None else self.call.method

    def operation(self) -> Operation | None:
        """Return what the word means to the oracle, or None for a sync or a tick."""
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
    """Return the result of a call, or of an open. Raise CallError if the backend raised."""
    return ok_of("open", reply) if call is None else value_of(call, reply)


def checked(word: Word, call: StoreCall | None, reply: Json) -> Answered:
    """Return a word with its reply. Raise Failed if the call raised, since scripts are valid."""
    try:
        answer_of(call, reply)
    except CallError as error:
        raise Failed(f"{word}: {error}") from error
    return Answered(word, call, reply)


@dataclass(slots=True)
class ScriptHistory(ABC):
    """Holds all words of a recording in order, and says what a store may show after each."""

    answered: Sequence[Answered]
    capabilities: Capabilities
    frequency: float

    def acked(self, upto: int) -> int:
        """Return the number of words that are acknowledged within the first `upto` micro-ops."""
        count = 0
        for answered in self.answered:
            if answered.word.kind != "exit" and answered.at >= upto:
                break
            count += 1
        return count

    @abstractmethod
    def allows(self, view: View, acked: int, host_crash: bool) -> bool:
        """Return True if a crash after `acked` words may leave this view. May raise TooMany."""

    @abstractmethod
    def left(self) -> frozenset[Any]:
        """Return the states in which the store may be after all words, without a crash."""

    @abstractmethod
    def contradiction(self) -> object:
        """Return the first result that no order of the words explains without a crash, or None."""

    @abstractmethod
    def difference(self, view: View, acked: int, host_crash: bool) -> str:
        """Say what is wrong with a view that is not allowed."""

    @abstractmethod
    def second(self, answered: Sequence[Answered], acked: int, seen_at: int) -> ScriptHistory:
        """Return the history of a recovery from a crash after `acked` words of this history.

        It starts from the states of that crash. Whatever the first `seen_at` words of the recovery
        have shown as absent must stay absent.
        """


@dataclass(slots=True)
class TaskScriptHistory(ScriptHistory):
    """Judges the words of a task store."""

    initial: frozenset[StoreState] = frozenset((StoreState(),))
    late: frozenset[StoreState] = frozenset()
    late_from: int = 1 << 30
    """After this many words, `late` replaces `initial`, because a task that a caller has seen as
    absent must stay absent (D29)."""
    _known: dict[tuple[int, bool], frozenset[StoreState]] = field(default_factory=dict)
    _views: dict[tuple[int, bool], frozenset[View]] = field(default_factory=dict)

    def states(self, acked: int, host_crash: bool) -> frozenset[StoreState]:
        """Return the states that a crash may leave after `acked` words, during the next one."""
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
        """Return what the next process may see after a crash that follows `acked` words."""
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
        return "; ".join(parts) or "the dead tasks are in the wrong order, or one is shown twice"

    def second(self, answered: Sequence[Answered], acked: int, seen_at: int) -> TaskScriptHistory:
        initial = self.states(acked, True)
        shown: dict[str, Any] = {"list": (), "pending": ()}  # A backend may lack dead tasks.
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
    """Yield a word that raised, unless it surely had no effect. A failed close still releases."""
    if isinstance(did.operation, oracle.End):
        yield did
    elif not isinstance(did.operation, oracle.Begin) and error["definite"] is not True:
        yield replace(did, fate=Fate.MAYBE)


def canonical(view: View, rules: Rules) -> View:
    """Sort the dead tasks of a view, unless the backend promises their order."""
    if rules.list_order == "file":
        return view
    return View(tuple(sorted(view.dead, key=repr)), view.pending)


def _names(found: list[str]) -> str:
    return ", ".join(map(ascii, found))


def _distance(a: View, b: View) -> int:
    return len(set(a.dead) ^ set(b.dead)) + len(a.pending ^ b.pending)


def agreeing(states: frozenset[StoreState], seen: View) -> frozenset[StoreState]:
    """Return the states that hold no task beyond those that were seen."""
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
    """Return the words with the positions of their acknowledgements in the log.

    `said` holds the adapter and the log length of each printed line, and `order` holds the worker
    of each adapter. The last lines of an adapter are the replies to its words, one for each.
    """
    found = list(answered)
    for adapter, worker in enumerate(order):
        lines = [at for who, at in said if who == adapter]
        mine = [
            place
            for place, it in enumerate(answered)
            if it.word.worker == worker and it.word.kind != "exit" and it.reply is not None
        ]
        assert len(lines) >= len(mine), "every reply is a line"
        for place, at in zip(mine, lines[len(lines) - len(mine) :], strict=True):
            found[place] = replace(found[place], at=at)
    return found
