"""Doubles for the queue's tests: a store in memory, a clock that is moved by hand.

`MemoryStore` is a backend with what matters of a disk: a WAL whose changes are the kernel's at once
and durable at the next sync, dead tasks that are durable at once, and owners (`due_unclaimed`).
"""

from __future__ import annotations

import asyncio
import inspect
import threading
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, cast

from lychgate.aio.queue import Queue as AioQueue
from lychgate.backend import ClaimLost
from lychgate.queue.policy import DRAW_MAX, Limits
from lychgate.queue.queue import Queue
from lychgate.queue.task import Registry
from lychgate.records import DeadTask


class Broken(Exception):
    """A call of the store failed."""


MONOTONIC_BEGAN = 287.6875
"""When the monotonic clock showed 0, by the wall clock."""
SET_BACK_S = 3600.25


@dataclass
class FakeClock:
    """Time that the test moves, or that a wait moves on when nothing else happens.

    While `busy` says that a task runs, it stands still, so that a slow machine changes nothing.
    `wrong` is how far the wall clock is off; somebody may set it at any time. The clocks are as
    unkind as real ones: the monotonic clock began at another moment, the wall clock is set back
    during every wait and put right again, and no two random draws in a row are the same.
    """

    time: float = 1000.0
    wrong: float = 0.0
    process: int = 1
    busy: Callable[[], bool] = lambda: False
    drawn: int = 0
    set_back: float = 0.0

    def now(self) -> float:
        return self.time + self.wrong - self.set_back

    def elapsed(self) -> float:
        return self.time - MONOTONIC_BEGAN

    def draw(self) -> int:
        self.drawn = (self.drawn + 7) % (DRAW_MAX + 1)
        return self.drawn

    def pid(self) -> int:
        return self.process

    def wait(self, condition: threading.Condition, seconds: float) -> None:
        if self.set_back or not condition.wait(0.02):
            self._pass(seconds)

    async def pause(self, event: asyncio.Event, seconds: float) -> None:
        try:
            async with asyncio.timeout(0.0 if self.set_back else 0.02):
                await event.wait()
        except TimeoutError:
            self._pass(seconds)

    def _pass(self, seconds: float) -> None:
        """Nothing else happens. First the wait ends for no reason, and the wall clock is wrong."""
        if seconds == float("inf") or self.busy():
            self.set_back = 0.0
        elif self.set_back:
            self.set_back = 0.0
            self.time += seconds
        else:
            self.set_back = SET_BACK_S


CLAIMS_MAX = 4

Live = dict[str, tuple[object, float | None]]


@dataclass
class MemoryStore:
    """Seven methods over a WAL with batched fsyncs and a dead-task store, and `sync`.

    It has a clock of its own, which is right, and knows how far that of its caller is off.
    """

    clock: FakeClock
    pending_scope: str = "owned_all"
    durable: Live = field(default_factory=dict)
    log: list[tuple[str, tuple[object, float | None] | None]] = field(default_factory=list)
    owned: set[str] = field(default_factory=set)  # by the process that runs now
    dead: list[DeadTask] = field(default_factory=list)
    claims: Counter[str] = field(default_factory=Counter)  # since the last retry
    batch: int = 1000  # tasks in one claim
    ids: int = 0
    syncs: int = 0

    def live(self) -> Live:
        return self._after(len(self.log))

    def _after(self, length: int) -> Live:
        live = dict(self.durable)
        for task_id, value in self.log[:length]:
            if value is None:
                live.pop(task_id, None)
            else:
                live[task_id] = value
        return live

    def crash(self) -> None:
        """The process dies; a sweep gives what it owned back."""
        self.owned.clear()

    def host_crash(self, kept: int) -> None:
        """Some prefix of what was not synced stays."""
        self.durable, self.log = self._after(min(kept, len(self.log))), []
        self.crash()

    def _fence(self, task_id: str) -> None:
        if self.pending_scope == "due_unclaimed" and task_id not in self.owned:
            raise ClaimLost("somebody else owns it")

    def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        if task_id is None:
            self.ids += 1
            task_id = f"id{self.ids}"
            if publish_at is None:
                self.owned.add(task_id)
        else:
            self._fence(task_id)
            self.owned.discard(task_id)
            del self.claims[task_id]
        if publish_at is not None:
            publish_at += self.clock.time - self.clock.now()
        self.log.append((task_id, (task, publish_at)))
        return task_id

    def remove_task(self, task_id: str) -> None:
        if task_id in self.live():
            self._fence(task_id)
            self.log.append((task_id, None))

    def pending_tasks(self) -> list[tuple[str, object, float | None]]:
        found: list[tuple[str, object, float | None]] = []
        for task_id, (task, publish_at) in self.live().items():
            if self.pending_scope == "due_unclaimed":
                is_due = (publish_at or 0) <= self.clock.time
                if task_id in self.owned or not is_due or len(found) == self.batch:
                    continue
                self.claims[task_id] += 1
                if self.claims[task_id] > CLAIMS_MAX:  # in one transaction (Q7)
                    self.dead.append(DeadTask(task_id, "", 0, task, "Killer", "", 0.0))
                    self.durable.pop(task_id, None)
                    self.log.append((task_id, None))
                    continue
            self.owned.add(task_id)
            if publish_at is not None:
                publish_at += self.clock.now() - self.clock.time
            found.append((task_id, task, publish_at))
        return found

    def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        self._fence(task_id)
        name = type(exception).__name__
        self.dead.append(DeadTask(task_id, task_class, attempts, context, name, "", 0.0))

    def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[DeadTask]:
        return self.dead[offset : None if limit is None else offset + limit]

    def find_dead_task(self, task_id: str) -> DeadTask | None:
        return next((dead for dead in reversed(self.dead) if dead.task_id == task_id), None)

    def remove_dead_tasks(self, task_ids: list[str]) -> int:
        before = {dead.task_id for dead in self.dead}
        self.dead = [dead for dead in self.dead if dead.task_id not in task_ids]
        return len(before & set(task_ids))

    def sync(self) -> None:
        self.durable, self.log = self.live(), []
        self.syncs += 1


@dataclass
class Recorder:
    """A backend in front of another: notes every call, and fails those that it is told to."""

    inner: Any
    calls: list[str] = field(default_factory=list)
    faults: dict[str, list[Exception]] = field(default_factory=lambda: defaultdict(list))
    before: dict[str, Callable[[], None]] = field(default_factory=dict)

    def __getattr__(self, name: str) -> Any:
        target = getattr(self.inner, name)
        if not callable(target) or name == "live":
            return target

        def call(*args: object) -> object:
            self.calls.append(name)
            if name in self.before:
                self.before[name]()
            if self.faults[name]:
                raise self.faults[name].pop(0)
            return target(*args)

        return call


class AsyncBackendOf:
    """The coroutines of a sync backend."""

    def __init__(self, inner: Any) -> None:
        self._inner = inner

    def __getattr__(self, name: str) -> Any:
        target = getattr(self._inner, name)
        if not callable(target):
            return target

        async def call(*args: object) -> object:
            await asyncio.sleep(0)
            return target(*args)

        return call


@dataclass
class Rig:
    """A queue of either kind behind one sync face."""

    runner: asyncio.Runner | None
    queue: Any

    @classmethod
    def over(
        cls,
        runner: asyncio.Runner | None,
        backend: Any,
        registry: Registry,
        clock: FakeClock,
        **limits: Any,
    ) -> Rig:
        bounds, wrapped = Limits(**limits), cast(Any, AsyncBackendOf(backend))
        queue: Any
        if runner is None:
            queue = Queue(backend, bounds, registry=registry, clock=clock)
        else:
            queue = AioQueue(wrapped, bounds, registry=registry, clock=clock)

        def busy() -> bool:
            core = queue._core  # a worker's thread may be slow to take a task that is due
            return bool(core.running() or (core.taking and (core._ready or core._suspects)))

        clock.busy = busy
        return cls(runner, queue)

    def __getattr__(self, name: str) -> Any:
        method = getattr(self.queue, name)
        if self.runner is None or not inspect.iscoroutinefunction(method):
            return method
        runner = self.runner

        def call(*args: object, **kwargs: object) -> object:
            return runner.run(method(*args, **kwargs))

        return call
