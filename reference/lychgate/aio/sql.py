"""`aio.Sql` is the SQL backend for asyncio.

Database drivers block, so each call runs in a thread of the engine's own, with a connection of its
own (U18, Q8). If a call is cancelled, its thread still finishes it, and its guarantees hold.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Any, Self

from lychgate.aio.threads import in_thread
from lychgate.backend import Depth, PendingTask
from lychgate.records import DeadTask
from lychgate.sql.backend import Sql as _Sql


class Sql:
    """Has the methods of `lychgate.Sql` as coroutines. That class describes them."""

    pending_scope = _Sql.pending_scope

    def __init__(self, inner: _Sql) -> None:
        self.blocking = inner
        self.claim_interval = inner.claim_interval
        self.codec = inner.codec

    @classmethod
    async def open(cls, url: str, **options: Any) -> Self:
        """Open the database. `options` are those of `lychgate.Sql`."""
        opening = in_thread(_Sql, url, **options)
        try:
            return cls(await asyncio.shield(opening))
        except asyncio.CancelledError:
            opening.add_done_callback(_close)
            raise

    async def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        return await in_thread(self.blocking.add_task, task, publish_at, task_id)

    async def add_tasks(self, tasks: Iterable[tuple[object, float | None]]) -> list[str]:
        return await in_thread(self.blocking.add_tasks, tasks)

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

    async def set_running(self, running: bool) -> None:
        await in_thread(self.blocking.set_running, running)

    async def backlog(self, limit: int) -> int:
        return await in_thread(self.blocking.backlog, limit)

    async def depth(self) -> Depth:
        return await in_thread(self.blocking.depth)

    async def tick(self, now: float) -> float | None:
        return await in_thread(self.blocking.tick, now)

    async def sync(self) -> None:
        await in_thread(self.blocking.sync)

    async def stats(self) -> dict[str, int]:
        return self.blocking.stats()

    async def close(self) -> None:
        await in_thread(self.blocking.close)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *raised: object) -> None:
        await self.close()


def _close(opened: asyncio.Future[_Sql]) -> None:
    """Close a backend whose caller was cancelled while it was being opened."""
    if not opened.cancelled() and opened.exception() is None:
        in_thread(opened.result().close)
