"""Gives the interface of `store.py` to any backend with the seven methods. It serves one worker.

The backend has the values of the tasks, and a timetable in memory has their order. An entry of the
timetable is only a hint, which a claim checks against the backend. So a write may always add an
entry, even if it has failed and nobody knows whether it has taken effect.

The process owns its tasks for as long as it lives, so no lease is needed. A claim adds the field
`running` to the stored value, and the next process that finds it knows of an interrupted claim.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import count
from typing import assert_never

from lychgate.backend import RUNNING, Backend, Depth, SharedBackend, is_running
from lychgate.clock import Clock
from lychgate.core.handoff import give_up
from lychgate.errors import ConfigError, Refused
from lychgate.log import queue_log as log
from lychgate.queue.store import (
    Claim,
    DeadLetter,
    Done,
    GiveBack,
    NewTask,
    Outcome,
    Receipt,
    Retry,
    Slot,
)
from lychgate.queue.ticker import Ticker
from lychgate.queue.timetable import Due, Timetable
from lychgate.queue.unshared import Unshared
from lychgate.stats import Stats
from lychgate.threads import Threads

LOOK_FOR_OLDER_S = 1.0
"""A worker that has due tasks looks for older ones without an owner once in this many seconds."""

_HEARTBEAT_S = 3600.0


@dataclass(slots=True)
class Held:
    """Holds a claim that has not ended. It is also the store on which the core's handoff works."""

    claim: Claim
    publish_at: float | None
    backend: SharedBackend | Unshared
    is_dead_lettered: bool = False
    was_due_again: bool = False  # The timetable has given the id again during this claim.

    def add_dead_task(
        self, task_id: str, context: object, error: object, task_class: str, attempts: int
    ) -> None:
        if not self.is_dead_lettered:  # If only the removal has failed, we add no second record.
            self.backend.add_dead_task(task_id, context, error, task_class, attempts)  # AddDead
            self.is_dead_lettered = True

    def remove_task(self, task_id: str) -> None:
        self.backend.remove_task(task_id)


class BackendStore:
    lease = math.inf
    poll_interval = 0.2

    def __init__(self, backend: Backend, clock: Clock, threads: Threads, stats: Stats) -> None:
        if getattr(backend, "pending_scope", "owned_all") != "owned_all":
            raise ConfigError(
                f"{type(backend).__name__} hands out claims by itself, so a queue needs its method "
                "as_store; lychgate/queue/store.py says what that returns"
            )
        self._backend = backend
        self._tasks = backend if isinstance(backend, SharedBackend) else Unshared(backend, clock)
        self._clock = clock
        self._stats = stats
        tick = getattr(backend, "tick", None)
        self._ticker = None if tick is None else Ticker(tick, clock, threads, stats)
        self._changing_role = threads.lock()
        self._choosing = threads.lock()  # One thread at a time adopts and picks a task.
        self._next_look_for_older = -math.inf
        self._tokens = count(1)
        self._state = threads.condition()  # This lock guards the following fields.
        self._worker_id: str | None = None  # While this is None, the process is a producer.
        self._backend_knows_role = False
        self._calls: set[object] = set()
        self._timetable = Timetable(clock)
        self._held: dict[Slot, Held] = {}

    def put(self, tasks: Sequence[NewTask]) -> list[Receipt]:
        if any(task.key is not None for task in tasks):
            raise ConfigError(
                "this backend cannot keep a key unique among processes, so nothing was enqueued; "
                "keys need the SQL backend, such as configure('sql', url='sqlite:///tasks.db')"
            )
        with self._call():
            self._add(tasks)
        return [Receipt(task.task_id) for task in tasks]

    def claim(self, slot: Slot) -> Claim | None:
        with self._call(slot.worker_id):
            held = self._held.get(slot) or self._choose(slot)
            if held is None:
                return None
            # If the value cannot be written again, the task runs without the field `running`. If
            # it then needs a retry, the worker makes it a dead task (D39).
            with suppress(Refused):
                self._write_running(held, held.claim.value)
            return held.claim

    def update(self, claim: Claim, value: object) -> bool:
        with self._call():
            if held := self._holding(claim):
                self._write_running(held, value)
            return held is not None

    def finish(self, claim: Claim, outcome: Outcome) -> bool:
        with self._call():
            held, task_id = self._holding(claim), claim.task_id
            if held is None:
                return False
            match outcome:
                case Done():
                    self._tasks.remove_task(task_id)
                case Retry(value, delay):
                    held.publish_at = self._clock.now() + delay
                    self._tasks.add_task(value, held.publish_at, task_id)
                case GiveBack(value):
                    self._tasks.add_task(value, held.publish_at, task_id)
                case DeadLetter(value, error, task_class, attempts):
                    give_up(held, task_id, value, error, task_class, attempts)
                case _:
                    assert_never(outcome)
            with self._state:
                del self._held[claim.slot]
                if isinstance(outcome, Retry):
                    self._timetable.add(task_id, held.publish_at)
                elif isinstance(outcome, GiveBack) or held.was_due_again:
                    self._timetable.add_due(task_id, held.publish_at)
            return True

    def finish_and_claim(self, claim: Claim, outcome: Outcome) -> tuple[bool, Claim | None]:
        return self.finish(claim, outcome), self.claim(claim.slot)

    def heartbeat(self, worker_id: str) -> float:
        """Call `tick`, so that even a worker that is idle at once drops expired dead tasks."""
        if hasattr(self._backend, "tick"):
            self._backend.tick(self._clock.now())
        return _HEARTBEAT_S

    def leave(self, worker_id: str) -> None:
        with self._changing_role:
            if self._worker_id in (worker_id, None):
                self._change_role(None)

    def retry_dead(self, successors: Sequence[tuple[str, NewTask]]) -> None:
        """Add, sync and remove, in this order. A crash may leave a task in both places (U4)."""
        with self._call():
            with self._choosing:  # An earlier call may have added a successor, which may run now.
                stored = self._tasks.read_tasks([task.task_id for _, task in successors])
                known = {task_id for task_id, _, _ in stored}
                missing = [task for _, task in successors if task.task_id not in known]
                self._add(missing)  # RetryDead
            getattr(self._backend, "sync", lambda: None)()  # FsyncSuccessor
            self._backend.remove_dead_tasks([dead_id for dead_id, _ in successors])  # RemoveDead

    def backlog(self, limit: int) -> int:
        with self._state:
            if self._worker_id is not None:
                return min(limit, self._timetable.count_due() + len(self._held))
        return self._tasks.backlog(limit)

    def depth(self) -> Depth:
        counting = self._backend if hasattr(self._backend, "depth") else self._tasks
        depth: Depth = getattr(counting, "depth")()
        return depth

    def close(self) -> None:
        if self._ticker is not None:
            self._ticker.close()
        getattr(self._backend, "close", lambda: None)()

    def _add(self, tasks: Sequence[NewTask]) -> None:
        try:
            if len(tasks) == 1:  # A subclass of the backend may watch this method.
                self._tasks.add_task(tasks[0].value, tasks[0].publish_at, tasks[0].task_id)
            else:
                pairs = [(task.value, task.publish_at) for task in tasks]
                self._tasks.add_tasks(pairs, [task.task_id for task in tasks])
        finally:
            with self._state:
                for task in tasks if self._worker_id is not None else ():
                    self._timetable.add(task.task_id, task.publish_at)

    def _holding(self, claim: Claim) -> Held | None:
        held = self._held.get(claim.slot)
        return held if held is not None and held.claim.token == claim.token else None

    def _write_running(self, held: Held, value: object) -> None:
        if isinstance(value, dict):  # Any other value is not a job, and never runs.
            self._tasks.add_task({**value, RUNNING: True}, held.publish_at, held.claim.task_id)

    def _choose(self, slot: Slot) -> Held | None:
        """Let the slot hold the oldest due task, and adopt tasks if that is necessary."""
        with self._choosing:
            while True:
                with self._state:
                    oldest = self._timetable.oldest()
                if self._adopt(oldest):
                    continue
                with self._state:
                    due = self._timetable.pop()
                if due is None:
                    return None
                if held := self._hold(slot, due):
                    return held

    def _adopt(self, oldest: float) -> bool:
        """Adopt one group of tasks that is older than our oldest due task. Return True if so."""
        has_due_task = oldest < math.inf
        if has_due_task and self._clock.elapsed() < self._next_look_for_older:
            return False
        try:
            # With this `until`, the backend decodes no value. A claim reads its own.
            adopted = self._tasks.adopt_tasks(until=-math.inf, added_before=oldest)
        except Exception:
            if not has_due_task:
                raise
            log.exception("No tasks could be adopted, so the worker goes on with its own.")
            self._stats.count("queue_store_errors")
            adopted = []
        if not adopted:
            self._next_look_for_older = self._clock.elapsed() + LOOK_FOR_OLDER_S
        with self._state:
            for task_id, _, publish_at in adopted:
                self._timetable.add(task_id, publish_at)
        return bool(adopted)

    def _hold(self, slot: Slot, due: Due) -> Held | None:
        """Check an entry of the timetable against the backend, and claim its task if it waits."""
        with self._state:
            for held in self._held.values():
                if held.claim.task_id == due.task_id:
                    held.was_due_again = True  # We may have adopted a second copy of the task.
                    return None
        try:
            stored = self._tasks.read_tasks([due.task_id])
        except BaseException:
            with self._state:
                self._timetable.add_due(due.task_id, due.publish_at)
            raise
        if not stored:
            return None
        _, value, publish_at = stored[0]
        if publish_at != due.publish_at:  # The task has got another time since.
            with self._state:
                self._timetable.add(due.task_id, publish_at)
            return None
        was_interrupted = is_running(value)
        if isinstance(value, dict):
            value = {name: field for name, field in value.items() if name != RUNNING}
        claim = Claim(slot, due.task_id, next(self._tokens), value, was_interrupted)
        with self._state:
            self._held[slot] = Held(claim, publish_at, self._tasks)
            return self._held[slot]

    @contextmanager
    def _call(self, worker_id: str | None = None) -> Iterator[None]:
        """Keep the process from changing between producer and worker during a call.

        Only `claim` passes a worker's id, and the first claim makes the process a worker. The very
        first call also tells the backend the present role.
        """
        call = object()
        try:
            with self._changing_role:
                if not self._backend_knows_role or worker_id not in (None, self._worker_id):
                    self._change_role(worker_id or self._worker_id)
                self._calls.add(call)
            yield
        finally:
            with self._state:
                self._calls.discard(call)
                self._state.notify_all()
            # An idle worker polls without changing anything, and needs no tick for that.
            if self._ticker is not None and (worker_id is None or self._held):
                self._ticker.changed()

    def _change_role(self, worker_id: str | None) -> None:
        """Become a worker, or become a producer and leave every task to the workers (U10)."""
        with self._state:
            self._state.wait_for(lambda: not self._calls)
            self._worker_id, self._backend_knows_role = None, False
            self._timetable, self._held = Timetable(self._clock), {}
        try:
            self._tasks.set_running(worker_id is not None)
        finally:
            if self._ticker is not None:
                self._ticker.changed()  # A tick repeats a hand-over that has failed.
        own = [] if worker_id is None else self._tasks.pending_tasks()
        with self._state:
            for task_id, _, publish_at in own:
                self._timetable.add(task_id, publish_at)
            self._worker_id, self._backend_knows_role = worker_id, True
