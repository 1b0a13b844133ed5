"""Dead tasks become waiting tasks again: add, sync, remove, in this order (U4, U8).

The programs are driven like those of `lifecycle.py`. `lychgate dead retry` drives `requeue`, too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from lychgate.backend import add_task, find_dead_task, list_dead_tasks, remove_dead_tasks, sync
from lychgate.errors import Refused
from lychgate.queue.driver import Program
from lychgate.queue.errors import NotRetriable, Unloadable
from lychgate.queue.job import again, to_json
from lychgate.queue.lifecycle import keep, say_role
from lychgate.queue.log import log as _log
from lychgate.queue.run_loop import load_job
from lychgate.queue.scheduler import Core
from lychgate.records import DeadTask

_REQUEUE_BATCH = 100
"""Dead tasks between two removals at least. Each removal on disk copies what is left of the store,
so a batch is also half of what is left at least: all copies together are as large as it (D40)."""


async def retry_dead(core: Core, dead_id: str) -> str:
    """Requeue one dead task under a fresh id (U4, U8). Raises NotRetriable."""
    dead = await find_dead_task(dead_id)
    if dead is None:
        raise NotRetriable(f"no dead task has the id {dead_id!r}; see list_dead_tasks")
    fresh = await requeue([dead_id], lambda _: add_again(core, dead), core.abilities.sync)
    return fresh[dead_id]


async def retry_all_dead(core: Core) -> dict[str, str]:
    """Requeue every dead task there is now: old ids to fresh ones.

    The snapshot is taken once, so a task that fails and is dead-lettered again meanwhile is not met
    a second time. A task that cannot be loaded or stored stays dead, and stops no other.
    """
    snapshot = {dead.task_id: dead for dead in await list_dead_tasks()}  # the newest record wins

    async def add(dead_id: str) -> str | None:
        try:
            return await add_again(core, snapshot[dead_id])
        except NotRetriable as error:
            _log.warning("%s", error)
            core.count("not_retriable")
            return None

    fresh: dict[str, str] = {}
    ids = list(snapshot)
    while ids:
        size = max(_REQUEUE_BATCH, len(ids) // 2)
        fresh |= await requeue(ids[:size], add, core.abilities.sync)
        del ids[:size]
    return fresh


async def requeue(
    dead_ids: Iterable[str], add: Callable[[str], Program[str | None]], syncs: bool
) -> dict[str, str]:
    """Move a batch from the dead-letter store to the waiting tasks: old ids to fresh ones (U4).

    `add` stores a task that does the work of a dead one, or returns None and leaves it dead. Only
    what is durable as a waiting task is removed from the dead ones. If `add` fails or is
    interrupted, the tasks before it are still synced and removed; then the error goes on.
    """
    fresh: dict[str, str] = {}
    failure: BaseException | None = None
    try:
        for dead_id in dead_ids:
            task_id = await add(dead_id)
            if task_id is not None:
                fresh[dead_id] = task_id
    except (Exception, KeyboardInterrupt) as error:
        failure = error
    if fresh:
        if syncs:
            await sync()
        await remove_dead_tasks(list(fresh))
    if failure is not None:
        raise failure
    return fresh


async def add_again(core: Core, dead: DeadTask) -> str:
    try:
        spec, job = load_job(core, dead.context)
        job = again(job, dead.task_id, core.clock.now())
        await say_role(core)
        task_id = await add_task(to_json(job), None)
    except (Unloadable, Refused) as error:
        raise NotRetriable(f"dead task {dead.task_id!r} cannot be run: {error}") from error
    keep(core, task_id, (spec, job, None))
    core.count("revived")
    return task_id
