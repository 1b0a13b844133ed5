"""The ways in which a simulated process enqueues tasks, and the checks of their results."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, NamedTuple

from lychgate.errors import (
    ConfigError,
    Refused,
    had_no_effect,
)
from lychgate.queue.errors import (
    QueueFull,
)
from lychgate.queue.options import TaskCall
from model_tests.derived.queue.support.calling import STORE_ERRORS, result_of
from model_tests.derived.queue.support.inputs import (
    DAMAGE,
    MAX_RETRIES,
    REFUSED,
    ROUNDING_S,
    WRITE_ONCE,
    Work,
)
from model_tests.derived.queue.support.storages import SqliteStorage
from model_tests.harness import events

if TYPE_CHECKING:
    from model_tests.derived.queue.support.node import Node


class EnqueueOptions(NamedTuple):
    """The options of an enqueue. Each way to enqueue gets all of them that it has."""

    delay: float | None = None
    delay_form: int = 0  # There are four ways to say when a task is due.
    key: str | None = None
    commits: bool | None = None  # Unless this is None, the application has a transaction open.
    is_batch: bool = True


class Producer:
    """The part of a process that enqueues, and records each call in the history."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._world = node.world

    async def enqueue(self, works: list[Work], how: EnqueueOptions) -> bool:
        """Enqueue tasks, as a batch or one by one. Return False if the queue has rejected one."""
        is_plain = how.key is None and how.commits is None
        # A bad value goes alone, because the rest of a refused batch might be stored.
        if how.is_batch and is_plain and not any(work.value in REFUSED for work in works):
            return await self._enqueue(works, how)

        accepted = [await self._enqueue([work], how) for work in works]
        return all(accepted)

    async def _enqueue(self, works: list[Work], how: EnqueueOptions) -> bool:
        """Make one call that enqueues, record its result, and check the reason of a rejection."""
        world = self._world
        began = self._node.process.elapsed()
        if how.commits is not None:  # We cannot damage a value on its way into a transaction.
            works = [
                work._replace(value="sound") if work.value in DAMAGE else work for work in works
            ]
        calls = [self._announce(work, how.delay, how.key) for work in works]

        try:
            ids = await self._call_enqueue(calls, how)
        except (QueueFull, ConfigError, Refused) as error:
            self._check_rejection(error, works[0], how, began)
            ids = []
        except STORE_ERRORS as error:
            if had_no_effect(error):
                for call in calls:
                    world.record(events.NotEnqueued(_label_of(call)))
            raise

        for call, task_id in zip(calls, ids, strict=False):
            self._acknowledge(call, task_id)
        for call in calls[len(ids) :]:
            world.record(events.NotEnqueued(_label_of(call)))
        return bool(ids)

    def _check_rejection(
        self, error: Exception, work: Work, how: EnqueueOptions, began: float
    ) -> None:
        """Check that the queue had a reason to reject the enqueue that began at this time."""
        if isinstance(error, QueueFull):
            calls_of_run = 0 if self._node.session is None else 1
            is_only_caller = self._node.calls_under_way - calls_of_run == 1
            self._world.checks.check_queue_full(began, is_only_caller)
        elif isinstance(error, Refused):
            assert work.value in REFUSED, error
        else:
            storage = self._world.storage
            lacks_keys = how.key is not None and not storage.has_keys
            # Only SQL has transactions, and it is also the only store with leases.
            lacks_transactions = how.commits is not None and not storage.has_leases
            assert lacks_keys or lacks_transactions, error

    async def _call_enqueue(self, calls: list[TaskCall], how: EnqueueOptions) -> list[str]:
        """Return the ids of the tasks, or none if the application has rolled them back."""
        options: dict[str, object] = {}
        due_at = None
        if how.delay is not None:
            due_at = self._node.process.now() + how.delay
            forms = [
                ("delay", how.delay),
                ("delay", timedelta(seconds=how.delay)),
                ("delay_until", due_at),
                ("delay_until", datetime.fromtimestamp(due_at, UTC)),
            ]
            options = dict([forms[how.delay_form]])

        task = calls[0].task
        arguments = calls[0].args
        if how.commits is not None:
            return await self._enqueue_within(calls[0], how, options, due_at)
        if how.key is not None:
            enqueuer = self._node.queue.options(key=how.key, **options)
            return [await result_of(enqueuer.enqueue(task, *arguments))]
        if how.is_batch:
            return list(await result_of(self._node.queue.enqueue_many(calls, **options)))
        return [await result_of(self._node.queue.enqueue(task, *arguments, **options))]

    async def _enqueue_within(
        self, call: TaskCall, how: EnqueueOptions, options: dict[str, object], due_at: float | None
    ) -> list[str]:
        """Enqueue in the application's own transaction, during which no other thread runs."""
        world = self._world
        path = world.storage.path if isinstance(world.storage, SqliteStorage) else ":memory:"
        with closing(sqlite3.connect(path)) as db:
            enqueuer = self._node.queue.options(key=how.key, transaction=db, **options)
            task_id = await result_of(enqueuer.enqueue(call.task, *call.args))
            was_added = getattr(task_id, "added", True)
            self._node.counts["queue_enqueued"] += was_added
            if not how.commits:
                return []
            db.commit()

        # The task has bypassed `WatchedStore.put`, which otherwise informs the checks.
        if was_added:
            world.labels[task_id] = _label_of(call)
            world.checks.has_stored(world.checks.storing(task_id), due_at, None)
        return [task_id]

    async def fill(self) -> None:
        """Check that the queue stops a lone producer at the high-water mark."""
        world = self._world
        first = len(world.history)
        has_worker = bool(world.sessions)

        high_water = world.limits.high_water or 0
        accepted = [await self.enqueue([Work()], EnqueueOptions()) for _ in range(high_water + 1)]

        # A worker may have made room meanwhile, and a fault makes the count inexact.
        has_worker |= any(isinstance(event, events.Started) for event in world.history[first:])
        if world.checks.is_undisturbed() and not has_worker and self._node.calls_under_way == 1:
            assert not all(accepted), "a producer passes the high-water mark"

    def _announce(self, work: Work, delay: float | None, key: str | None) -> TaskCall:
        """Record that an enqueue begins, and return the call that it will enqueue."""
        world = self._world
        label = f"task-{next(world.numbers)}"
        name = work.name if self._node.knows(work.name) else "function"
        due = None if delay is None else world.time() + delay - ROUNDING_S
        is_unloadable = name == "new" or work.value != "sound"  # An old release lacks "new".

        world.record(events.Enqueuing(label, due, key, MAX_RETRIES[name], is_unloadable))
        if work.value == WRITE_ONCE:  # The store cannot update this task's count of attempts.
            world.record(events.MayRepeat({label}))
        world.tasks[label] = 0
        world.works[label] = work._replace(name=name)

        for retry in world.retries:
            # The new task may already be dead when that call lists the dead tasks.
            if retry.is_for_all and retry.node.can_revive(label):
                retry.labels.append(label)
                world.record(events.Retrying(label))

        value = REFUSED.get(work.value, work.value)
        return TaskCall(self._node.tasks.by_name[name], label, work.script, value)

    def _acknowledge(self, call: TaskCall, task_id: str) -> None:
        """Record that an enqueue has returned this id."""
        label = _label_of(call)
        stored = self._world.labels[task_id]  # This is another task if that holds the same key.
        was_added = getattr(task_id, "added", True)
        assert self._world.works[label].value not in REFUSED, "an enqueue accepts a bad value"
        assert was_added == (stored == label), "an enqueue returns the id of another task"
        self._world.record(events.Enqueued(label, None if was_added else stored))


def _label_of(call: TaskCall) -> str:
    """Return the name that a task has in the history, which is its first argument."""
    return str(call.args[0])
