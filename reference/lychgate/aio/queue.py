"""`aio.Queue`: the queue of one event loop.

Rules of this file
  * The twin of `queue/queue.py`: how to run and wait under asyncio, nothing else. Every method
    belongs to the loop that runs the queue, and `stop` too.
  * A task that is an `async def` runs in the loop; any other runs in a thread of its own, a daemon,
    so that one which outstays its grace does not keep the process.
  * No await in `finally`: a cancelled `run` gives back what it ran in an explicit step.
"""

from __future__ import annotations

import asyncio
import inspect
import math
import signal
import threading
from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import contextmanager, nullcontext
from datetime import datetime, timedelta
from functools import partial
from typing import Any, ParamSpec, Self, TypeVar, overload

from lychgate.aio.driver import drive_async, run_in_loop, run_in_thread
from lychgate.backend import CHANGES, AsyncBackend, Depth, probe
from lychgate.queue import lifecycle, requeue, run_loop
from lychgate.queue.clock import Clock, SystemClock, Wakeups
from lychgate.queue.driver import Effect, Program, Run
from lychgate.queue.errors import QueueBusy, QueueClosed
from lychgate.queue.job import Item, Phase
from lychgate.queue.log import log as _log
from lychgate.queue.options import AddOptions, Enqueuer, TaskCall, enqueue_within, split_options
from lychgate.queue.policy import Limits
from lychgate.queue.scheduler import Core
from lychgate.queue.task import Registry, Task, current, registry

P = ParamSpec("P")
R = TypeVar("R")

_SIGNALS = (signal.SIGTERM, signal.SIGINT)

_CUT_S = 1.0
"""Seconds that a cancelled task gets for its own clean-up."""


class Queue:
    """`lychgate.Queue` under asyncio; see there for what each method does and raises."""

    def __init__(
        self,
        backend: AsyncBackend,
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
        self._room = asyncio.Event()
        self._first_in_line = asyncio.Lock()  # else each free place would wake all producers
        self._turn = asyncio.Event()
        self._is_run = asyncio.Lock()
        self._runs: dict[asyncio.Task[None], Item] = {}
        self._keeper: asyncio.Task[None] | None = None
        wakeups = Wakeups(self._turn.set, self._room.set, self._turn.set)
        self._core = self._new_core(threading.RLock(), wakeups)

    def _mine(self) -> Core:
        if self._pid != self._clock.pid():
            self._start()
        return self._core

    # --- for producers ------------------------------------------------------------------------

    @overload
    async def enqueue(self, task: type[Task], /, *args: object, **kwargs: object) -> str: ...

    @overload
    async def enqueue(
        self, task: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs
    ) -> str: ...

    @overload
    async def enqueue(
        self, task: object, /, *args: object, delay: float | timedelta, **kwargs: object
    ) -> str: ...

    @overload
    async def enqueue(
        self, task: object, /, *args: object, delay_until: float | datetime, **kwargs: object
    ) -> str: ...

    @overload
    async def enqueue(
        self, task: object, /, *args: object, task_id: str, **kwargs: object
    ) -> str: ...

    async def enqueue(self, task: object, /, *args: object, **kwargs: object) -> str:
        """Store a task to be run with these arguments; its id (U1)."""
        core = self._mine()
        options, kwargs = split_options(core.registry.declared(task), kwargs)
        return await self._enqueue(options, task, args, kwargs)

    def options(
        self,
        *,
        delay: float | timedelta | None = None,
        delay_until: float | datetime | None = None,
        task_id: str | None = None,
        transaction: object = None,
    ) -> Enqueuer[Coroutine[Any, Any, str]]:
        """The same `enqueue` with options, that cannot be taken for arguments of a task (U14)."""
        return Enqueuer(
            partial(self._enqueue, AddOptions(delay, delay_until, task_id, transaction))
        )

    async def enqueue_many(
        self,
        calls: Iterable[TaskCall],
        *,
        delay: float | timedelta | None = None,
        delay_until: float | datetime | None = None,
    ) -> list[str]:
        """Store many tasks with one write and one fsync, or in one transaction; their ids."""
        core, calls = self._mine(), list(calls)
        entries = [
            lifecycle.entry(core, it.task, it.args, it.kwargs, delay, delay_until) for it in calls
        ]
        if not self._abilities.add_tasks:
            options = AddOptions(delay, delay_until)
            return [await self._enqueue(options, it.task, it.args, it.kwargs) for it in calls]
        if not entries:
            return []
        await self._admit(core)
        task_ids = await self._drive(lifecycle.enqueue_many(core, entries))
        self._keep(core)
        return task_ids

    async def _enqueue(
        self, options: AddOptions, task: object, args: tuple[object, ...], kwargs: dict[str, object]
    ) -> str:
        core = self._mine()
        spec, job, publish_at = lifecycle.entry(
            core, task, args, kwargs, options.delay, options.delay_until
        )
        if options.transaction is not None:
            within = enqueue_within(self._abilities, options, job, publish_at)
            return await self._drive(within)
        await self._admit(core)
        program = lifecycle.enqueue(core, spec, job, publish_at, options.task_id)
        task_id = await self._drive(program)
        self._keep(core)
        return task_id

    def _keep(self, core: Core) -> None:
        """Have a task make the ticks of a process that runs no tasks, while there are any."""
        if core.needs_keeper() and (self._keeper is None or self._keeper.done()):
            self._keeper = asyncio.create_task(self._tick(core))

    async def _tick(self, core: Core) -> None:
        while core.needs_keeper():
            self._turn.clear()
            if (seconds := core.seconds_to_turn()) > 0:
                await self._clock.pause(self._turn, seconds)
            else:
                await self._drive(run_loop.turn(core))

    async def _admit(self, core: Core, presses: bool = True) -> None:
        deadline = self._clock.elapsed() + core.limits.enqueue_timeout

        async def is_admitted() -> bool:
            if core.begin_look():
                await self._drive(lifecycle.look(core))
            return core.admit(presses)

        if await is_admitted():
            return
        needs_room = presses and current() is None  # the others wait only for a change of role
        async with self._first_in_line if needs_room else nullcontext():
            while not await is_admitted():
                self._room.clear()
                await self._clock.pause(self._room, core.seconds_to_admit(deadline))

    async def retry_dead(self, task_id: str) -> str:
        """Requeue a dead task: the id of the fresh task that does its work (U4, U8)."""
        return await self._requeue(lambda core: requeue.retry_dead(core, task_id))

    async def retry_all_dead(self) -> dict[str, str]:
        """Requeue all dead tasks of this moment: old ids to fresh ones (U8)."""
        return await self._requeue(requeue.retry_all_dead)

    async def _requeue(self, program: Callable[[Core], Program[R]]) -> R:
        core = self._mine()
        await self._admit(core, presses=False)
        try:
            return await self._drive(program(core))
        finally:
            core.admitted()
            self._keep(core)

    async def stats(self) -> dict[str, int]:
        """Counters and sizes of the queue, and the backend's counters (D33)."""
        own = self._mine().snapshot()
        stored = getattr(self._backend, "stats")() if self._abilities.stats else {}
        if inspect.isawaitable(stored):
            stored = await stored
        return {**stored, **own}

    async def depth(self) -> Depth:
        """How many tasks the store has, how many are due, and since when (U17)."""
        depth: Depth = await getattr(self._backend, "depth")()
        return depth

    # --- the run loop -------------------------------------------------------------------------

    async def run(self, *, until_idle: bool = False, signals: bool = False) -> None:
        """Run tasks until `stop` (U9), or until nothing is due and nothing runs.

        With `signals`, and in the main thread, SIGTERM and SIGINT stop it gracefully. Leave them to
        the server that the queue is part of, and call `stop` when it ends (U15). Cancelling `run`
        cuts the grace short.
        """
        core = self._mine()
        if core.closed or core.stopping:
            raise QueueClosed("the queue has stopped; make a new one over a new backend")
        if self._is_run.locked():
            raise QueueBusy("the queue is running already")
        async with self._is_run:
            with self._handled(signals):
                if not core.loaded:
                    await self._change_role(core, True)
                try:
                    await self._run(core, until_idle)
                except asyncio.CancelledError:
                    await self._change_role(core, False)
                    raise
                await self._change_role(core, False)
        if core.interrupted:
            raise KeyboardInterrupt

    async def _change_role(self, core: Core, running: bool) -> None:
        """Begin or end to run tasks; no enqueue is under way meanwhile."""
        if not running and not core.abilities.set_running:
            return
        is_loaded = False
        try:
            while not core.change_role():
                self._turn.clear()
                await self._clock.pause(self._turn, math.inf)
            await self._drive(run_loop.load(core) if running else run_loop.unload(core))
            is_loaded = running
        except BaseException as error:
            if core.abilities.set_running and not isinstance(error, GeneratorExit):
                await self._drive(run_loop.unload(core))
            raise
        finally:
            core.role_changed(is_loaded)
        self._keep(core)

    async def _run(self, core: Core, until_idle: bool) -> None:
        core.taking, core.until_idle = not core.stopping, until_idle
        try:
            while await self._take_turn(core):
                pass
            core.taking = False
            if core.stopping:
                await self._give_grace(core)
                await self._leave(core)
        except asyncio.CancelledError:
            core.stop()
            await self._leave(core)
            raise

    async def _take_turn(self, core: Core) -> bool:
        """Ticks, claims, owed calls, new runs; then wait for the next one or a wake-up."""
        self._turn.clear()  # before the look: what changes from here on is seen by the wait
        await self._drive(run_loop.turn(core))
        while (item := core.take()) is not None:
            run = asyncio.create_task(self._attempt(core, item))
            self._runs[run] = item
            run.add_done_callback(self._runs.pop)
        if core.stopping or (core.until_idle and core.idle()):
            return False
        if (seconds := core.seconds_to_turn()) > 0:
            await self._clock.pause(self._turn, seconds)
        else:
            await asyncio.sleep(0)  # a turn that only reads lets no other task run
        return True

    async def _give_grace(self, core: Core) -> None:
        """Let running tasks end; ticks go on, for a worker that is heard of keeps its tasks."""
        deadline = self._clock.elapsed() + core.limits.grace
        while core.running() and self._clock.elapsed() < deadline:
            self._turn.clear()
            await self._drive(run_loop.turn(core))
            left = min(deadline - self._clock.elapsed(), core.seconds_to_turn())
            if left > 0 and core.running():
                await self._clock.pause(self._turn, left)

    async def _leave(self, core: Core) -> None:
        """Store that the cut runs do not count, then cut them."""
        await self._drive(run_loop.leave(core))
        for run, item in self._runs.items():
            if item.phase is Phase.RELEASED:
                run.cancel()
        if self._runs:
            await asyncio.wait(self._runs, timeout=_CUT_S)

    async def _attempt(self, core: Core, item: Item) -> None:
        try:
            await self._drive(lifecycle.attempt(core, item))
        except Exception:  # a fault of the queue itself must not stop its loop
            _log.exception("task %s was left to the next start", item.task_id)
            core.forget(item)
        except asyncio.CancelledError:  # by `_leave`, or by a loop that ends with tasks under way
            await self._drive(lifecycle.give_back(core, item))
            core.forget(item)
            raise

    def stop(self) -> None:
        """Take no more work; `run` returns when running tasks have ended or grace has (U9)."""
        self._mine().stop()

    async def close(self) -> None:
        """Stop, wait for `run` to return, and close the backend. May be called again."""
        core = self._mine()
        core.stop()
        async with self._is_run:
            if core.closed:
                return
            if not core.is_producer:  # else other workers have its tasks by now
                await self._drive(run_loop.close_runs(core))
            core.closed = True
        if self._abilities.close:
            await getattr(self._backend, "close")()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *raised: object) -> None:
        await self.close()

    # --- driver and signals -------------------------------------------------------------------

    async def _drive(self, program: Program[R]) -> R:
        return await drive_async(program, self._perform)

    async def _perform(self, effect: Effect) -> object:
        if isinstance(effect, Run):
            item = effect.item
            return await (run_in_loop(item) if item.spec.is_async else run_in_thread(item))
        try:
            result: object = await getattr(self._backend, effect.method)(*effect.args)
            return result
        finally:
            if effect.method in CHANGES:
                self._core.touched()

    @contextmanager
    def _handled(self, wanted: bool) -> Iterator[None]:
        """SIGTERM and SIGINT stop the run, once each; the handlers before it come back then."""
        if not wanted or threading.current_thread() is not threading.main_thread():
            yield
            return
        loop = asyncio.get_running_loop()
        before = {int(number): signal.getsignal(number) for number in _SIGNALS}

        def restore(number: int) -> None:
            if loop.remove_signal_handler(number):
                signal.signal(number, before[number])

        def stop(number: int) -> None:
            restore(number)
            self.stop()
            if number == signal.SIGTERM and callable(known := before[number]):
                known(number, None)  # that of SIGINT is asyncio's, and would cut the grace

        for number in before:
            loop.add_signal_handler(number, stop, number)
        try:
            yield
        finally:
            for number in before:
                restore(number)
