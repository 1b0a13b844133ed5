"""This package has the classes of `lychgate` for programs that use asyncio.

    from lychgate import aio

    async with aio.Queue(await aio.configure("disk", path="storage")) as queue:
        await queue.enqueue(send, "ada@example.org")
        await queue.run()

No call of `Disk` or `Sql` blocks the event loop, because each runs in a thread of the engine's own
(D31). Tasks of one loop, threads and processes may share a store.
"""

from __future__ import annotations

from typing import Any

from lychgate.aio.delivery import DeliveryQueue
from lychgate.aio.disk import Disk
from lychgate.aio.queue import Queue
from lychgate.aio.sql import Sql
from lychgate.config import checked
from lychgate.nil import AioNil as Nil

__all__ = ["DeliveryQueue", "Disk", "Nil", "Queue", "Sql", "configure"]


async def configure(backend: str | None = "disk", **options: Any) -> Disk | Sql | Nil:
    """Open a backend for asyncio. `lychgate.configure` describes the options and the errors."""
    checked(backend, options)
    if backend == "sql":
        return await Sql.open(**options)
    return Nil() if backend is None else await Disk.open(**options)
