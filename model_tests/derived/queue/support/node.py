"""A simulated process, whose application calls the public `Queue` or `aio.Queue`.

Each call asserts what it returns. producer.py has the calls that enqueue, and tasks.py the tasks.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from lychgate import Queue, aio
from lychgate.errors import (
    ClosedError,
)
from lychgate.queue.errors import (
    NotRetriable,
    QueueBusy,
    QueueClosed,
    StoreUnavailable,
)
from model_tests.derived.queue.support.calling import STORE_ERRORS, complete, result_of
from model_tests.derived.queue.support.checks import CLEAN_UP_S
from model_tests.derived.queue.support.inputs import (
    ROUNDING_S,
)
from model_tests.derived.queue.support.producer import Producer
from model_tests.derived.queue.support.session import Session
from model_tests.derived.queue.support.tasks import Tasks
from model_tests.derived.queue.support.watch import WatchedBackend
from model_tests.harness import events
from model_tests.harness.scheduler import (
    Loop,
    Process,
    Shutdown,
    to_its_end,
)

if TYPE_CHECKING:
    from model_tests.derived.queue.support.world import World


_own_session: ContextVar[list[Session]] = ContextVar("own_session")


@dataclass(eq=False)
class RetryCall:
    """A call in progress that may retry the dead tasks with these labels."""

    node: Node
    labels: list[str]
    is_for_all: bool


class Node:
    """One simulated process with one queue."""

    def __init__(
        self, world: World, is_async: bool, is_old_release: bool, parent: Node | None
    ) -> None:
        self.world: World = world
        self.process = Process(world.scheduler, next(world.numbers))
        self.sessions: dict[str, Session] = {}  # The keys are the ids of the workers.

        self.is_stopping = (
            False  # The application has called `stop` or `close`, or cancelled `run`.
        )
        self.stop_has_returned = False
        self.has_stopped = False  # The queue must reject each further call of `run`.
        self.is_closing = self.is_closed = False
        self.may_cancel = False  # The application has begun to cancel asyncio tasks.
        self._cancelled_at: dict[object, float] = {}  # The keys are asyncio tasks.

        self.coroutines = 0  # This many tasks are running on the event loop.
        self.coroutines_ignoring = 0  # This many of them were cancelled, but keep running.
        self.calls_under_way = 0
        self.counts: Counter[str] = Counter()  # The queue's own counters must agree with these.
        self.loop = Loop(world.scheduler) if is_async else None
        self._calls: list[asyncio.Task[None]] = []

        self.tasks = Tasks(self, is_old_release)
        producer = Producer(self)
        self.enqueue = producer.enqueue
        self.fill = producer.fill

        # The backend may look for expired dead tasks, but no history is long enough to have any.
        retention_s = world.scheduler.random.choice([None, None, 10**6])
        self.backend: Any = world.storage.open(self.process, retention_s)
        kind: Any = aio.Queue if is_async else Queue
        self.queue = kind(
            WatchedBackend(self.backend, self.process, self, world.checks),
            world.limits,
            registry=self.tasks.registry,
            around_run=self.tasks.around_run,
            clock=self.process,
            threads=self.process,
        )

        # A forked child inherits its parent's state, under the parent's pid.
        if parent is not None:
            world.storage.inherit(self.backend, parent.backend)
            self.queue._processes._by_pid = dict(parent.queue._processes._by_pid)

        # The queue's private state for this process makes the workers, which we must observe.
        self.inside: Any = self.queue._processes.mine()
        assert parent is None or self.inside is not parent.inside, "a child is its parent's worker"
        self.inside.new_worker = partial(self._new_worker, self.inside.new_worker)

        if self.loop is not None:
            world.loops.append(self.loop)
            self.process.start(partial(self._run_loop, self.loop), "loop")

    def knows(self, name: str) -> bool:
        return name in self.tasks.by_name

    def can_revive(self, label: str) -> bool:
        return self.world.works[label].value == "sound"

    def spawn(self, call: Callable[..., Coroutine[Any, Any, object]], *arguments: object) -> None:
        """Let the application begin a call of the queue, unless a trap has killed the process."""
        if self not in self.world.nodes:
            return

        async def attempt() -> bool:
            """Make the call, and return True if the store has failed."""
            began = self.world.scheduler.now
            try:
                await call(*arguments)
            except (QueueClosed, ClosedError):
                assert self.is_closing, "a queue that is open says that it is closed"
            except STORE_ERRORS:
                had_fault = not self.world.checks.has_recovered_by(began)
                assert had_fault, "a call has failed without a fault"
                return True
            return False

        async def main() -> None:
            self.calls_under_way += 1
            try:
                has_failed = await attempt()
                if has_failed and self.world.repeats_calls:
                    await attempt()
            finally:
                self.calls_under_way -= 1

        def begin() -> None:
            task = asyncio.create_task(main())
            self._calls.append(task)
            task.add_done_callback(_raise_failure)

        if self.loop is None:
            self.process.start(lambda: complete(main()), "application")
        else:
            self.loop.call_soon_threadsafe(begin)

    def cancel(self, index: int | None) -> None:
        """Cancel one call of the application.

        If `index` is None, cancel every asyncio task, as `asyncio.run` does when it ends.
        """

        def cancel() -> None:
            calls = [task for task in self._calls if not task.done()]
            if index is None:
                # The order of a set would differ between two runs with the same seed.
                others = asyncio.all_tasks() - set(calls)
                calls += sorted(others, key=lambda task: int(task.get_name().removeprefix("Task-")))
            elif calls:
                calls = [calls[index % len(calls)]]
            for task in calls:
                self._cancelled_at.setdefault(task, self.process.elapsed())
                task.cancel()

        assert self.loop is not None
        self.may_cancel = True
        for session in self.world.sessions:
            if session.node is self and session.stopped_at is not None:
                # A cancellation may end the grace period at once.
                self.world.record(events.Stopping(session.name))
        self.loop.call_soon_threadsafe(cancel)

    def _run_loop(self, loop: Loop) -> None:
        try:
            loop.run_forever()
        finally:  # The simulation has ended, so each further call of a task raises Shutdown.
            for task in asyncio.all_tasks(loop):
                with suppress(BaseException):
                    task.get_coro().throw(Shutdown())

    # The following methods are the calls of the application.

    async def retry(self, dead_id: str | None) -> None:
        """Retry the dead task with this id, or all dead tasks if the id is None."""
        world = self.world
        labels = list(world.tasks) if dead_id is None else [world.labels[dead_id]]
        labels = [label for label in labels if self.can_revive(label)]
        for label in labels:
            world.record(events.Retrying(label))
        retry = RetryCall(self, labels, is_for_all=dead_id is None)
        world.retries.append(retry)

        try:
            if dead_id is None:
                old_ids = await result_of(self.queue.retry_all_dead())
            else:
                old_ids = {dead_id: await result_of(self.queue.retry_dead(dead_id))}
        except NotRetriable:
            old_ids = {}
        except Exception:
            # This excludes a cancellation, because a cancelled call continues in its thread.
            world.end_retry(retry, None)
            raise

        retried = {world.labels[old_id] for old_id in old_ids}
        assert all(map(self.can_revive, retried)), "a dead task that cannot run is retried"
        world.end_retry(retry, retried)
        if self.session is not None:
            world.checks.timing[self.session].spare_polls += 1

    async def run(self, until_idle: bool) -> None:
        """Call `Queue.run`, and check that it ends for a valid reason and in time."""
        if self.loop is not None and self.world.scheduler.random.randrange(2):
            await _survive_a_cancellation()
            self._cancelled_at.pop(asyncio.current_task(), None)  # That may have hidden another.

        had_stopped = self.has_stopped
        is_overtaken = self.stop_has_returned
        earlier_cancellations = _cancellations() if self.loop else 0
        own_sessions: list[Session] = []  # `_new_worker` adds one if the queue accepts the call.
        _own_session.set(own_sessions)

        error: BaseException | None = None
        try:
            await result_of(self.queue.run(until_idle=until_idle, signals=False))
        except (QueueClosed, QueueBusy) as rejected:
            assert self.sessions or self.is_stopping, f"the first run has raised {rejected!r}"
            return
        except StoreUnavailable as raised:
            error = raised
            self.has_stopped = True
        except asyncio.CancelledError:
            # An idle worker may have ended just before, and then this is a stop after the run.
            self._note_stop()
            self.stop_has_returned = True
            self.has_stopped |= not until_idle
            await self._await_threads(own_sessions[0], _cancellations() - earlier_cancellations)

        assert not had_stopped, "a queue that had stopped has run again"
        # One call of `run` may follow `stop`, and it must return at once.
        self.has_stopped |= is_overtaken
        self._end_session(own_sessions[0], error)

    def _end_session(self, session: Session, error: BaseException | None) -> None:
        """Check how a call of `run` has ended, and record that its worker has stopped."""
        world = self.world
        if self.session is session and not self.may_cancel:
            assert self.coroutines == self.coroutines_ignoring, "a coroutine outlives its worker"
        world.checks.check_return(session, error)

        task = asyncio.current_task() if self.loop else None
        cancelled_at = self._cancelled_at.get(task)
        if cancelled_at is not None and world.checks.has_recovered_by(cancelled_at):
            is_prompt = world.scheduler.now <= cancelled_at + CLEAN_UP_S + ROUNDING_S
            assert is_prompt, "a run that is cancelled does not end the grace"

        if session.is_silent:  # It may have left claims behind.
            world.await_sweep()
        world.record(events.Stopped(session.name))
        world.sessions.remove(session)

    async def _await_threads(self, session: Session, cancellations: int) -> None:
        """Wait for the worker's threads, which outlive `run` if it is cancelled a second time."""

        def has_ended() -> bool:
            return self.inside._worker is not session.worker

        if not has_ended():
            assert cancellations > 1, "run has left its worker behind"
            await to_its_end(self.process.call(partial(self.world.scheduler.wait, has_ended)))

    def _new_worker(self, new_worker: Any, until_idle: bool, run_coroutine: object) -> Any:
        """Record the moment at which the queue accepts a call of `run`."""
        world = self.world
        worker = new_worker(until_idle, run_coroutine)
        name = f"worker-{next(world.numbers)}"
        session = Session(name, self, until_idle, world.scheduler.now, worker)
        session.was_asked_to_stop = self.is_stopping

        self.sessions[worker._id] = session
        _own_session.get().append(session)
        world.record(events.Started(name))
        world.sessions.append(session)
        return worker

    @property
    def session(self) -> Session | None:
        """The latest call of `run`, unless it has ended."""
        for session in reversed(self.world.sessions):
            if session.node is self:
                return session
        return None

    async def stop(self) -> None:
        self._note_stop()
        self.queue.stop()
        self.stop_has_returned = True

    def _note_stop(self) -> None:
        self.is_stopping = True
        for session in self.sessions.values():
            session.was_asked_to_stop = True

    async def inspect(self) -> None:
        """Check `depth` and `stats`, unless another event or a fault makes them uncertain."""
        world = self.world
        events_before = len(world.history)
        depth = await result_of(self.queue.depth())
        stats = await result_of(self.queue.stats())
        if len(world.history) != events_before or world.scheduler.now < world.trouble_ends_at:
            return

        world.checks.check_depth(depth)
        running = len(self.session.runs) if self.session else 0
        expected = {**self.counts, "queue_running": running}
        for name, value in expected.items():
            assert stats.get(name, 0) == value, f"the counter {name} is wrong"

    async def close(self) -> None:
        """Close the queue as an application does, by leaving its `with` block."""
        self._note_stop()
        self.is_closing = True
        with suppress(*STORE_ERRORS):
            if self.loop is None:
                with self.queue:
                    pass
            else:
                async with self.queue:
                    pass
        self.is_closed = True


async def _survive_a_cancellation() -> None:
    """Catch a cancellation of the calling task, as a program may do before it calls the queue."""
    task = asyncio.current_task()
    assert task is not None
    task.cancel()
    with suppress(asyncio.CancelledError):
        await asyncio.sleep(0)


def _raise_failure(task: asyncio.Task[None]) -> None:
    """Raise the error of a finished call, which the loop then reports to the scheduler."""
    if not task.cancelled():
        task.result()


def _cancellations() -> int:
    task = asyncio.current_task()
    return 0 if task is None else task.cancelling()
