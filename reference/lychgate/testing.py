"""For tests of a program's own tasks: a store in memory, and a clock that the test moves (U16).

    clock = ManualClock()
    queue = Queue(Memory(), clock=clock)
    queue.enqueue(remind, "ada", delay=3600)
    queue.run(until_idle=True)           # nothing is due
    clock.move(3600)
    queue.run(until_idle=True)           # `remind` has run

`Memory` encodes what it is given as the durable backends do, and rejects the same. `ManualClock`
goes with any backend on disk, too; a database has a clock of its own.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterable
from itertools import count

from lychgate.backend import PendingTask
from lychgate.queue.clock import SystemClock
from lychgate.records import (
    JSON,
    Codec,
    DeadTask,
    check_codec,
    check_id,
    checked_time,
    decode_value,
    describe_error,
    encode_value,
    enqueued_at,
    traceback_of,
    whole,
)

_LOOK_S = 0.01  # a run may end at any moment, whatever the clock shows


class ManualClock(SystemClock):
    """Time passes when the test says so. Retries take the shortest backoff."""

    def __init__(self, now: float = 1_800_000_000.0) -> None:
        self._now = now

    def move(self, seconds: float) -> None:
        """Let seconds pass."""
        assert seconds >= 0, "time goes on; construct the clock with an earlier moment"
        self._now += seconds

    def now(self) -> float:
        return self._now

    def elapsed(self) -> float:
        return self._now

    def draw(self) -> int:
        return 0

    def wait(self, condition: threading.Condition, seconds: float) -> None:
        condition.wait(min(seconds, _LOOK_S))

    async def pause(self, event: asyncio.Event, seconds: float) -> None:
        await super().pause(event, min(seconds, _LOOK_S))


class Memory:
    """A backend whose tasks are gone with the object."""

    def __init__(self, *, codec: Codec = JSON) -> None:
        self.codec = check_codec(codec)
        self._ids = count(1)
        self._tasks: dict[str, tuple[tuple[str, bytes], float | None]] = {}
        self._dead: list[tuple[DeadTask, tuple[str, bytes]]] = []

    def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        key = f"task-{next(self._ids)}" if task_id is None else check_id(task_id)
        self._tasks[key] = encode_value(self.codec, task), checked_time(publish_at)
        return key

    def remove_task(self, task_id: str) -> None:
        self._tasks.pop(check_id(task_id), None)

    def pending_tasks(self) -> list[PendingTask]:
        return [
            (key, decode_value(self.codec, *data), at) for key, (data, at) in self._tasks.items()
        ]

    def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        kind, message = describe_error(exception)
        key, runs = check_id(task_id), whole("attempts", attempts)
        since = enqueued_at(context)
        frames = traceback_of(exception)
        dead = DeadTask(
            key, str(task_class), runs, None, kind, message, since or 0.0, since, frames
        )
        self._dead.append((dead, encode_value(self.codec, context)))

    def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[DeadTask]:
        end = None if limit is None else whole("offset", offset) + whole("limit", limit)
        return [self._shown(dead, data) for dead, data in self._dead[offset:end]]

    def _shown(self, dead: DeadTask, data: tuple[str, bytes]) -> DeadTask:
        context = decode_value(self.codec, *data)
        return DeadTask(
            dead.task_id,
            dead.task_class,
            dead.attempts,
            context,
            dead.error_class,
            dead.error_message,
            dead.failed_at,
            dead.enqueued_at,
            dead.traceback,
        )

    def find_dead_task(self, task_id: str) -> DeadTask | None:
        found = [entry for entry in self._dead if entry[0].task_id == check_id(task_id)]
        return self._shown(*found[-1]) if found else None

    def remove_dead_tasks(self, task_ids: Iterable[str]) -> int:
        gone = set(task_ids)
        found = {dead.task_id for dead, _ in self._dead} & gone
        self._dead = [entry for entry in self._dead if entry[0].task_id not in gone]
        return len(found)
