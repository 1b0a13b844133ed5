"""The life of a task: add, retry, finish, dead-letter. Both queues run these programs.

Rules of this file
  * A program awaits effects, a `Call` on the backend or the `Run` of a task (`driver.py`),
    and does nothing else that takes time.
  * The order of calls is the guarantee, at least once:
      enqueue      add_task, add_new_task or add_tasks, then memory        (U1)
      run          add_task (counted), the run, remove_task                (U7)
      retry        add_task under the same id                              (U2)
      dead-letter  add_dead_task, then remove_task                         (U3)
  * A backend that fails stops nothing. What the store still has is tried again now or at the next
    start; what was raised is logged and counted.
  * Nothing is awaited on the way out of a BaseException: GeneratorExit is how a crash looks.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta

from lychgate.backend import (
    ClaimLost,
    add_dead_task,
    add_new_task,
    add_task,
    add_tasks,
    backlog,
    remove_task,
    set_running,
)
from lychgate.errors import Refused
from lychgate.queue.driver import Run
from lychgate.queue.job import (
    Item,
    Job,
    Owed,
    arguments,
    attempts_of,
    ended,
    given_back,
    name_of,
    shown,
    to_json,
)
from lychgate.queue.log import log as _log
from lychgate.queue.policy import publish_time
from lychgate.queue.scheduler import STORE_RETRY_S, Core
from lychgate.queue.task import TaskSpec

# --- enqueue ----------------------------------------------------------------------------------


Entry = tuple[TaskSpec, Job, float | None]
"""What is to be stored: the task, its job and when it is due."""


def entry(
    core: Core,
    target: object,
    args: tuple[object, ...],
    kwargs: Mapping[str, object],
    delay: float | timedelta | None,
    delay_until: float | datetime | None,
) -> Entry:
    """What an enqueue is to store; rejected here, before anything waits or is stored."""
    spec = core.registry.declared(target)
    spec.signature.bind(*args, **kwargs)  # TypeError now, and not when the task runs
    now = core.clock.now()
    positional, named = arguments(args, kwargs, core.abilities.codec)
    job = Job(spec.name, tuple(positional), named, now)
    return spec, job, publish_time(now, delay, delay_until)


async def enqueue(
    core: Core, spec: TaskSpec, job: Job, publish_at: float | None, own_id: str | None = None
) -> str:
    """Store, then schedule (U1). The caller was admitted. With an id of its own that waits or runs
    already, nothing is added (U13)."""
    with core.lock:
        if own_id is not None and core.knows(own_id):
            core.admitted()
            return own_id
    try:
        await say_role(core)
        if own_id is not None and core.abilities.add_new_task:
            task_id, is_owned = own_id, await add_new_task(to_json(job), publish_at, own_id)
        else:
            task_id, is_owned = await add_task(to_json(job), publish_at, own_id), True
    except BaseException as error:
        core.admitted()
        if isinstance(error, ClaimLost) and own_id is not None:
            return own_id  # another worker runs it
        raise
    with core.lock:
        core.admitted()
        keep(core, task_id, (spec, job, publish_at), is_owned)
    core.count("enqueued")
    return task_id


async def enqueue_many(core: Core, entries: Sequence[Entry]) -> list[str]:
    """Store a batch with one call, then schedule it. The caller was admitted, once for all."""
    try:
        await say_role(core)
        task_ids = await add_tasks([(to_json(job), publish_at) for _, job, publish_at in entries])
    except BaseException:
        core.admitted()
        raise
    with core.lock:
        core.admitted()
        for task_id, one in zip(task_ids, entries, strict=True):
            keep(core, task_id, one, is_owned=False)
            core.count("enqueued")
    return task_ids


async def say_role(core: Core) -> None:
    """Tell the store, before the first task of a producer, that this process runs none (U10)."""
    if core.is_producer and not core.is_role_known:
        await set_running(False)
        core.is_role_known = True


def keep(core: Core, task_id: str, stored: Entry, is_owned: bool = True) -> None:
    """Hold in memory what this process is to run. A producer leaves it to the workers. A claiming
    store keeps what is due later, and what the call did not claim (Q4)."""
    spec, job, publish_at = stored
    if core.is_producer:
        core.left_to_workers(publish_at)
    elif not core.abilities.claims or (is_owned and publish_at is None):
        if not core.knows(task_id) or core.accept((task_id, to_json(job), publish_at)):
            core.schedule(task_id, spec, job, publish_at)  # else its id is in use (U13)
    elif publish_at is None:
        core.claim_now()


async def look(core: Core) -> None:
    """Learn how much waits in the store, for a producer that must not fill it (U5)."""
    try:
        core.looked(await backlog(core.limits.high_water))
    except Exception:
        store_failed(core, "the backlog could not be read; using the last one")


# --- one run ----------------------------------------------------------------------------------


async def attempt(core: Core, item: Item) -> None:
    """Count a run, run it, and store what came of it."""
    if not await _count(core, item):
        return
    began = core.clock.elapsed()
    error = await Run(item)
    if isinstance(error, KeyboardInterrupt):
        await give_back(core, item)
        core.forget(item)
        core.stop(interrupted=True)
        return
    is_counted = core.conclude(item)
    if error is None:
        core.count("completed")
        seconds = core.clock.elapsed() - began
        _log.info("task %s (%s) ran in %.3f s", item.task_id, item.job.task, seconds)
        await remove(core, item.task_id)
        core.forget(item)
    elif is_counted:
        await _failed(core, item, error)
    else:
        core.forget(item)


async def _count(core: Core, item: Item) -> bool:
    """Store that a run begins, so that one which kills its worker is counted (U7)."""
    if core.abilities.claims:
        return True
    try:
        await add_task(to_json(item.job), item.publish_at, item.task_id)
        return True
    except ClaimLost:
        lost(core, item.task_id)
        core.forget(item)
    except Refused as error:  # it could be read, and cannot be written back (D39)
        await dead_letter(core, item.task_id, to_json(given_back(item.job)), error)
        core.forget(item)
    except Exception:
        store_failed(core, "task %s was not run: its run could not be counted", item.task_id)
        due = core.clock.now() + STORE_RETRY_S
        core.reschedule(item, given_back(item.job), due, is_stored=False)
    return False


async def _failed(core: Core, item: Item, error: BaseException) -> None:
    """Retry, or dead-letter (U2)."""
    job = ended(item.job)
    delay = item.spec.policy.delay(job.attempts, error, core.clock.draw())
    core.count("failed")
    if delay is None:
        _log.error("task %s (%s) has no retry left", item.task_id, job.task, exc_info=error)
        await dead_letter(core, item.task_id, to_json(job), error)
        core.forget(item)
        return
    text = "task %s (%s) failed, again in %.1f s"
    _log.warning(text, item.task_id, job.task, delay, exc_info=error)
    due = item.publish_at = core.clock.now() + delay
    is_stored = await store_retry(core, item.task_id, to_json(job), due)
    if is_stored:
        core.count("retried")
    if core.abilities.claims:
        core.forget(item)  # it runs again only after a claim, or two workers could run it at once
    else:
        core.reschedule(item, job, due, is_stored)


async def store_retry(core: Core, task_id: str, value: object, due: float) -> bool:
    """Store a task again, for a later run; whether that has worked. A claiming store takes it back
    by this call, so there the call is repeated after a failure (Q4)."""
    try:
        await add_task(value, due, task_id)
    except ClaimLost:
        lost(core, task_id)
        return False
    except Exception as error:
        store_failed(core, "the retry of task %s could not be stored; the worker keeps it", task_id)
        if core.abilities.claims and isinstance(error, Refused):
            _log.error("task %s is dead-lettered: no repetition would help", task_id)  # D39
            await dead_letter(core, task_id, value, error)
        elif core.abilities.claims:
            core.owe(task_id, Owed(value, due=due))
        return False
    core.paid(task_id)
    return True


async def dead_letter(core: Core, task_id: str, context: object, error: BaseException) -> None:
    """Dead-letter a task: added there first, then removed (U3). What fails is tried again; if the
    process ends before, the next one runs the task again."""
    try:
        try:
            await add_dead_task(task_id, context, error, name_of(context), attempts_of(context))
        except Refused:  # the store's codec reads more than it writes (D39)
            text, attempts = shown(context), attempts_of(context)
            await add_dead_task(task_id, text, error, name_of(context), attempts)
    except ClaimLost:
        return lost(core, task_id)
    except Exception:
        _log.exception("task %s could not be dead-lettered yet; trying again", task_id)
        core.count("left")
        core.owe(task_id, Owed(context, error))
        return
    core.count("dead_lettered")
    if core.abilities.moves_dead_tasks:
        core.paid(task_id)
    else:
        await remove(core, task_id)


async def remove(core: Core, task_id: str) -> None:
    """Remove a task that is done or dead; what fails is tried again."""
    try:
        await remove_task(task_id)
    except ClaimLost:
        lost(core, task_id)
    except Exception:
        store_failed(core, "task %s is done and could not be removed yet", task_id)
        core.owe(task_id)
        return
    if task_id in core.owed:
        core.paid(task_id)


async def give_back(core: Core, item: Item) -> None:
    """Take back the count of a run that the queue cuts short: a deployment is no crash (U7)."""
    if not core.release(item):
        return
    core.count("released")
    await close_run(core, item.task_id, to_json(given_back(item.job)), item.publish_at)


async def close_run(core: Core, task_id: str, value: object, publish_at: float | None) -> bool:
    """Store that a task no longer runs, or the next worker counts the death of this one (U7).
    False if the store fails."""
    try:
        await add_task(value, publish_at, task_id)
    except ClaimLost:
        lost(core, task_id)
    except Exception as error:
        store_failed(core, "task %s is still stored as running, which counts as a crash", task_id)
        return isinstance(error, Refused)
    return True


def lost(core: Core, task_id: str) -> None:
    _log.warning("task %s belongs to another worker by now", task_id)
    core.count("claims_lost")
    core.paid(task_id)


def store_failed(core: Core, text: str, *args: object) -> None:
    _log.exception(text, *args)
    core.count("store_errors")
