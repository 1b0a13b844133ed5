"""The queue's memory: what waits, what runs, what is owed, and who may go on.

Rules of this file
  * No backend call, no waiting, no chance: bookkeeping and decisions that the thread queue and the
    asyncio queue share. What happens to a task at the facade is in `lifecycle.py`.
  * Memory holds nothing that the store has not: losing all of it loses no task.
  * `lock` guards everything here. Threads wait on conditions over it; asyncio finds it free always.
  * An id is known once: a task that waits or runs is never taken in a second time.

    take -> RUNNING --conclude--> CONCLUDING -> forget; a retry without claims: WAITING again
                    --release---> RELEASED: grace ran out; the stored count was given back
"""

from __future__ import annotations

import math
import threading
from collections import Counter, deque

from lychgate.backend import Abilities, PendingTask
from lychgate.queue.clock import Clock, DueTime, Timetable, Wakeups
from lychgate.queue.errors import QueueClosed, QueueFull
from lychgate.queue.job import Item, Job, Owed, Phase, begun
from lychgate.queue.policy import Limits, under_pressure
from lychgate.queue.task import Registry, TaskSpec, current
from lychgate.queue.unloadable import Unloadables

STORE_RETRY_S = 5.0
"""Seconds until a call that failed for the backend's own reasons is made again."""

LOOK_S = 1.0
"""Seconds between two looks of a producer at what waits in the store (U5)."""

_TICK_S_MIN = 0.01  # a backend that names a time already past must not make the loop spin


class Core:
    """One queue's memory."""

    def __init__(
        self,
        abilities: Abilities,
        registry: Registry,
        limits: Limits,
        clock: Clock,
        lock: threading.RLock,
        wakeups: Wakeups,
    ) -> None:
        self.abilities = abilities
        self.registry = registry
        self.limits = limits
        self.clock = clock
        self.time = DueTime(clock)  # of every moment that is kept here (U11)
        self.lock = lock
        self._counts = Counter[str]()
        self.loaded = False  # memory has what this process is to run
        self.is_role_known = False  # to the store
        self.changing_role = False  # no enqueue begins; `run` begins or ends
        self.taking = False  # a run loop is active and no stop was asked for
        self.stopping = self.until_idle = False
        self.closed = False
        self.interrupted = False  # a task raised KeyboardInterrupt
        self.changes = 0  # calls since the start after which a tick may be wanted
        self.tick_at = 0.0 if abilities.tick else math.inf
        self.claim_at = 0.0 if abilities.claims else math.inf  # also: when to adopt tasks
        self.failing = False  # the last claim failed: nobody knows whether anything is due
        self.owed_at = math.inf
        self._wakeups = wakeups
        self._running: dict[Item, None] = {}
        self._admitted = 0  # producers between `admit` and the end of their enqueue
        self._pressure = False
        self._stored = 0  # a producer's estimate of what is due in the store
        self._look_at = 0.0
        self._drop_waiting()

    def _drop_waiting(self) -> None:
        self._items: dict[str, Item] = {}
        self._ready: deque[Item] = deque()
        self._suspects: deque[Item] = deque()
        self._delayed = Timetable[Item](self.clock)
        self.unread: dict[str, float] = {}  # tasks of which memory has only id and time (W16)
        self.to_read = Timetable[str](self.clock)
        self.unstored: dict[str, Item] = {}  # waiting tasks whose last change the store may lack
        self.unloadable = Unloadables(self.limits.unloadable_timeout, self.clock, self.time)
        self.to_load = Timetable[PendingTask](self.clock)  # held, and not yet taken in
        self.owed: dict[str, Owed] = {}  # each id stays taken, or the call would hit a new task

    # --- producers ----------------------------------------------------------------------------

    def admit(self, presses: bool = True) -> bool:
        """Whether a producer may add tasks now; True reserves a place until `admitted` (U5).

        A running task never waits for its own queue: if all of them did, nothing would move.
        """
        with self.lock:
            if self.closed:
                raise QueueClosed("the queue was closed; nothing was enqueued")
            self._promote()
            if self.changing_role or (self._pressure and presses and current() is None):
                return False
            self._admitted += 1
            self._weigh()
            return True

    def seconds_to_admit(self, deadline: float) -> float:
        """How long a producer waits before it asks again. Raises QueueFull."""
        if self.changing_role:
            return math.inf
        if self.stopping:
            raise QueueFull("the queue is full and stopping; enqueue again after the next start")
        if (left := deadline - self.clock.elapsed()) > 0:
            return min(left, LOOK_S) if self.is_producer else left
        raise QueueFull(
            f"{self.backlog()} tasks are due or running, and for {self.limits.enqueue_timeout:g} s "
            f"they did not fall to {self.limits.low}; run more workers, raise high_water, or "
            "enqueue again later"
        )

    def admitted(self) -> None:
        """The producer's enqueue has ended, well or not."""
        with self.lock:
            assert self._admitted > 0, "every admission ends once"
            self._admitted -= 1
            self._weigh()
            if self.changing_role and self._admitted == 0:
                self._wakeups.loop()

    def backlog(self) -> int:
        """Tasks that are due, run, or are owed a call. Those that wait for a later time do not
        count: a mark that they held up would hold up every producer for years."""
        in_memory = len(self._ready) + len(self._suspects) + len(self._running)
        return in_memory + len(self.owed) + self._admitted + self._stored

    def _weigh(self) -> None:
        limits, before = self.limits, self._pressure
        self._pressure = under_pressure(before, self.backlog(), limits.high_water, limits.low)
        if before and not self._pressure:
            self._wakeups.room()

    # --- the role of this process -------------------------------------------------------

    @property
    def is_producer(self) -> bool:
        """Whether memory keeps nothing: what this process enqueues, any worker may run."""
        return self.abilities.set_running and not self.loaded

    def change_role(self) -> bool:
        """Let no enqueue begin. False while some are under way: the store knows one role a time."""
        with self.lock:
            self.changing_role = True
            return self._admitted == 0

    def role_changed(self, loaded: bool) -> None:
        """The store knows the new role, or the change has failed."""
        with self.lock:
            self.loaded, self.changing_role, self._stored, self._look_at = loaded, False, 0, 0.0
            if self.is_producer:
                self._drop_waiting()
            self._weigh()
            self._wakeups.room()

    def needs_keeper(self) -> bool:
        """Whether a producer has ticks to make, but no run loop (U18)."""
        has_work = self.tick_at < math.inf
        return self.is_producer and not self.changing_role and not self.closed and has_work

    def begin_look(self) -> bool:
        """Whether this producer is to ask the store now for its backlog; one at a time does."""
        with self.lock:
            now = self.time.now()
            if not (self.abilities.backlog and self.is_producer) or now < self._look_at:
                return False
            self._look_at = now + LOOK_S
            return True

    def looked(self, stored: int) -> None:
        """So many tasks are due in the store."""
        with self.lock:
            self._stored = stored if self.is_producer else 0
            self._weigh()

    def left_to_workers(self, publish_at: float | None) -> None:
        """This producer has stored a task; until the next look, its own count must do."""
        with self.lock:
            if self.abilities.backlog and publish_at is None:
                self._stored += 1
                self._weigh()

    # --- waiting tasks ------------------------------------------------------------------------

    def knows(self, task_id: str) -> bool:
        """Whether a task is in memory, or a call on its id is owed. Call it under the lock."""
        is_left = task_id in self.unloadable.since and not self.abilities.claims
        return task_id in self.unread or task_id in self._items or task_id in self.owed or is_left

    def accept(self, task: PendingTask) -> bool:
        """Whether to take in now what the store hands out. A claim shows that nothing is owed."""
        with self.lock:
            if self.abilities.claims:
                self.paid(task[0])
            if (item := self._items.get(task[0])) and item.phase is Phase.CONCLUDING:
                item.successor = task
            return not self.knows(task[0])

    def claim_now(self) -> None:
        """A task may be due in the store."""
        with self.lock:
            self.claim_at = 0.0
            self._wakeups.loop()

    def read_later(self, task_id: str, publish_at: float, due: float) -> None:
        """Note a task whose value stays in the store until it is due."""
        with self.lock:
            self.unread[task_id] = publish_at
            self.to_read.add(due, task_id)

    def schedule(self, task_id: str, spec: TaskSpec, job: Job, publish_at: float | None) -> None:
        """Take in a stored task. A claimed or unread one is due, whatever the wall clock says."""
        with self.lock:
            if task_id in self._items:
                return  # it was enqueued and taken over at the same time (U13)
            item = self._items[task_id] = Item(task_id, spec, job, publish_at)
            is_due = self.abilities.claims or self.unread.pop(task_id, None) == publish_at
            self._wait(item, None if is_due else publish_at)

    def reschedule(self, item: Item, job: Job, due: float, is_stored: bool) -> None:
        """Put a task back that ran or could not run; due by then."""
        with self.lock:
            item.job, item.phase, item.successor = job, Phase.WAITING, None
            self._wait(item, due)
            if not is_stored:
                self.unstored[item.task_id] = item
            self._after_run(item)

    def _wait(self, item: Item, due: float | None) -> None:
        """`due` is wall-clock time, as it is stored."""
        if due is None or due <= self.clock.now():
            self._make_ready(item)
        elif self._delayed.add(due, item):
            self._wakeups.loop()

    def _make_ready(self, item: Item) -> None:
        (self._suspects if item.job.crashes else self._ready).append(item)
        self._weigh()
        self._wakeups.work()

    def _promote(self) -> None:
        for item in self._delayed.due():
            self._make_ready(item)

    # --- running tasks ------------------------------------------------------------------------

    def take(self) -> Item | None:
        """The next task to run, None when none may start now.

        A suspect is a task that was under way when its worker died, guilty or not. One suspect runs
        at a time, so that the next death counts against one of them and not against them all (U7).
        """
        with self.lock:
            self._promote()
            if not self.taking or len(self._running) >= self.limits.concurrency:
                return None
            if self._suspects and not any(item.job.crashes for item in self._running):
                item = self._suspects.popleft()
            elif self._ready:
                item = self._ready.popleft()
            else:
                return None
            assert item.phase is Phase.WAITING, "a task runs once at a time"
            item.phase, item.job = Phase.RUNNING, begun(item.job)
            self._running[item] = None
            self.unstored.pop(item.task_id, None)
            return item

    def conclude(self, item: Item) -> bool:
        """The run has ended. False when its count was given back in the meantime."""
        with self.lock:
            if item.phase is not Phase.RELEASED:
                item.phase = Phase.CONCLUDING
            return item.phase is Phase.CONCLUDING

    def release(self, item: Item) -> bool:
        """Grace ran out. False when the run has ended after all."""
        with self.lock:
            if is_running := item.phase is Phase.RUNNING:
                item.phase = Phase.RELEASED
            return is_running

    def forget(self, item: Item) -> None:
        """The task is removed, dead, lost to another worker, or left for the next start."""
        with self.lock:
            if self._items.get(item.task_id) is item:
                del self._items[item.task_id]
                if item.successor and item.task_id not in self.owed:
                    self.to_load.add(self.clock.now(), item.successor)
                    self._wakeups.loop()
            if self.abilities.claims and self.until_idle:
                self.claim_at = 0.0  # the run may have left a task that is due, such as its retry
            self._after_run(item)

    def _after_run(self, item: Item) -> None:
        self._running.pop(item, None)
        self._weigh()
        if self._ready or self._suspects:
            self._wakeups.work()
        if self.stopping or self.hungry() or self.idle():
            self._wakeups.loop()

    def running(self) -> list[Item]:
        """What is between `take` and its end."""
        with self.lock:
            return list(self._running)

    # --- the run loop -------------------------------------------------------------------------

    def stop(self, interrupted: bool = False) -> None:
        """Take no more work (U9). If `interrupted`, the run loop raises KeyboardInterrupt."""
        with self.lock:
            self.interrupted |= interrupted
            self.stopping, self.taking = True, False
            self._wakeups.room()
            self._wakeups.loop()

    def owe(self, task_id: str, call: Owed = Owed()) -> None:
        """The store could not be told yet how a run has ended (U3)."""
        with self.lock:
            if self.is_producer and not self.changing_role:
                return  # the task outstayed its grace, and belongs to the other workers by now
            if self.abilities.claims and (item := self._items.get(task_id)) and item.successor:
                return  # a repeated call would end the new claim
            if task_id in self.owed or not self.owed:
                self.owed_at = self.time.now() + STORE_RETRY_S  # a new failure delays no older one
            self.paid(task_id)  # so that it is the last to be repeated
            self.owed[task_id] = call
            self._weigh()
            self._wakeups.loop()

    def paid(self, task_id: str) -> None:
        """Nothing more is owed for this id."""
        with self.lock:
            self.owed.pop(task_id, None)
            self._weigh()

    def ticked(self, changes: int, seconds: float | None) -> None:
        """A tick, begun when `changes` calls had been made, wants to be called again then."""
        with self.lock:
            if seconds is not None:
                self.tick_at = self.time.now() + max(seconds, _TICK_S_MIN)
            else:
                self.tick_at = math.inf if self.changes == changes else self.time.now()

    def touched(self) -> None:
        """A call changed the store: the backend may want a tick that it did not ask for (D1)."""
        with self.lock:
            self.changes += 1
            if self.abilities.tick and self.tick_at == math.inf:
                self.tick_at = self.time.now()
                self._wakeups.loop()

    def hungry(self) -> bool:
        """Whether more tasks are wanted: there is room, and the last call may have left some."""
        return self._has_room() and self.time.now() >= self.claim_at

    def _has_room(self) -> bool:
        """Whether another task could run at once. If not, it is for a worker that is idle (U10)."""
        count = len(self._ready) + len(self._running)
        return self.taking and count < self.limits.concurrency and not self._pressure

    def idle(self) -> bool:
        """Nothing is due and nothing runs; tasks may wait for a later time."""
        with self.lock:
            self._promote()
            is_busy = self._ready or self._suspects or self._running or self.hungry()
            is_due = min(self.to_read.seconds(), self.to_load.seconds()) <= 0
            return not (is_busy or self.failing or is_due)

    def seconds_to_turn(self) -> float:
        """How long the run loop may wait; infinite when only a wake-up can bring work."""
        with self.lock:
            self._promote()
            claim_at = self.claim_at if self._has_room() else math.inf
            owed_at = self.owed_at if self.owed else math.inf
            first = min(owed_at, self.tick_at, claim_at) - self.time.now()
            tables = (self._delayed, self.to_read, self.to_load)
            return max(0.0, min(first, *(table.seconds() for table in tables)))

    def count(self, name: str) -> None:
        """One more of what `stats` tells (D33)."""
        with self.lock:
            self._counts[f"queue_{name}"] += 1

    def snapshot(self) -> dict[str, int]:
        """The queue's counters and its sizes now."""
        with self.lock:
            self._promote()
            return dict(sorted(self._counts.items())) | {
                "queue_backlog": self.backlog(),
                "queue_delayed": len(self._delayed) + len(self.unread),
                "queue_running": len(self._running),
            }
