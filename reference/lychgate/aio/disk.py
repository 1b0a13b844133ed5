"""`aio.Disk` is the disk backend for asyncio.

Each call runs in a thread of the engine's own, so none blocks the event loop (D31, U18). If a call
is cancelled after its thread has begun, the thread still finishes it, and its guarantees hold.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from pathlib import PurePath
from typing import Any, Self

from lychgate.aio.threads import in_thread
from lychgate.backend import Depth, PendingTask
from lychgate.disk import backend
from lychgate.records import DeadTask


class Disk:
    """Has the methods of `lychgate.Disk` as coroutines. That class describes them."""

    def __init__(self, inner: backend.Disk) -> None:
        self.blocking = inner
        self.codec = inner.codec

    @classmethod
    async def open(
        cls,
        path: str | PurePath = backend.PATH,
        prefix: str = backend.PREFIX,
        fsync_frequency: float = backend.FSYNC_FREQUENCY_S,
        **options: Any,
    ) -> Self:
        """Open or create the store in a directory. `options` are those of `lychgate.Disk`."""
        # A store that was only opened holds no file, so a cancelled call leaves nothing to close.
        return cls(await in_thread(backend.Disk, path, prefix, fsync_frequency, **options))

    async def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        return await in_thread(self.blocking.add_task, task, publish_at, task_id)

    async def add_tasks(
        self, tasks: Iterable[tuple[object, float | None]], task_ids: Sequence[str] | None = None
    ) -> list[str]:
        return await in_thread(self.blocking.add_tasks, tasks, task_ids)

    async def remove_task(self, task_id: str) -> None:
        await in_thread(self.blocking.remove_task, task_id)

    async def pending_tasks(self) -> list[PendingTask]:
        return await in_thread(self.blocking.pending_tasks)

    async def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        await in_thread(
            self.blocking.add_dead_task, task_id, context, exception, task_class, attempts
        )

    async def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[DeadTask]:
        return await in_thread(self.blocking.list_dead_tasks, limit, offset)

    async def find_dead_task(self, task_id: str) -> DeadTask | None:
        return await in_thread(self.blocking.find_dead_task, task_id)

    async def remove_dead_tasks(self, task_ids: Iterable[str]) -> int:
        return await in_thread(self.blocking.remove_dead_tasks, task_ids)

    async def tick(self, now: float) -> float | None:
        return await in_thread(self.blocking.tick, now)

    async def sync(self) -> None:
        await in_thread(self.blocking.sync)

    async def set_running(self, running: bool) -> None:
        await in_thread(self.blocking.set_running, running)

    async def adopt_tasks(
        self, until: float = math.inf, added_before: float = math.inf
    ) -> list[PendingTask]:
        return await in_thread(self.blocking.adopt_tasks, until, added_before)

    async def read_tasks(self, task_ids: list[str]) -> list[PendingTask]:
        return await in_thread(self.blocking.read_tasks, task_ids)

    async def backlog(self, limit: int) -> int:
        return await in_thread(self.blocking.backlog, limit)

    async def depth(self) -> Depth:
        return await in_thread(self.blocking.depth)

    async def stats(self) -> dict[str, int]:
        return self.blocking.stats()

    async def close(self) -> None:
        await in_thread(self.blocking.close)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *raised: object) -> None:
        await self.close()
