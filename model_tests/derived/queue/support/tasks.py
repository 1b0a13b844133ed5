"""The tasks that a simulated process can run. Each follows the script of its `Work`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from lychgate.queue.task import Current, Registry, Task, current
from model_tests.derived.queue.support.calling import complete
from model_tests.derived.queue.support.inputs import (
    ERRORS,
    MAX_RETRIES,
    RETRY_IN,
    ROUNDING_S,
    SECONDS_MAX,
    WRITE_ONCE,
    Work,
    delay_after,
)
from model_tests.derived.queue.support.producer import EnqueueOptions
from model_tests.derived.queue.support.session import Session
from model_tests.harness import events

if TYPE_CHECKING:
    from model_tests.derived.queue.support.node import Node


class Tasks:
    """The registry of one process, and the hook that records each run in the history."""

    def __init__(self, node: Node, is_old_release: bool) -> None:
        self._node = node
        self._world = node.world
        self._raised: list[Current | None] = []  # These runs of coroutines have raised an error.

        self.registry = Registry()
        names = [name for name in MAX_RETRIES if name != "new" or not is_old_release]
        self.by_name = {name: self._declare(self.registry, name) for name in names}

    def _declare(self, registry: Registry, name: str) -> Callable[..., object]:
        """Register a task that follows its script, as a function, a coroutine or a class."""

        async def sleep_in_thread(seconds: float) -> None:
            self._node.process.sleep(seconds)

        def function(label: str, script: list[str | float], value: object) -> None:
            can_enqueue = self._node.loop is None  # A plain function cannot await `aio.Queue`.
            complete(self._follow_script(label, script, sleep_in_thread, can_enqueue))

        async def coroutine(label: str, script: list[str | float], value: object) -> None:
            self._node.coroutines += 1
            try:
                await self._follow_script(label, script, asyncio.sleep, can_enqueue=True)
            except BaseException:
                self._raised.append(current())
                raise
            finally:
                self._node.coroutines -= 1

        if name == "class":

            class Base(Task, abstract=True):
                max_retries = MAX_RETRIES[name]
                retry_in = RETRY_IN

            class Derived(Base, name=name, registry=registry):
                def run(self, label: str, script: list[str | float], value: object) -> None:
                    function(label, script, value)

            return Derived

        limit = self._world.time_limit if self.is_coroutine(name) else None
        declare = registry.task(
            name=name, max_retries=MAX_RETRIES[name], retry_in=RETRY_IN, time_limit=limit
        )
        task: Callable[..., object] = coroutine if self.is_coroutine(name) else function
        return declare(task)

    def is_coroutine(self, name: str) -> bool:
        return self._node.loop is not None and name == "coroutine"

    async def _follow_script(
        self, label: str, script: list[str | float], sleep: Any, can_enqueue: bool
    ) -> None:
        """Take the step of the task's script that belongs to this run."""
        step = script[min(self._world.tasks[label], len(script) - 1)]
        self._world.tasks[label] += 1
        assert self._world.tasks[label] < 50, "the work never ends"

        # The script is an argument of the task, and each run must get a fresh copy of those.
        script[:] = ["changed"]
        assert step != "changed", "a run sees what an earlier one did to its arguments"

        # A task whose crashes cannot be counted would kill its workers forever.
        has_counts = self._world.works[label].value != WRITE_ONCE
        if not isinstance(step, str):
            await sleep(step)
        elif step == "ignore cancellation":
            try:
                await sleep(SECONDS_MAX / 4)
            except asyncio.CancelledError:
                self._node.coroutines_ignoring += 1
                try:
                    await sleep(SECONDS_MAX)
                finally:
                    self._node.coroutines_ignoring -= 1
                raise
        elif step in ERRORS:
            raise ERRORS[step]
        elif step == "enqueue" and can_enqueue:
            await self._node.enqueue([Work()], EnqueueOptions())
        elif step == "kill" and self._world.storage.can_fail and has_counts:
            # This gives the other tasks of the worker time to begin.
            await sleep(0.25)
            self._world.kill(self._node)
            self._world.scheduler.pause()

    @contextmanager
    def around_run(self, running: Current) -> Iterator[None]:
        """Record the start and the end of each run. The queue calls this hook around a task."""
        world = self._world
        session = self._node.session
        assert session is not None
        run = next(world.numbers)
        label = world.labels[running.task_id]
        began = world.scheduler.now
        thread = int(world.scheduler.current.name.removeprefix("worker-"))

        record: Any = session.leases[thread].claim.value
        world.record(events.Began(label, session.name, running.attempt, run, record["crashes"]))
        session.step(thread, "BeginRun")
        session.runs[thread] = run

        with world.checking():
            # Only the expiry of a lease can give a worker a task that it still runs.
            other_threads = session.runs.keys() - {thread}
            other_ids = [session.leases[number].claim.task_id for number in other_threads]
            is_second = running.task_id in other_ids and not world.storage.has_leases
            assert not is_second, "two copies of a task run in one worker"

            try:
                yield
            except BaseException as error:
                self._end_run(session, thread, run, running, error)
                raise
            self._end_run(session, thread, run, running, None)

            has_raised = any(failed is running for failed in self._raised)
            assert not has_raised, "a task that raised counts as done"
            has_limit = self.is_coroutine(world.works[label].name)
            if has_limit and world.checks.has_recovered_by(began):
                is_late = world.scheduler.now > began + world.time_limit + ROUNDING_S
                assert not is_late, "a coroutine was not cancelled at its time limit"

    def _end_run(
        self, session: Session, thread: int, run: int, running: Current, error: BaseException | None
    ) -> None:
        """Record the end of a run, with the outcome that the retry policy demands."""
        world = self._world
        if error is None:
            world.record(events.Ended(run))
            outcome = "done"
            delay = None
        else:
            delay = delay_after(error, running.attempt)
            retry_in = None if delay is None else max(0.0, delay.shortest - ROUNDING_S)
            world.record(events.Ended(run, failed=True, retry_in=retry_in))
            has_retries = running.attempt <= MAX_RETRIES[world.work_of(running.task_id).name]
            outcome = "retry" if delay is not None and has_retries else "dead"

        if session.runs.pop(thread, None) == run:  # Otherwise the worker has given the task back.
            world.checks.delays[session, thread] = delay
            session.step(thread, "EndRun", outcome)
