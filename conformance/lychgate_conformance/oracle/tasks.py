"""This oracle decides whether the results of a task store are possible.

The suite and the simulator use it for races, kills and crash states alike. It knows what the seven
methods mean (D2, D12, D16, D17, D26, W2, W7, W12), and nothing about files.

    a call that returned            took effect once, between its begin and its end
    a call that failed for sure     took no effect
    any other call (killed, or      took effect once between its begin and its end, or never; so a
    with an indefinite error)       record seen absent after that does not appear later (D29)

A history is allowed when its calls can be put into one order that respects real time and has the
results that were seen (linearisability with crashes). The search keeps every state that is still
possible and moves it from one begin or end to the next, so that its cost is set by how many calls
overlap, not by how many there are.

`after_crash` adds what a power cut may lose. The simulator calls `outcomes` once for each crash
point, and then looks each crash state up in the result.
"""

from __future__ import annotations

import enum
import itertools
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from lychgate_conformance.capabilities import Capabilities
from lychgate_conformance.verdict import Inconclusive

# --- what is stored ---------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class KnownDead:
    """This is a dead task. `body` is a canonical text of all its fields but the times."""

    task_id: str
    body: str


@dataclass(frozen=True, slots=True)
class KnownTask:
    """This is a pending task, with the worker that holds it."""

    holder: int
    task_id: str
    body: str
    publish_at: float | None


@dataclass(frozen=True, slots=True)
class StoreState:
    """A state has the dead tasks in order, the pending tasks, and the workers that are alive."""

    dead: tuple[KnownDead, ...] = ()
    tasks: frozenset[KnownTask] = frozenset()
    alive: frozenset[int] = frozenset()


# --- what is done -----------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class AddDead:
    record: KnownDead


@dataclass(frozen=True, slots=True)
class RemoveDead:
    """The result is the number of distinct ids that were found."""

    task_ids: frozenset[str]


@dataclass(frozen=True, slots=True)
class ListDead:
    """The result is a tuple of `KnownDead`."""

    limit: int | None = None
    offset: int = 0


@dataclass(frozen=True, slots=True)
class FindDead:
    """The result is a `KnownDead` or None."""

    task_id: str


@dataclass(frozen=True, slots=True)
class SeeAbsent:
    """A read has shown that these records are absent, which must hold after a power cut too."""

    records: frozenset[KnownDead]


@dataclass(frozen=True, slots=True)
class AddTask:
    task_id: str
    body: str
    publish_at: float | None = None


@dataclass(frozen=True, slots=True)
class RemoveTask:
    task_id: str


@dataclass(frozen=True, slots=True)
class ListPending:
    """The result is a tuple of (task_id, body, publish_at), in any order."""


@dataclass(frozen=True, slots=True)
class Begin:
    """A worker opens the store and adopts the tasks of dead workers (W2).

    If `alone` is false, other workers open it at the same time, and each adopts a part.
    """

    alone: bool = True


@dataclass(frozen=True, slots=True)
class End:
    """A worker closed the store, exited or was killed. The next worker adopts its tasks."""


Operation = (
    AddDead
    | RemoveDead
    | ListDead
    | FindDead
    | SeeAbsent
    | AddTask
    | RemoveTask
    | ListPending
    | Begin
    | End
)
READS = (ListDead, FindDead, ListPending)


class Fate(enum.Enum):
    """A fate says whether a call has taken effect."""

    RETURNED = "returned"
    MAYBE = "may have happened"
    FAILED = "did not happen"


@dataclass(frozen=True, slots=True)
class Did:
    """This is one call of one worker. The times are integers of any one clock."""

    worker: int
    operation: Operation
    begun: int
    ended: int
    fate: Fate = Fate.RETURNED
    result: object = None

    def __post_init__(self) -> None:
        assert self.begun <= self.ended, "a call ends after it begins"


@dataclass(frozen=True, slots=True)
class Rules:
    """These capabilities of the backend change which results are allowed."""

    pending_scope: str = "owned_all"
    list_order: str = "file"
    duplicates: str = "kept"

    @classmethod
    def of(cls, capabilities: Capabilities) -> Rules:
        return cls(capabilities.pending_scope, capabilities.list_order, capabilities.duplicates)


# --- one step ---------------------------------------------------------------------------------


def steps(state: StoreState, did: Did, rules: Rules) -> Iterator[StoreState]:
    """Yield the states that `did` can lead to. There are none if its result is impossible."""
    operation = did.operation
    seen = did.result if did.fate is Fate.RETURNED else _UNKNOWN
    if isinstance(operation, AddDead):
        older = state.dead
        if rules.duplicates == "newest":
            older = tuple(it for it in older if it.task_id != operation.record.task_id)
        yield replace(state, dead=(*older, operation.record))
    elif isinstance(operation, RemoveDead):
        kept = tuple(it for it in state.dead if it.task_id not in operation.task_ids)
        found = len({it.task_id for it in state.dead} & operation.task_ids)
        if seen is _UNKNOWN or seen == found:
            yield replace(state, dead=kept)
    elif isinstance(operation, SeeAbsent):
        if operation.records.isdisjoint(state.dead):
            yield state
    elif isinstance(operation, READS):
        if seen is _UNKNOWN or _readable(state, did, rules):
            yield state
    else:
        yield from _task_steps(state, did, operation, rules)


_UNKNOWN = object()


def _task_steps(
    state: StoreState, did: Did, operation: AddTask | RemoveTask | Begin | End, rules: Rules
) -> Iterator[StoreState]:
    if isinstance(operation, Begin):
        yield from _take_over(
            replace(state, alive=state.alive | {did.worker}), did.worker, operation
        )
    elif isinstance(operation, End):
        yield replace(state, alive=state.alive - {did.worker})
    else:
        shared = rules.pending_scope != "owned_all"
        others = frozenset(
            it
            for it in state.tasks
            if it.task_id != operation.task_id or not (shared or it.holder == did.worker)
        )
        if isinstance(operation, AddTask):
            new = KnownTask(did.worker, operation.task_id, operation.body, operation.publish_at)
            others = others | {new}
        yield replace(state, tasks=others)


def _take_over(state: StoreState, worker: int, operation: Begin) -> Iterator[StoreState]:
    dead_holders = sorted({it.holder for it in state.tasks} - state.alive)
    parts = [tuple(dead_holders)] if operation.alone else _subsets(dead_holders)
    for part in parts:
        takes = {worker, *part}
        kept = frozenset(it for it in state.tasks if it.holder not in takes)
        by_id: dict[str, set[KnownTask]] = {}
        for it in state.tasks - kept:
            by_id.setdefault(it.task_id, set()).add(replace(it, holder=worker))
        # If two files have one id, either task may win (W12).
        for choice in itertools.product(*by_id.values()):
            yield replace(state, tasks=kept | frozenset(choice))


def _subsets(items: Sequence[int]) -> list[tuple[int, ...]]:
    return [it for size in range(len(items) + 1) for it in itertools.combinations(items, size)]


def _readable(state: StoreState, did: Did, rules: Rules) -> bool:
    operation, result = did.operation, did.result
    if isinstance(operation, FindDead):
        records = [it for it in state.dead if it.task_id == operation.task_id]
        return result == (records[-1] if records else None)
    if isinstance(operation, ListPending):
        assert isinstance(result, tuple)
        if len(result) != len(set(result)):
            return False
        live = pending_view(state, did.worker, rules)
        return (
            set(result) <= live if rules.pending_scope == "due_unclaimed" else set(result) == live
        )
    assert isinstance(operation, ListDead) and isinstance(result, tuple)
    last = None if operation.limit is None else operation.offset + operation.limit
    page = state.dead[operation.offset : last]
    if rules.list_order == "file":
        return result == page
    return len(result) == len(page) and not Counter(result) - Counter(state.dead)


def pending_view(
    state: StoreState, worker: int, rules: Rules
) -> frozenset[tuple[str, str, float | None]]:
    """Return what `pending_tasks` of a worker shows."""
    mine = rules.pending_scope == "owned_all"
    return frozenset(
        (it.task_id, it.body, it.publish_at)
        for it in state.tasks
        if it.holder == worker or not mine
    )


# --- whole histories --------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Violation:
    """No allowed order explains the call `did`. `before` has the states that were possible."""

    did: Did
    before: frozenset[StoreState]
    rules: Rules

    def __str__(self) -> str:
        state = min(self.before, key=lambda it: (len(it.dead) + len(it.tasks), repr(it)))
        dead = [it.task_id for it in state.dead]
        tasks = sorted(it.task_id for it in state.tasks)
        also = f" (or {len(self.before) - 1} other states)" if len(self.before) > 1 else ""
        if self.did.operation in (ListPending(), ListDead()) and all(map(self._lacks, self.before)):
            also += ": a task is lost"
        return (
            f"worker {self.did.worker}: {_shown(self.did)} cannot follow from "
            f"dead={_cut(dead)} waiting={_cut(tasks)}{also}"
        )

    def _lacks(self, state: StoreState) -> bool:
        """Tell whether a list is shorter than it must be in this state."""
        assert isinstance(self.did.result, tuple)
        if isinstance(self.did.operation, ListDead):
            return len(self.did.result) < len(state.dead)
        live = pending_view(state, self.did.worker, self.rules)
        return self.rules.pending_scope != "due_unclaimed" and len(self.did.result) < len(live)


def _shown(did: Did) -> str:
    result = did.result
    if isinstance(result, tuple):
        result = [it.task_id if isinstance(it, KnownDead) else it[0] for it in result]
    return f"{did.operation} -> {_cut(result)}"


def _cut(value: object, limit: int = 300) -> str:
    text = ascii(value)
    return text if len(text) <= limit else f"{text[: limit // 2]} … {text[-limit // 2 :]}"


def outcomes(
    history: Iterable[Did], rules: Rules, initial: Iterable[StoreState] = (StoreState(),)
) -> frozenset[StoreState] | Violation:
    """Return the states that the history may leave, or the reason why it is impossible.

    Raise TooMany if too many calls have an unknown outcome.
    """
    dids = [did for did in history if did.fate is not Fate.FAILED]
    events = [(did.begun, 0, i) for i, did in enumerate(dids)]
    events += [(did.ended, 1, i) for i, did in enumerate(dids)]
    configs: set[_Config] = {(state, frozenset()) for state in initial}
    running: set[int] = set()
    for _, is_end, i in sorted(events):
        if not is_end:
            running.add(i)
            continue
        after = _settle(configs, running, i, dids, rules)
        if not after:
            return Violation(dids[i], frozenset(state for state, _ in configs), rules)
        running.discard(i)
        configs = after
    assert not running, "every call that began also ended"
    return frozenset(state for state, _ in configs)


CONFIGS_MAX = 20_000


class TooMany(Inconclusive):
    """More than CONFIGS_MAX states stayed possible, because too many outcomes are unknown."""


_Config = tuple[StoreState, frozenset[int]]
"""A configuration is a possible state, with the running calls that have taken effect in it."""


def _settle(
    configs: set[_Config], running: set[int], ending: int, dids: Sequence[Did], rules: Rules
) -> set[_Config]:
    """Return the configurations in which call `ending` has taken effect, or never will."""
    settled: set[_Config] = set()
    seen = set(configs)
    stack = list(configs)
    while stack:
        state, effective = stack.pop()
        if ending in effective:
            settled.add((state, effective - {ending}))
            continue
        if dids[ending].fate is Fate.MAYBE:
            settled.add((state, effective))
        for i in running - effective:
            for after in steps(state, dids[i], rules):
                config = (after, effective | {i})
                if len(seen) > CONFIGS_MAX:
                    raise TooMany(f"more than {CONFIGS_MAX} states are possible")
                if config not in seen:
                    seen.add(config)
                    stack.append(config)
    return settled
