"""`Queue`: the queue of threads.

    queue = Queue(configure("disk", path="storage"))
    queue.enqueue(send, "a@b.example", delay=60)
    queue.run()                      # until SIGTERM, SIGINT or stop()

Rules of this file
  * How to run and wait, nothing else: decisions are in `scheduler.py`, calls in `lifecycle.py`.
  * Threads: `run` keeps the calling thread for ticks, claims and due times; `concurrency` workers
    help themselves to tasks. They are daemons: one that outstays its grace keeps no process.
  * Conditions over the core's lock: `_work` for workers, `_room` for producers, `_turn` for `run`.
  * Nothing of a queue survives a fork: the child starts with empty memory, and what the parent has
    in its memory is the parent's to run (W13).
"""

from __future__ import annotations

import math
import signal
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta
from functools import partial
from types import FrameType
from typing import ParamSpec, Self, TypeVar, overload

from lychgate.backend import CHANGES, Backend, Depth, probe
from lychgate.queue import lifecycle, requeue, run_loop
from lychgate.queue.clock import Clock, SystemClock, Wakeups
from lychgate.queue.driver import Effect, Program, Run, drive, run_here
from lychgate.queue.errors import QueueBusy, QueueClosed
from lychgate.queue.job import Item
from lychgate.queue.log import log as _log
from lychgate.queue.options import AddOptions, Enqueuer, TaskCall, enqueue_within, split_options
from lychgate.queue.policy import Limits
from lychgate.queue.scheduler import Core
from lychgate.queue.task import Registry, Task, registry

P = ParamSpec("P")
R = TypeVar("R")

_SIGNALS = (signal.SIGTERM, signal.SIGINT)


class Queue:
    """Runs deferred tasks from a backend, which it owns from now on and closes.

    Any thread may enqueue; one at a time may `run`. What happens when is said in `Limits`.
    """

    def __init__(
        self,
        backend: Backend,
        limits: Limits = Limits(),
        *,
        registry: Registry = registry,
        clock: Clock = SystemClock(),
    ) -> None:
        self._backend = backend
        self._abilities = probe(backend)
        self._new_core = partial(Core, self._abilities, registry, limits, clock)
        self._clock = clock
        self._start()

    def _start(self) -> None:
        """Empty memory: at the beginning, and in a forked child."""
        self._pid = self._clock.pid()
        lock = threading.RLock()
        self._work = threading.Condition(lock)
        self._room = threading.Condition(lock)
        self._turn = threading.Condition(lock)
        wakeups = Wakeups(self._work.notify, self._room.notify_all, self._turn.notify_all)
        self._core = self._new_core(lock, wakeups)
        self._is_run = threading.Lock()
        self._is_kept = False  # a thread makes the ticks of a producer

    def _mine(self) -> Core:
        if self._pid != self._clock.pid():
            self._start()
        return self._core

    # --- for producers ------------------------------------------------------------------------

    @overload
    def enqueue(self, task: type[Task], /, *args: object, **kwargs: object) -> str: ...

    @overload
    def enqueue(self, task: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs) -> str: ...

    @overload
    def enqueue(
        self, task: object, /, *args: object, delay: float | timedelta, **kwargs: object
    ) -> str: ...

    @overload
    def enqueue(
        self, task: object, /, *args: object, delay_until: float | datetime, **kwargs: object
    ) -> str: ...

    @overload
    def enqueue(self, task: object, /, *args: object, task_id: str, **kwargs: object) -> str: ...

    def enqueue(self, task: object, /, *args: object, **kwargs: object) -> str:
        """Store a task to be run with these arguments; its id (U1).

        The options of `options` may stand among the arguments, too, where the task has no parameter
        of that name. Raises TypeError (arguments that do not fit the task), Refused (that cannot be
        stored), QueueFull (U5), or what the backend raises.
        """
        core = self._mine()
        options, kwargs = split_options(core.registry.declared(task), kwargs)
        return self._enqueue(options, task, args, kwargs)

    def options(
        self,
        *,
        delay: float | timedelta | None = None,
        delay_until: float | datetime | None = None,
        task_id: str | None = None,
        transaction: object = None,
    ) -> Enqueuer[str]:
        """The same `enqueue` with options, which cannot be taken for arguments of the task (U14).

        `delay` counts from now; `delay_until` is seconds since the epoch or an aware datetime.
        While a task of this `task_id` waits or runs, no second one is added (U13).
        `transaction` is a connection or cursor of your own to the database of an SQL backend: the
        task exists if and only if the transaction commits, which is up to you (Q12).
        """
        return Enqueuer(
            partial(self._enqueue, AddOptions(delay, delay_until, task_id, transaction))
        )

    def enqueue_many(
        self,
        calls: Iterable[TaskCall],
        *,
        delay: float | timedelta | None = None,
        delay_until: float | datetime | None = None,
    ) -> list[str]:
        """Store many tasks with one write and one fsync, or in one transaction; their ids.

        Raises what `enqueue` raises; after StorageError or SqlError any of them may be stored.
        """
        core, calls = self._mine(), list(calls)
        entries = [
            lifecycle.entry(core, it.task, it.args, it.kwargs, delay, delay_until) for it in calls
        ]
        if not self._abilities.add_tasks:
            options = AddOptions(delay, delay_until)
            return [self._enqueue(options, it.task, it.args, it.kwargs) for it in calls]
        if not entries:
            return []
        self._admit(core)
        task_ids = self._drive(lifecycle.enqueue_many(core, entries))
        self._keep(core)
        return task_ids

    def _enqueue(
        self, options: AddOptions, task: object, args: tuple[object, ...], kwargs: dict[str, object]
    ) -> str:
        core = self._mine()
        spec, job, publish_at = lifecycle.entry(
            core, task, args, kwargs, options.delay, options.delay_until
        )
        if options.transaction is not None:
            return self._drive(enqueue_within(self._abilities, options, job, publish_at))
        self._admit(core)
        task_id = self._drive(lifecycle.enqueue(core, spec, job, publish_at, options.task_id))
        self._keep(core)
        return task_id

    def _keep(self, core: Core) -> None:
        """Have a thread make the ticks of a process that runs no tasks, while there are any."""
        with core.lock:
            if self._is_kept or not core.needs_keeper():
                return
            self._is_kept = True
        threading.Thread(target=self._tick, args=(core,), name="lychgate-tick", daemon=True).start()

    def _tick(self, core: Core) -> None:
        while True:
            with core.lock:
                if not core.needs_keeper():
                    self._is_kept = False
                    return
                if (seconds := core.seconds_to_turn()) > 0:
                    self._clock.wait(self._turn, seconds)
                    continue
            self._drive(run_loop.turn(core))

    def _admit(self, core: Core, presses: bool = True) -> None:
        deadline = self._clock.elapsed() + core.limits.enqueue_timeout
        while True:
            if core.begin_look():
                self._drive(lifecycle.look(core))
            with core.lock:
                if core.admit(presses):
                    return
                self._clock.wait(self._room, core.seconds_to_admit(deadline))

    def retry_dead(self, task_id: str) -> str:
        """Requeue a dead task: the id of the fresh task that does its work (U4, U8)."""
        return self._requeue(lambda core: requeue.retry_dead(core, task_id))

    def retry_all_dead(self) -> dict[str, str]:
        """Requeue all dead tasks of this moment: old ids to fresh ones (U8)."""
        return self._requeue(requeue.retry_all_dead)

    def _requeue(self, program: Callable[[Core], Program[R]]) -> R:
        core = self._mine()
        self._admit(core, presses=False)
        try:
            return self._drive(program(core))
        finally:
            core.admitted()
            self._keep(core)

    def stats(self) -> dict[str, int]:
        """Counters and sizes of the queue, and the backend's counters (D33)."""
        own = self._mine().snapshot()
        stored = getattr(self._backend, "stats")() if self._abilities.stats else {}
        return {**stored, **own}

    def depth(self) -> Depth:
        """How many tasks the store has, how many are due, and since when (U17)."""
        depth: Depth = getattr(self._backend, "depth")()
        return depth

    # --- the run loop -------------------------------------------------------------------------

    def run(self, *, until_idle: bool = False, signals: bool = True) -> None:
        """Run tasks until `stop` (U9), or until nothing is due and nothing runs.

        With `signals`, and in the main thread, SIGTERM and SIGINT stop it gracefully; a handler
        that the program had before is called as well. A second SIGINT cuts the grace short.
        """
        core = self._mine()
        if core.closed or core.stopping:
            raise QueueClosed("the queue has stopped; make a new one over a new backend")
        if not self._is_run.acquire(blocking=False):
            raise QueueBusy("the queue is running already")
        try:
            with self._handled(signals):
                if not core.loaded:
                    self._change_role(core, True)
                try:
                    self._run(core, until_idle)
                finally:
                    if core.abilities.set_running:
                        self._change_role(core, False)
        finally:
            self._is_run.release()
        if core.interrupted:
            raise KeyboardInterrupt

    def _change_role(self, core: Core, running: bool) -> None:
        """Begin or end to run tasks; no enqueue is under way meanwhile."""
        is_loaded = False
        try:
            with core.lock:
                while not core.change_role():
                    self._clock.wait(self._turn, math.inf)
            if running:
                self._drive(run_loop.load(core))
                is_loaded = True
        finally:
            try:
                if not is_loaded and core.abilities.set_running:
                    self._drive(run_loop.unload(core))
            finally:
                core.role_changed(is_loaded)
            self._keep(core)

    def _run(self, core: Core, until_idle: bool) -> None:
        threads = [
            threading.Thread(target=self._help, args=(core,), name=f"lychgate-{n}", daemon=True)
            for n in range(core.limits.concurrency)
        ]
        try:
            with core.lock:
                core.taking, core.until_idle = not core.stopping, until_idle
            for thread in threads:
                thread.start()
            while self._take_turn(core):
                pass
            if core.stopping:
                self._give_grace(core)
        except KeyboardInterrupt:
            core.stop(interrupted=True)
        with core.lock:
            core.taking = False
            self._work.notify_all()
        if core.stopping:
            self._drive(run_loop.leave(core))
        else:
            for thread in threads:
                thread.join()

    def _take_turn(self, core: Core) -> bool:
        """Ticks, claims, owed calls; then wait. False when there is no next turn."""
        self._drive(run_loop.turn(core))
        with core.lock:  # nothing changes between the look and the wait
            if core.stopping or (core.until_idle and core.idle()):
                return False
            if (seconds := core.seconds_to_turn()) > 0:
                self._clock.wait(self._turn, seconds)
        return True

    def _give_grace(self, core: Core) -> None:
        """Let running tasks end; ticks go on, for a worker that is heard of keeps its tasks."""
        deadline = self._clock.elapsed() + core.limits.grace
        while core.running() and self._clock.elapsed() < deadline:
            self._drive(run_loop.turn(core))
            with core.lock:
                left = min(deadline - self._clock.elapsed(), core.seconds_to_turn())
                if left > 0 and core.running():
                    self._clock.wait(self._turn, left)

    def _help(self, core: Core) -> None:
        """A worker: take a task, run it, again."""
        while (item := self._next(core)) is not None:
            try:
                self._drive(lifecycle.attempt(core, item))
            except Exception:  # a fault of the queue itself must not cost a worker
                _log.exception("task %s was left to the next start", item.task_id)
                core.forget(item)

    def _next(self, core: Core) -> Item | None:
        with core.lock:
            while (item := core.take()) is None:
                if not core.taking:
                    return None
                self._work.wait()
            return item

    def stop(self) -> None:
        """Take no more work; `run` returns when running tasks have ended or grace has (U9)."""
        self._mine().stop()

    def close(self) -> None:
        """Stop, wait for `run` to return, and close the backend. May be called again."""
        core = self._mine()
        core.stop()
        with self._is_run, core.lock:
            if core.closed:
                return
            core.closed = True
        try:
            if not core.is_producer:  # else other workers have its tasks by now
                self._drive(run_loop.close_runs(core))
        finally:
            if self._abilities.close:
                getattr(self._backend, "close")()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        self.close()

    # --- driver and signals -------------------------------------------------------------------

    def _drive(self, program: Program[R]) -> R:
        return drive(program, self._perform)

    def _perform(self, effect: Effect) -> object:
        if isinstance(effect, Run):
            return run_here(effect.item)
        try:
            return getattr(self._backend, effect.method)(*effect.args)
        finally:
            if effect.method in CHANGES:
                self._core.touched()

    @contextmanager
    def _handled(self, wanted: bool) -> Iterator[None]:
        """SIGTERM and SIGINT stop the run, once each; the handlers before it come back then."""
        if not wanted or threading.current_thread() is not threading.main_thread():
            yield
            return

        def stop(number: int, frame: FrameType | None) -> None:
            signal.signal(number, before[number])
            self.stop()
            if callable(known := before[number]) and known is not signal.default_int_handler:
                known(number, frame)

        before = {int(number): signal.getsignal(number) for number in _SIGNALS}
        try:
            for number in before:
                signal.signal(number, stop)
            yield
        finally:
            for number, handler in before.items():
                signal.signal(number, handler)
