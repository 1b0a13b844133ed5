"""Programs that use asyncio find the same names here; every method is a coroutine.

    from lychgate import aio

    async with aio.Queue(await aio.configure("disk", path="storage")) as queue:
        await queue.enqueue(send, "ada@example.org")
        await queue.run()

What blocks the event loop (D31): every call but the fsyncs, for as long as the page cache takes;
the fsyncs run in threads of the engine's own, and so do the calls of `Sql`. Tasks of one loop,
threads and processes may share a store. A cancelled call of `Disk` frees what it holds and leaves
the store as after a failure (D10).
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from pathlib import PurePath
from typing import Any, Self, TypeVar

from lychgate.aio.delivery import DeliveryQueue
from lychgate.aio.driver import drive
from lychgate.aio.queue import Queue
from lychgate.aio.sql import Sql
from lychgate.backend import Depth, PendingTask
from lychgate.config import checked
from lychgate.delivery.programs.driver import Observer
from lychgate.delivery.programs.op import Program
from lychgate.delivery.programs.os_fs import OsFs
from lychgate.disk.backend import FSYNC_FREQUENCY_S, PATH, PREFIX, DiskPrograms
from lychgate.disk.tasks import ADOPT_INTERVAL_S
from lychgate.nil import AioNil as Nil
from lychgate.records import JSON, Codec, DeadTask

__all__ = ["DeliveryQueue", "Disk", "Nil", "Queue", "Sql", "configure"]

R = TypeVar("R")


class Disk:
    """`lychgate.Disk` as coroutines; see there for what each method does and raises."""

    claim_interval = ADOPT_INTERVAL_S

    def __init__(self, programs: DiskPrograms, fs: OsFs, observe: Observer | None) -> None:
        self._programs = programs
        self.codec = programs.codec
        self._fs = fs
        self._observe = observe

    @classmethod
    async def open(
        cls,
        path: str | PurePath = PATH,
        prefix: str = PREFIX,
        fsync_frequency: float = FSYNC_FREQUENCY_S,
        *,
        codec: Codec = JSON,
        dead_tasks_retention_period: float | None = None,
        observe: Observer | None = None,
    ) -> Self:
        """Open or make the store in a directory."""
        fs = OsFs()
        programs = DiskPrograms(
            path, prefix, fsync_frequency, codec, fs, dead_tasks_retention_period
        )
        try:
            await drive(programs.open(takes_over=False), fs, observe)
        except BaseException:
            fs.close_all()  # with the descriptors go the locks
            raise
        return cls(programs, fs, observe)

    async def _drive(self, program: Program[R]) -> R:
        return await drive(program, self._fs, self._observe)

    async def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        return await self._drive(self._programs.add_task(task, publish_at, task_id))

    async def add_tasks(self, tasks: Iterable[tuple[object, float | None]]) -> list[str]:
        return await self._drive(self._programs.add_tasks(tasks))

    async def remove_task(self, task_id: str) -> None:
        await self._drive(self._programs.remove_task(task_id))

    async def pending_tasks(self, until: float = math.inf) -> list[PendingTask]:
        return await self._drive(self._programs.pending_tasks(until))

    async def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        await self._drive(
            self._programs.add_dead_task(task_id, context, exception, task_class, attempts)
        )

    async def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[DeadTask]:
        return await self._drive(self._programs.list_dead_tasks(limit, offset))

    async def find_dead_task(self, task_id: str) -> DeadTask | None:
        return await self._drive(self._programs.find_dead_task(task_id))

    async def remove_dead_tasks(self, task_ids: Iterable[str]) -> int:
        return await self._drive(self._programs.remove_dead_tasks(task_ids))

    async def tick(self, now: float) -> float | None:
        return await self._drive(self._programs.tick(now))

    async def sync(self) -> None:
        await self._drive(self._programs.sync())

    async def set_running(self, running: bool) -> None:
        await self._drive(self._programs.set_running(running))

    async def adopt_tasks(self, until: float = math.inf) -> list[PendingTask]:
        return await self._drive(self._programs.adopt_tasks(until))

    async def read_tasks(self, task_ids: list[str]) -> list[PendingTask]:
        return await self._drive(self._programs.read_tasks(task_ids))

    async def backlog(self, limit: int) -> int:
        return await self._drive(self._programs.backlog(limit))

    async def depth(self) -> Depth:
        return await self._drive(self._programs.depth())

    async def stats(self) -> dict[str, int]:
        return self._programs.stats()

    async def close(self) -> None:
        """Make everything durable and give the files back; safe to repeat."""
        await self._drive(self._programs.close())

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *raised: object) -> None:
        await self.close()


async def configure(backend: str | None = "disk", **options: Any) -> Disk | Sql | Nil:
    """Open the backend of that name. Raises ConfigError, StorageError, SqlError, SchemaError."""
    checked(backend, options)
    if backend == "sql":
        return await Sql.open(**options)
    return Nil() if backend is None else await Disk.open(**options)


for _name in __all__:
    _public = globals()[_name]
    if isinstance(_public, type):
        _public.__module__, _public.__qualname__ = __name__, _name  # as in `lychgate`
