"""Enqueues dead tasks again."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable

from lychgate.backend import DeadRecord, id_and_context
from lychgate.errors import Refused
from lychgate.queue.errors import NotRetriable, Unloadable
from lychgate.queue.job import Job, from_json, to_json, with_own_arguments
from lychgate.records import Codec, encode_value
from lychgate.store import NewTask, Store

_BATCH_MIN = 100


def successor(dead: DeadRecord, now: float, codec: Codec | None) -> NewTask:
    """Return the task that does the work of a dead one, or raise NotRetriable.

    Its id is derived from the dead task, so that two operators who retry it agree on one id. It
    remembers the old key without holding it, because a waiting task with that key would otherwise
    suppress it.
    """
    dead_id, context = id_and_context(dead)
    try:
        job = from_json(context)
        fresh = Job(job.task, job.args, job.kwargs, now, retry_of=str(dead_id), key=job.key)
        value = to_json(with_own_arguments(fresh._replace(zones=job.zones)))
        if codec is not None:
            encode_value(codec, value)  # One value that is refused must not stop a whole batch.
    except (Unloadable, Refused) as error:
        raise NotRetriable(f"the dead task {dead_id!r} cannot run: {error}") from error

    identity = ascii((dead_id, job.enqueued_at, job.task, job.args, job.kwargs))
    digest = hashlib.sha256(identity.encode()).hexdigest()
    return NewTask(f"retry-{digest[:32]}", value)


def retry_all(
    store: Store,
    dead_tasks: Iterable[DeadRecord],
    successor_of: Callable[[DeadRecord], NewTask],
    skipped: Callable[[NotRetriable], None],
) -> dict[str, str]:
    """Retry dead tasks, and return the new id of each. One that cannot run stays dead."""
    # A dead id may have several records, so it maps to all of their new tasks, by their new ids.
    successors: dict[str, dict[str, NewTask]] = {}
    staying: set[str] = set()
    for dead in dead_tasks:
        dead_id, _ = id_and_context(dead)
        try:
            task = successor_of(dead)
        except NotRetriable as error:
            skipped(error)
            staying.add(dead_id)  # Removing its id would drop this record as well.
        else:
            successors.setdefault(dead_id, {})[task.task_id] = task

    dead_ids = [dead_id for dead_id in successors if dead_id not in staying]
    # Of several new ids for one dead id, the caller gets the last.
    new_ids = {dead_id: list(successors[dead_id])[-1] for dead_id in dead_ids}

    while dead_ids:
        # On disk, each batch copies the dead tasks that remain. If each batch is half of them, all
        # copies together are only as large as the file.
        size = max(_BATCH_MIN, len(dead_ids) // 2)
        batch = []
        for dead_id in dead_ids[:size]:
            for task in successors[dead_id].values():
                batch.append((dead_id, task))
        store.retry_dead(batch)
        dead_ids = dead_ids[size:]
    return new_ids
