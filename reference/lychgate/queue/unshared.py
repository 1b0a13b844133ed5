"""Gives a backend that has only the seven methods the other methods of `SharedBackend`.

Such a backend cannot pass a task to another process while this one lives. It also cannot read a
single task, so this class keeps a copy of every task in memory.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence

from lychgate.backend import Backend, Depth, PendingTask, is_running
from lychgate.clock import Clock
from lychgate.errors import had_no_effect
from lychgate.ids import added_at
from lychgate.nil import Nil
from lychgate.records import Codec, decode_value, encode_value


class Unshared:
    def __init__(self, backend: Backend, clock: Clock) -> None:
        self._backend = backend
        self._clock = clock
        self._codec: Codec | None = getattr(backend, "codec", None)
        self._tasks: dict[str, PendingTask] = {}
        self.add_dead_task = backend.add_dead_task

    def add_task(self, task: object, publish_at: float | None, task_id: str) -> str:
        copy = task
        if self._codec is not None:  # The first run gets what a run after a restart would get.
            copy = decode_value(self._codec, *encode_value(self._codec, task))
        try:
            self._backend.add_task(task, publish_at, task_id)
        except BaseException as error:
            if not had_no_effect(error):
                self._tasks[task_id] = (task_id, copy, publish_at)
            raise
        self._tasks[task_id] = (task_id, copy, publish_at)
        return task_id

    def add_tasks(
        self, tasks: Iterable[tuple[object, float | None]], task_ids: Sequence[str]
    ) -> list[str]:
        pairs = zip(tasks, task_ids, strict=True)
        return [self.add_task(*task, task_id) for task, task_id in pairs]

    def remove_task(self, task_id: str) -> None:
        self._backend.remove_task(task_id)
        self._tasks.pop(task_id, None)

    def set_running(self, running: bool) -> None:
        if running:
            self._tasks = {task[0]: task for task in self._stored()}
        else:
            getattr(self._backend, "sync", lambda: None)()

    def pending_tasks(self) -> list[PendingTask]:
        return list(self._tasks.values())

    def adopt_tasks(self, until: float, added_before: float) -> list[PendingTask]:
        return []

    def read_tasks(self, task_ids: list[str]) -> list[PendingTask]:
        return [task for task_id in task_ids if (task := self._tasks.get(task_id))]

    def backlog(self, limit: int) -> int:
        now = self._clock.now()
        return min(limit, sum((due_at or -math.inf) <= now for *_, due_at in self.pending_tasks()))

    def depth(self) -> Depth:
        now, tasks = self._clock.now(), self._stored()
        due = [task for task in tasks if (task[2] or -math.inf) <= now]
        since = [at or added_at(task_id) or now for task_id, job, at in due if not is_running(job)]
        return Depth(len(tasks), len(due), max(0.0, now - min(since)) if since else None)

    def _stored(self) -> list[PendingTask]:
        stores_nothing = isinstance(self._backend, Nil)
        return self.pending_tasks() if stores_nothing else self._backend.pending_tasks()
