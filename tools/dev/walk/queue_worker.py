"""One worker of module Queue: a queue's memory, the programs of its fibers, and the store that they
put tasks on in place of a backend.

That store shows what the running system shows. What a host crash may make of it is the model's
business, so it knows nothing of durability.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from dev.walk.compare import Mismatch
from lychgate.backend import CHANGES, Abilities, Call
from lychgate.queue import lifecycle
from lychgate.queue.clock import SystemClock
from lychgate.queue.driver import Effect, Program, drive
from lychgate.queue.job import Job, Phase, to_json
from lychgate.queue.policy import Limits
from lychgate.queue.scheduler import Core
from lychgate.queue.task import Registry
from lychgate.records import DeadTask
from lychgate_tools.simulator.queue_calls import new_queue
from lychgate_tools.simulator.stepped import SteppedProgram
from lychgate_tools.tlc.cfg import constant

NOW = 1_700_000_000.0
ABILITIES = Abilities(
    tick=True,
    sync=True,
    stats=False,
    close=False,
    claims=False,
    claim_interval=math.inf,
    adopt_tasks=True,
)


class StillClock(SystemClock):
    """Time stands still: a task that is due later is one that no fiber has taken yet."""

    def now(self) -> float:
        return NOW


def declared(config: str, **options: Any) -> tuple[Registry, dict[str, Any]]:
    """The jobs of a model, declared with these options, and their functions by name."""
    registry, targets = Registry(), dict[str, Any]()
    for name in constant(config, "Jobs").strip("{} ").split(", "):

        def job() -> None:
            """The model says how a run ends."""

        targets[name] = registry.task(name=name, **options)(job)
    return registry, targets


def id_text(i: Any) -> str:
    """The engine's id for one of the model: a job, and how often it was requeued."""
    return f"{i[0]}/{i[1]}"


def stored_job(i: Any, runs: int = 0, deaths: int = 0, open: bool = False) -> dict[str, object]:
    """The job of an id of the model, with the model's counts, as a backend stores it."""
    link = id_text((i[0], i[1] - 1)) if i[1] else None
    return to_json(Job(str(i[0]), (), {}, NOW, runs, deaths, open, link))


def dead_job(i: Any, text: str) -> DeadTask:
    return DeadTask(text, str(i[0]), 1, stored_job(i, runs=1), "E", "", NOW)


def enqueue(core: Core, target: Any) -> Program[str]:
    """The program that enqueues a job."""
    spec, entry, due = lifecycle.entry(core, target, (), {}, None, None)
    if not core.admit():
        raise Mismatch("the queue takes no more tasks")
    return lifecycle.enqueue(core, spec, entry, due)


def successor(task_id: str) -> str:
    """The id that the next retry of a dead task gets; a job's first is `name/0`."""
    job, _, number = task_id.partition("/")
    return f"{job}/{int(number) + 1}"


def attempt(core: Core, task_id: str) -> Program[Any]:
    """The program that runs a task, were this task the first of those that wait."""
    ready, suspects, item = core._ready, core._suspects, core._items[task_id]
    core._ready = deque(i for i in ready if i is item)
    core._suspects = deque(i for i in suspects if i is item)
    taken = core.take()
    core._ready = deque(i for i in ready if i is not item)
    core._suspects = deque(i for i in suspects if i is not item)
    if taken is None:
        raise Mismatch(f"no fiber may take {task_id}")
    return lifecycle.attempt(core, taken)


@dataclass
class SharedStore:
    """Tasks with their owners, and dead tasks."""

    tasks: dict[str, Any] = field(default_factory=dict)
    owners: dict[str, object] = field(default_factory=dict)
    dead: dict[str, DeadTask] = field(default_factory=dict)
    used: set[str] = field(default_factory=set)

    def perform(self, w: object, call: Call[Any]) -> object:
        """Make a worker's call."""
        method: Callable[..., object] = getattr(self, f"_{call.method}")
        return method(w, *call.args)

    def _add_task(self, w: object, task: Any, publish_at: object, task_id: str | None) -> str:
        if task_id is None:
            link = task["retry_of"]
            task_id = f"{task['task']}/0" if link is None else successor(link)
            assert task_id not in self.used, "a fresh id"
            self.used.add(task_id)
        self.tasks[task_id], self.owners[task_id] = task, w
        return task_id

    def _remove_task(self, w: object, task_id: str) -> None:
        assert self.owners.pop(task_id) == w, "a worker removes its own tasks"
        del self.tasks[task_id]

    def _pending_tasks(self, w: object) -> list[tuple[str, object, None]]:
        """A start takes every task without an owner (W2), in any order: here those last whose
        count may be used up, since the start dead-letters them before it goes on."""
        self.owners = {key: w if owner is None else owner for key, owner in self.owners.items()}
        mine = [key for key, owner in self.owners.items() if owner == w]
        mine.sort(key=lambda key: self.tasks[key]["crashes"] + self.tasks[key]["running"])
        return [(key, self.tasks[key], None) for key in mine]

    def _adopt_tasks(self, w: object) -> list[tuple[str, object, None]]:
        left = {key for key, owner in self.owners.items() if owner is None}
        return [entry for entry in self._pending_tasks(w) if entry[0] in left]

    def _add_dead_task(
        self, w: object, task_id: str, context: object, error: object, name: str, attempts: int
    ) -> None:
        self.dead[task_id] = DeadTask(task_id, name, attempts, context, "E", str(error), NOW)

    def _find_dead_task(self, w: object, task_id: str) -> DeadTask | None:
        return self.dead.get(task_id)

    def _remove_dead_tasks(self, w: object, task_ids: list[str]) -> int:
        return len([self.dead.pop(task_id) for task_id in task_ids if task_id in self.dead])

    def _sync(self, w: object) -> None:
        pass

    def _tick(self, w: object, now: float) -> None:
        pass

    def disown(self, w: object) -> None:
        """The worker is gone."""
        self.owners = {key: None if owner == w else owner for key, owner in self.owners.items()}


class QueueProgram(SteppedProgram[Effect]):
    """A program of the queue, before its next effect; `task_id`: the task that it works on."""

    def __init__(self, program: Program[Any], task_id: str) -> None:
        super().__init__(program)
        self.task_id = task_id


class QueueWorker:
    """A process that runs."""

    def __init__(self, w: object, store: SharedStore, registry: Registry, limits: Limits) -> None:
        self.w = w
        self.store = store
        self.core = new_queue(StillClock(), registry, limits, ABILITIES)
        self.fibers: dict[object, QueueProgram] = {}
        self.loading: QueueProgram | None = None  # dead-letters tasks that killed workers

    def take_in(self, program: Program[Any]) -> None:
        """Start, or adopt tasks: the first call and, unless a task is dead-lettered, all of it."""
        self.loading = loading = QueueProgram(program, "")
        if loading.resume(self.perform(loading.step)):
            assert isinstance(loading.step, Call), "it moves a task to the dead-letter store"
            loading.task_id = str(loading.step.args[0])
        else:
            self.loading = None

    def begin(self, p: object, program: Program[Any], task_id: str) -> None:
        """A program for a fiber, up to its first effect."""
        self.fibers[p] = QueueProgram(program, task_id)

    def whole(self, program: Program[Any]) -> None:
        """A program from beginning to end, that no other step comes between."""
        drive(program, self.perform)

    def perform(self, effect: Effect) -> object:
        """Make a call as both queues do."""
        assert isinstance(effect, Call), "no task runs here"
        try:
            return self.store.perform(self.w, effect)
        finally:
            if effect.method in CHANGES:
                self.core.touched()

    def waiting(self) -> frozenset[str]:
        """Tasks in memory that no fiber has in hand, and those that a start will dead-letter."""
        found = {key for key, i in self.core._items.items() if i.phase is Phase.WAITING}
        return frozenset(found if self.loading is None else {*found, self.loading.task_id})

    def end(self) -> None:
        """The process is gone: no program takes another step."""
        for running in [*self.fibers.values(), *([self.loading] if self.loading else [])]:
            running.close()
        self.store.disown(self.w)
