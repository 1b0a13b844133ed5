"""Records the calls of a run, and decides which tasks the WAL may show afterwards.

An acknowledged change must survive every crash that its guarantee covers. A change that is still
running, or that failed with an indefinite error, may have happened or not. A change that failed
with a definite error has not happened. Nothing else may have changed.

Each write of a run has a serial number of its own, so a record is the pair (id, serial).

For dead tasks, this file only records the calls, and `dead_history` judges them. For the WAL it
judges by intervals, because several processes may hold one id (W12): a read that overlaps a change
may show the task before or after it. With `fsync_frequency` 0, a change of the WAL is durable once
it is acknowledged, and otherwise after the next sync. A kill loses no acknowledged change (W3).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, fields
from operator import attrgetter

from lychgate_conformance.oracle.tasks import Did

Record = tuple[str, int]
"""A record is a task id and the serial number of its write."""

FLIGHT, ACKED, MAYBE, NO = "in flight", "acknowledged", "indefinite", "definite failure"

OPEN_END = 1 << 60


@dataclass(slots=True)
class Change:
    """Holds what is known about one operation. `start` and `end` count events, not seconds."""

    start: int
    end: int = OPEN_END
    status: str = FLIGHT
    serial: int = 0
    worker: int = 0
    clock: float = 0.0
    removes: bool = False
    durable: bool = False
    handoff: bool = False
    """This is True for a removal that finishes the move of a task to the other store (U3, U4)."""
    foreign: bool = False
    """This is True if another worker may own the task's id. Any version may then be visible."""
    count: int | None = None
    """This is the count that a removal of dead tasks returned."""

    def copy(self) -> Change:
        """Return a copy. A run makes millions, and this is faster than `dataclasses.replace`."""
        return Change(*_FIELDS(self))


_FIELDS = attrgetter(*(field.name for field in fields(Change)))


class StoreOracle:
    """Records the calls of one run. Use `clone` to continue a run in two different ways."""

    def __init__(self, dead: Sequence[Record], tasks: Sequence[Record], frequency: float) -> None:
        self.time = 0
        self.frequency = frequency
        self.first = tuple(dead)
        self.adds: list[tuple[Record, Change]] = [
            (record, Change(-len(dead) + n, -len(dead) + n, ACKED)) for n, record in enumerate(dead)
        ]
        self.removals: dict[str, list[Change]] = {}
        self.tasks: dict[str, list[Change]] = {
            key: [Change(-1, -1, ACKED, serial, durable=True)] for key, serial in tasks
        }
        self.reads: list[Did] = []
        """These are the calls of `list_dead_tasks` and `find_dead_task` that have returned."""
        self.host_crash = 0
        """This is the time of the last power cut."""
        self.moved: dict[str, str] = {}  # This maps a retried dead task to its successor's id.
        self.possible: dict[bool, frozenset[tuple[Record, ...]]] = {}
        """Caches the results of `dead_history.possible`, for each value of its `binding`."""

    def clone(self) -> StoreOracle:
        other = StoreOracle((), (), self.frequency)
        other.time = self.time
        other.first = self.first
        other.adds = [(record, change.copy()) for record, change in self.adds]
        other.removals = {k: [c.copy() for c in found] for k, found in self.removals.items()}
        other.tasks = {k: [c.copy() for c in found] for k, found in self.tasks.items()}
        other.reads = list(self.reads)
        other.host_crash = self.host_crash
        other.moved = dict(self.moved)
        return other

    # --- events -----------------------------------------------------------------------------------

    def _now(self) -> int:
        self.time += 1
        self.possible.clear()
        return self.time

    def start_add(self, record: Record) -> Change:
        change = Change(self._now(), serial=record[1])
        self.adds.append((record, change))
        return change

    def start_remove(self, key: str, handoff: bool) -> Change:
        change = Change(self._now(), removes=True, handoff=handoff)
        if handoff:
            self.moved[key] = f"{key}-again"
        self.removals.setdefault(key, []).append(change)
        return change

    def start_task(self, key: str, serial: int, worker: int = 0, foreign: bool = False) -> Change:
        change = Change(self._now(), serial=serial, worker=worker, foreign=foreign)
        self.tasks.setdefault(key, []).append(change)
        return change

    def start_done(self, key: str, worker: int = 0, handoff: bool = False) -> Change:
        change = Change(self._now(), worker=worker, removes=True, handoff=handoff)
        self.tasks.setdefault(key, []).append(change)
        return change

    def start_read(self) -> Change:
        return Change(self._now())

    def finish(self, change: Change, status: str) -> None:
        """Record that an operation has returned or raised."""
        change.end, change.status = self._now(), status
        if status == ACKED and self.frequency == 0:
            change.durable = True

    def synced(self, sync: Change, worker: int = 0, since: int = 0) -> None:
        """Record a sync or a close, which makes the worker's changes after `since` durable."""
        for changes in self.tasks.values():
            for change in changes:
                if change.status == ACKED and since <= change.end < sync.start:
                    change.durable = change.durable or change.worker == worker

    def happened(self, event: str) -> None:
        """Record an event. If the WAL was deleted, earlier changes may be lost (D37)."""
        if event != "lose-wal":
            return
        self._now()
        for changes in self.tasks.values():
            for change in changes:
                change.status = MAYBE if change.status == ACKED else change.status

    def written(self, change: Change, clock: float) -> None:
        """Record the time at which a change of the WAL was acknowledged.

        If an fsync was overdue, the call has made the earlier changes durable (W3). This change
        need not be durable, because a rotation may have synced the others just before it.
        """
        change.clock = clock
        batch = [
            other
            for changes in self.tasks.values()
            for other in changes
            if other.status == ACKED and other.worker == change.worker and not other.durable
            if other.end < change.start
        ]
        if any(other.clock + self.frequency <= clock for other in batch):
            for other in batch:
                other.durable = True

    def crash(self) -> None:
        """Record a crash, after which each running operation may have happened or not."""
        now = self._now()
        for change in self._changes():
            if change.status == FLIGHT:
                change.end, change.status = now, MAYBE

    def rebooted(self) -> None:
        """Record a reboot, after which records that earlier reads showed may be gone (D34)."""
        self.host_crash = self._now()

    def signature(self) -> tuple[object, ...]:
        """Return a value that is equal for runs with the same calls in the same order."""
        return (
            tuple((c.start, c.end, c.status, c.durable, c.clock) for c in self._changes()),
            tuple((read.begun, read.ended) for read in self.reads),
        )

    def _changes(self) -> Iterable[Change]:
        yield from (change for _, change in self.adds)
        for found in (*self.removals.values(), *self.tasks.values()):
            yield from found

    # --- the dead-letter store --------------------------------------------------------------------

    def must_hold(self, key: str) -> bool:
        """Return True if a dead task must still exist, unless it was requeued."""
        ends = [it.end for it in self.removals.get(key, ()) if it.status != NO and not it.handoff]
        adds = [add for (task_id, _), add in self.adds if task_id == key and add.status == ACKED]
        return any(all(end < add.start for end in ends) for add in adds)

    # --- the WAL ----------------------------------------------------------------------------------

    def check_tasks(
        self,
        shown: Sequence[Record],
        host_crashed: bool,
        owned: frozenset[str] | None = None,
        since: int = OPEN_END,
    ) -> str:
        """Return what is wrong with the waiting tasks that a read has shown, or ""."""
        keys = [key for key, _ in shown]
        if len(set(keys)) != len(keys):
            return f"duplicate-task: {max(keys, key=keys.count)}"
        for key, serial in shown:
            if serial not in self._task_states(key, host_crashed, since):
                known = any(change.serial == serial for change in self.tasks.get(key, ()))
                return f"{'task-came-back' if known else 'alien-task'}: {(key, serial)}"
        for key in self.tasks:
            if key in keys or (owned is not None and key not in owned):
                continue
            if None not in self._task_states(key, host_crashed, since):
                return f"acknowledged-task-lost: {key}"
        return ""

    def _task_states(
        self, key: str, host_crashed: bool, since: int = OPEN_END, handoffs: bool = True
    ) -> set[int | None]:
        """Return the serials that a task may have. None means that it may be absent."""
        changes = [
            change
            for change in self.tasks.get(key, ())
            if change.status != NO and (handoffs or not change.handoff)
        ]
        if any(change.foreign for change in changes):
            return {None, *(change.serial for change in changes if not change.removes)}
        sure = [
            position
            for position, change in enumerate(changes)
            if change.status == ACKED
            and change.end < since
            and (change.durable or not host_crashed)
        ]
        first = sure[-1] if sure else 0
        states: set[int | None] = set() if sure else {None}
        for change in changes[first:]:
            states.add(None if change.removes else change.serial)
        return states

    # --- both -------------------------------------------------------------------------------------

    def check_custody(
        self, dead: Sequence[Record], tasks: Sequence[Record], host_crashed: bool
    ) -> str:
        """Report a task that was lost on its way between the two stores (U3, U4), or return ""."""
        places = {key for key, _ in tasks} | {key for key, _ in dead}
        for key in self.tasks:
            handed = any(change.handoff for change in self.tasks[key])
            if handed and not self._is_kept(key, places):
                if None not in self._task_states(key, host_crashed, handoffs=False):
                    return f"custody-lost: {key} is neither a task nor dead"
        for old, fresh in self.moved.items():
            if self.must_hold(old) and not self._is_kept(old, places):
                return f"custody-lost: {old} is neither dead nor back as {fresh}"
        return ""

    def _is_kept(self, key: str, places: set[str]) -> bool:
        """Return True if a task or its successor is in a store, or was removed on purpose."""
        if key in places:
            return True
        ends = [c for c in self.tasks.get(key, ()) if c.removes] + self.removals.get(key, [])
        if any(not change.handoff and change.status != NO for change in ends):
            return True
        fresh = self.moved.get(key)
        return fresh is not None and self._is_kept(fresh, places)
