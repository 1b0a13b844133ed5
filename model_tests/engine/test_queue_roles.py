"""Two roles: processes that enqueue, and processes that run tasks (U5).

Several queues, one for each process, share a store in memory that knows its owners.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass, field
from typing import Any

import pytest

from engine.queue_doubles import FakeClock
from engine.queue_rig import JOB, MakeRig, backend, clock, make_rig, quiet, run_until_idle, tasks
from lychgate.queue.errors import QueueFull
from lychgate.queue.queue import Queue
from lychgate.queue.task import Registry
from lychgate.records import DeadTask


@dataclass
class Row:
    """A stored task; `owner` is the process that holds it."""

    task: object
    due: float | None
    owner: ProcessStore | None


@dataclass(eq=False)
class ProcessStore:
    """What one process sees of a store that it shares with others."""

    clock: FakeClock
    pending_scope: str
    rows: dict[str, Row]
    claim_interval: float = 1.0
    running: bool = False
    calls: list[str] = field(default_factory=list)

    def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        self.calls.append("add_task")
        is_new, task_id = task_id is None, task_id or f"id{len(self.rows)}"
        keeps = self.pending_scope == "owned_all" or (is_new and publish_at is None)
        self.rows[task_id] = Row(task, publish_at, self if self.running and keeps else None)
        return task_id

    def remove_task(self, task_id: str) -> None:
        assert self.rows[task_id].owner is self
        self.rows[task_id].task = None

    def pending_tasks(self) -> list[tuple[str, object, float | None]]:
        self.calls.append("pending_tasks")
        return self._take(self.pending_scope == "owned_all")

    def adopt_tasks(self) -> list[tuple[str, object, float | None]]:
        assert self.running and self.pending_scope == "owned_all"
        return self._take(False)

    def _take(self, everything: bool) -> list[tuple[str, object, float | None]]:
        assert self.running, "only a worker asks for tasks"
        found = []
        for task_id, row in self.rows.items():
            is_due = self.pending_scope == "owned_all" or (row.due or 0.0) <= self.clock.now()
            is_free = row.owner is None or (everything and row.owner is self)
            if row.task is not None and is_due and is_free:
                row.owner = self
                found.append((task_id, row.task, row.due))
        return found

    def set_running(self, running: bool) -> None:
        self.calls.append(f"set_running {running}")
        self.running = running
        for row in self.rows.values():
            if not running and row.owner is self:
                row.owner = None

    def backlog(self, limit: int) -> int:
        self.calls.append("backlog")
        now = self.clock.now()
        due = [row for row in self.rows.values() if row.task and (row.due or 0.0) <= now]
        return min(limit, len(due))

    def add_dead_task(self, *args: object) -> None: ...

    def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[DeadTask]:
        return []

    def find_dead_task(self, task_id: str) -> DeadTask | None:
        return None

    def remove_dead_tasks(self, task_ids: list[str]) -> int:
        return 0


@pytest.fixture(params=["owned_all", "due_unclaimed"])
def stores(request: pytest.FixtureRequest, clock: FakeClock) -> Any:
    """Makes the view of one more process."""
    rows: dict[str, Row] = {}
    return lambda: ProcessStore(clock, request.param, rows)


def test_a_producer_keeps_no_task(
    make_rig: MakeRig, tasks: Registry, stores: Any, clock: FakeClock
) -> None:
    """Another process runs what this one enqueues, before, between and after its own runs."""
    ran: list[str] = []
    tasks.task(name="note")(note := lambda word: ran.append(word))
    web, worker = make_rig(over=stores()), make_rig(over=stores())
    web.enqueue(note, "at once")
    web.enqueue(note, "later", delay=60)
    assert web.stats()["queue_delayed"] == 0, "memory keeps nothing either"
    run_until_idle(worker)
    assert ran == ["at once"]
    run_until_idle(web)
    clock.time += 61
    run_until_idle(worker)
    assert ran == ["at once", "later"], "the web process has run tasks, and has let go of them"


def test_an_idle_worker_finds_new_tasks(
    make_rig: MakeRig, tasks: Registry, stores: Any, clock: FakeClock
) -> None:
    """It looks again every `claim_interval`, and not only when it starts."""
    web, worker = stores(), make_rig(over=stores())

    @tasks.task(name="order")
    def order() -> None:
        web.add_task(JOB | {"task": "stop"})

    @tasks.task(name="stop")
    def stop() -> None:
        worker.stop()

    web.add_task(JOB | {"task": "order"})
    began = clock.time
    worker.run(signals=False)
    assert worker.stats()["queue_completed"] == 2 and clock.time <= began + 2 * web.claim_interval


def test_room_depends_on_the_store(
    make_rig: MakeRig, tasks: Registry, stores: Any, clock: FakeClock
) -> None:
    """U5: a producer waits while too many tasks of any process are due in the store."""
    tasks.task(name="nothing")(nothing := lambda: None)
    limits = {"high_water": 10, "enqueue_timeout": 3.0}
    one, other = make_rig(over=stores(), **limits), make_rig(over=stores(), **limits)
    for _ in range(5):
        one.enqueue(nothing)
        other.enqueue(nothing)
        one.enqueue(nothing, delay=1e9)  # waits for years and holds up nobody
    clock.time += 2
    with pytest.raises(QueueFull):
        one.enqueue(nothing)
    run_until_idle(make_rig(over=stores()))
    one.enqueue(nothing)
    assert other.stats()["queue_backlog"] <= 10


def test_a_worker_tells_what_it_does(
    tasks: Registry, clock: FakeClock, caplog: pytest.LogCaptureFixture
) -> None:
    """U9, U10: at INFO its start, what it took over, each task with its time, and its end."""
    logging.disable(logging.NOTSET)
    caplog.set_level(logging.INFO, "lychgate.queue")
    tasks.task(name="nothing")(nothing := lambda: None)
    store = ProcessStore(clock, "owned_all", {})
    queue = Queue(store, registry=tasks, clock=clock)
    task_id = queue.enqueue(nothing)
    queue.run(until_idle=True)
    begin, taken, ran, end = [record.getMessage() for record in caplog.records]
    assert "runs tasks" in begin and taken == "took over 1 tasks" and "no more" in end
    assert ran.startswith(f"task {task_id} (nothing) ran in ")


def test_the_role_changes_between_enqueues(make_rig: MakeRig, tasks: Registry, stores: Any) -> None:
    """The store is told of a run before its first task is read, and of its end."""
    tasks.task(name="nothing")(nothing := lambda: None)
    store = stores()
    rig = make_rig(over=store)
    rig.enqueue(nothing)
    run_until_idle(rig)
    told = [call for call in store.calls if not call.startswith("add_task")]
    assert told[:3] == ["backlog", "set_running False", "set_running True"]
    assert told[-1] == "set_running False"
