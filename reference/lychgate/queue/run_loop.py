"""Calls of the run loop on the store: at its start, in each round, at its end.

Programs like those of `lifecycle.py`, whose rules hold here, too. Both queues drive them from their
run loop; a process that only enqueues has its ticks from here as well.
"""

from __future__ import annotations

import math
from itertools import islice

from lychgate.backend import UNREAD, adopt_tasks, pending_tasks, read_tasks, set_running, sync, tick
from lychgate.queue.errors import Unloadable, WorkerDied
from lychgate.queue.job import Job, Owed, found, from_json, to_json
from lychgate.queue.lifecycle import (
    close_run,
    dead_letter,
    give_back,
    remove,
    store_failed,
    store_retry,
)
from lychgate.queue.log import log as _log
from lychgate.queue.scheduler import STORE_RETRY_S, Core
from lychgate.queue.task import TaskSpec

CLAIM_RETRY_S = 1.0
"""Seconds until a claim that failed is made again, at least: each failure is logged."""

READ_MAX = 1000
"""Unread tasks that one turn of the run loop reads."""

READ_AHEAD_S = 60.0
"""A task that is due later stays in the store until then, where the backend can do that (W16)."""


async def load(core: Core) -> None:
    """Become a worker, and take in what the store has. A store that cannot be read at start stops
    the start, unless tasks are claimed: each turn claims, and tries again (Q13)."""
    _log.info("this process runs tasks from now on")
    core.is_role_known = True
    if core.abilities.set_running:
        await set_running(True)
    if core.abilities.claims:
        core.claim_now()
    else:
        await take_in(core)
    core.loaded = True


async def unload(core: Core) -> None:
    """Become a producer again: what waits is left to the other workers, and to the next run."""
    _log.info("this process runs no more tasks")
    core.is_role_known = False  # if this is interrupted, the next enqueue tells the store
    await close_runs(core)
    try:
        await set_running(False)
        core.is_role_known = True
    except Exception:
        store_failed(core, "the store keeps tasks for this process, which runs none any more")


async def take_in(core: Core) -> None:
    """Read, adopt or claim tasks (W7, Q5)."""
    adopts = core.loaded and core.abilities.adopt_tasks
    until = [core.clock.now() + READ_AHEAD_S] if core.abilities.read_tasks else []
    core.claim_at = math.inf  # an enqueue during this call may ask for the next one
    pending = await (adopt_tasks(*until) if adopts else pending_tasks(*until))
    if found := len(pending):
        _log.info("took over %d tasks", found)
    pending.reverse()
    while pending:  # each is freed as soon as it is taken in
        if core.accept(task := pending.pop()):
            await _revive(core, *task)
    if core.abilities.claims or core.abilities.adopt_tasks:
        next_at = 0.0 if found else core.time.now() + core.abilities.claim_interval
        with core.lock:
            core.claim_at = min(core.claim_at, next_at)


async def _read(core: Core, task_ids: list[str]) -> None:
    """Take in a portion of the unread tasks that are due (W16)."""
    try:
        for task_id, value, publish_at in await read_tasks(task_ids):
            await _revive(core, task_id, value, publish_at)
            core.unread.pop(task_id, None)
        for task_id in core.unread.keys() & task_ids:
            _log.error("task %s is lost: somebody damaged its record in the store", task_id)
            del core.unread[task_id]
    except Exception:
        store_failed(core, "tasks that are due could not be read; trying again")
        for task_id in core.unread.keys() & task_ids:
            core.read_later(task_id, core.unread[task_id], core.clock.now() + STORE_RETRY_S)


async def _revive(core: Core, task_id: str, value: object, publish_at: float | None) -> None:
    """Schedule a stored task; dead-letter one that cannot be loaded or kills workers (U6, U7)."""
    if value is UNREAD and publish_at is not None:
        return core.read_later(task_id, publish_at, publish_at)
    try:
        spec, job = load_job(core, value)
    except Unloadable as error:
        if not (error.elsewhere and await _leave(core, task_id, value, publish_at, error)):
            _log.error("task %s cannot be loaded: %s", task_id, error)
            core.count("unloadable")
            core.owe(task_id, Owed(value, error))  # its id is taken meanwhile (U13)
            await dead_letter(core, task_id, value, error)
        return
    core.unloadable.since.pop(task_id, None)
    if job.crashes >= core.limits.crashes_max:
        died = WorkerDied(f"{job.crashes} workers in a row died while they ran this task")
        _log.error("task %s (%s): %s", task_id, job.task, died)
        core.owe(task_id, Owed(to_json(job), died))
        await dead_letter(core, task_id, to_json(job), died)
        return
    core.schedule(task_id, spec, job, publish_at)


async def _leave(
    core: Core, task_id: str, value: object, publish_at: float | None, error: Unloadable
) -> bool:
    """Leave a task to a release that knows it; False when it has waited long enough (U12)."""
    is_new = task_id not in core.unloadable.since
    if (due := core.unloadable.leave(task_id, publish_at)) is None:
        return False
    if is_new:
        _log.warning("task %s is left to another release of this program: %s", task_id, error)
        core.count("left_to_others")
    if core.abilities.claims:
        await store_retry(core, task_id, value, due)
    else:
        with core.lock:
            core.to_load.add(due, (task_id, value, publish_at))
    return True


def load_job(core: Core, value: object) -> tuple[TaskSpec, Job]:
    job = found(from_json(value))
    spec = core.registry.named(job.task)
    if spec is None:
        text = f"no task is named {job.task!r}: import the module that declares it"
        raise Unloadable(text, elsewhere=True)
    return spec, job


async def turn(core: Core) -> None:
    """What the run loop does between two waits: owed calls, tick, claim (D1)."""
    now = core.time.now()
    if now >= core.owed_at:
        await _pay(core)
    with core.lock:
        tasks, task_ids = list(core.to_load.due()), list(islice(core.to_read.due(), READ_MAX))
    for task in tasks:
        await _revive(core, *task)
    if task_ids:
        await _read(core, task_ids)
    if now >= core.tick_at:
        await _tick(core)
    if core.hungry():
        try:
            await take_in(core)
            core.failing = False
        except Exception:
            store_failed(core, "no tasks could be claimed; trying again")
            core.failing = True
            core.claim_at = core.time.now() + max(core.abilities.claim_interval, CLAIM_RETRY_S)


async def _pay(core: Core) -> None:
    for task_id, call in list(core.owed.items()):
        if not await _repeat(core, task_id, call):
            return  # the store still fails: later


async def _repeat(core: Core, task_id: str, call: Owed) -> bool:
    if call.error is not None:
        await dead_letter(core, task_id, call.value, call.error)
    elif call.due is not None:
        await store_retry(core, task_id, call.value, call.due)
    else:
        await remove(core, task_id)
    with core.lock:
        return task_id not in core.owed


async def _tick(core: Core) -> None:
    changes = core.changes
    try:
        now, began = core.clock.now(), core.clock.elapsed()  # the clock may be set meanwhile
        due = await tick(now)
        seconds = None if due is None else due - now - (core.clock.elapsed() - began)
    except Exception:
        if core.closed:
            return
        store_failed(core, "the backend's tick failed; trying again")
        seconds = STORE_RETRY_S
    core.ticked(changes, seconds)


async def close_runs(core: Core) -> None:
    """Store the end of each run that a failed call has left open in the store (U7). The first
    failure ends this: each further call might wait for a time-out."""
    works = True
    for task_id, item in list(core.unstored.items()):
        works = works and await close_run(core, task_id, to_json(item.job), item.publish_at)
        core.unstored.pop(task_id, None)
    for task_id, call in list(core.owed.items()):
        if call.error is None:
            works = works and await _repeat(core, task_id, call)
        elif not (core.abilities.claims or isinstance(call.error, Unloadable)):
            works = works and await close_run(core, task_id, call.value, None)
        core.paid(task_id)  # the next worker runs it again (U3)


async def leave(core: Core) -> None:
    """The end of a stopped run: give back what still runs, and make all of it durable (U9)."""
    for item in core.running():
        await give_back(core, item)
    await close_runs(core)
    if core.abilities.sync:
        try:
            await sync()
        except Exception:
            store_failed(core, "the store could not be synced at the end")
