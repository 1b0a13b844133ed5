"""Test how `aio.Queue` handles cancellation, and shares its event loop (U7, U9, U18)."""

from __future__ import annotations

import asyncio
import gc
import inspect
import signal
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, create_autospec, patch

import pytest

from lychgate import Disk, Limits, Nil, Queue, Registry, TaskCall, aio
from lychgate.aio.threads import OsLoopThreads
from lychgate.testing import Memory
from model_tests.engine.queue_apps import PATIENCE_S


@pytest.mark.parametrize("is_cancelled", [True, False], ids=["run is cancelled", "the loop ends"])
def test_interrupted_runs_do_not_count_as_attempts(is_cancelled: bool) -> None:
    """A loop that shuts down cancels all its tasks at once, in any order (U7)."""
    tasks, memory, begun, cleaned = Registry(), Memory(), asyncio.Semaphore(0), list[bool]()

    @tasks.task
    async def work() -> None:
        begun.release()
        try:
            await asyncio.sleep(PATIENCE_S)
        finally:
            cleaned.append(True)

    async def main() -> asyncio.Task[None]:
        queue = aio.Queue(memory, registry=tasks)
        for _ in range(8):
            await queue.enqueue(work)
        run = asyncio.create_task(queue.run())
        for _ in range(8):
            await begun.acquire()
        if is_cancelled:
            run.cancel()
            await asyncio.wait([run])
            assert len(cleaned) == 8
        return run

    assert asyncio.run(main()).cancelled()
    jobs: list[Any] = [job for _, job, _ in memory.pending_tasks()]
    assert [job["attempts"] for job in jobs] == [0] * 8
    assert not any(row.claim or row.was_interrupted for row in memory.rows.values())


@pytest.mark.filterwarnings("ignore")  # asyncio complains about what a closed loop leaves behind.
@pytest.mark.parametrize("has_begun", [False, True])
def test_a_closed_loop_ends_the_worker_and_costs_no_attempt(has_begun: bool) -> None:
    """The loop is closed without cancelling its tasks, before or during their runs (U7)."""
    tasks, memory, loop = Registry(), Memory(), asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)
    begun, earlier_threads = asyncio.Event(), set(threading.enumerate())

    @tasks.task(max_retries=0)
    async def work() -> None:
        begun.set()
        await asyncio.sleep(PATIENCE_S)

    def enqueue() -> None:
        Queue(memory, registry=tasks).enqueue_many([TaskCall(work)] * 20)

    queue = aio.Queue(memory, registry=tasks)
    if has_begun:
        enqueue()
    run = loop.create_task(queue.run())
    loop.run_until_complete(begun.wait() if has_begun else asyncio.sleep(0))
    loop.close()
    if not has_begun:
        enqueue()
    process = queue._processes.mine()
    with process._state:
        assert process._state.wait_for(lambda: process._worker is None, PATIENCE_S)
    jobs: list[Any] = [job for _, job, _ in memory.pending_tasks()]
    assert [job["attempts"] for job in jobs] == [0] * 20
    assert not any(row.claim or row.was_interrupted for row in memory.rows.values())
    for thread in set(threading.enumerate()) - earlier_threads:
        if not thread.name.startswith("lychgate_"):  # The threads of the pool stay.
            thread.join(PATIENCE_S)  # Until it ends, it refers to the tasks of the loop.
    del run
    gc.collect()  # The complaints must not reach another test.


def test_a_task_that_cancels_itself_has_failed() -> None:
    """The task counts as failed, and the worker continues (U9)."""
    tasks, memory = Registry(), Memory()

    @tasks.task(max_retries=0)
    async def work() -> None:
        this = asyncio.current_task()
        assert this is not None
        this.cancel()
        await asyncio.sleep(PATIENCE_S)

    async def main() -> None:
        async with aio.Queue(memory, Limits(concurrency=1), registry=tasks) as queue:
            await queue.enqueue(work)
            await queue.enqueue(work)
            await queue.run(until_idle=True)

    asyncio.run(main())
    errors = [dead.error_class.rpartition(".")[2] for dead in memory.list_dead_tasks()]
    assert errors == ["CancelledError"] * 2


def test_a_coroutine_runs_on_the_loop_while_a_function_blocks() -> None:
    """The function waits for the coroutine, so it would deadlock if it ran on the loop too.

    See requirements U9 and D4.
    """
    tasks, released, seen = Registry(), threading.Event(), list[object]()
    blocks = tasks.task(name="blocks")(lambda: seen.append(released.wait(PATIENCE_S)))

    @tasks.task
    async def releases() -> None:
        seen.append(asyncio.get_running_loop())
        released.set()

    async def main() -> None:
        async with aio.Queue(Nil(), registry=tasks) as queue:
            await queue.enqueue(blocks)
            await queue.enqueue(releases)
            await queue.run(until_idle=True)
        assert seen == [asyncio.get_running_loop(), True]

    asyncio.run(main())


def test_the_queue_needs_neither_an_idle_loop_nor_its_executor(tmp_path: Path) -> None:
    """The loop never sleeps, and the application occupies every thread of `to_thread` (U18)."""
    tasks, released = Registry(), threading.Event()
    release = tasks.task(name="release")(lambda: released.set())

    async def main() -> None:
        loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(1))
        occupied = loop.run_in_executor(None, released.wait, PATIENCE_S)
        async with aio.Queue(Disk(tmp_path), registry=tasks) as queue:
            await queue.enqueue(release)
            run = asyncio.create_task(queue.run(until_idle=True))
            while not run.done():
                await asyncio.sleep(0)
            await run
        assert await occupied

    asyncio.run(main())


def test_producers_wait_for_room_and_one_may_be_cancelled() -> None:
    """The cancelled producer stores nothing, and does not block the producers that wait after it.

    See requirement U5.
    """
    tasks, ran = Registry(), list[int]()
    work = tasks.task(name="work")(lambda number: ran.append(number))

    async def main() -> None:
        async with aio.Queue(Memory(), Limits(high_water=1), registry=tasks) as queue:
            await queue.enqueue(work, 0)
            first, *others = [asyncio.create_task(queue.enqueue(work, n)) for n in (1, 2, 3)]
            done, _ = await asyncio.wait([first, *others], timeout=0.1)
            assert not done
            first.cancel()
            await asyncio.wait([first])
            await asyncio.sleep(0.1)  # A thread may still be looking for room on its behalf.
            while not all(other.done() for other in others):
                await queue.run(until_idle=True)
            await queue.run(until_idle=True)

    asyncio.run(main())
    assert sorted(ran) == [0, 2, 3]


def test_a_stop_may_overtake_the_start_of_run() -> None:
    """A server that shuts down at once calls `stop` before its asyncio task has called `run`.

    See requirement U15.
    """

    async def main() -> None:
        queue = aio.Queue(Memory())
        run = asyncio.create_task(queue.run())
        queue.stop()
        await run

    asyncio.run(main())


def test_a_close_that_is_cancelled_at_once_still_stops_the_queue() -> None:
    async def main() -> None:
        queue = aio.Queue(Memory(), registry=Registry())
        run = asyncio.create_task(queue.run())
        with patch.object(queue._threads, "call", side_effect=asyncio.CancelledError):
            await asyncio.wait([asyncio.create_task(queue.close())])
        await asyncio.wait_for(run, PATIENCE_S)

    asyncio.run(main())


def test_a_task_that_was_cancelled_earlier_can_still_run_the_queue() -> None:
    tasks, memory = Registry(), Memory()

    @tasks.task
    async def work() -> None:
        pass

    async def drain_at_the_end() -> None:
        queue = aio.Queue(memory, Limits(concurrency=1), registry=tasks)
        for _ in range(3):
            await queue.enqueue(work)
        assert (me := asyncio.current_task()) is not None
        me.cancel()
        try:
            await asyncio.sleep(PATIENCE_S)
        except asyncio.CancelledError:
            await queue.run(until_idle=True)

    asyncio.run(drain_at_the_end())
    assert memory.pending_tasks() == []


def leave(code: int, number: int, frame: object) -> None:
    signal.signal(number, signal.SIG_IGN)
    sys.exit(code)


@pytest.mark.parametrize(
    ("handler", "error"),
    [
        (signal.default_int_handler, KeyboardInterrupt),
        (lambda *_: sys.exit(), SystemExit),
        (partial(leave, 1), SystemExit),
        (None, KeyboardInterrupt),
        (None, SystemExit),
    ],
)
def test_an_exit_ends_the_program_only_if_a_signal_handler_has_raised_it(
    handler: Any, error: type[BaseException]
) -> None:
    """It then costs no attempt. Without a handler, the task itself raises the error (U7)."""
    tasks, memory = Registry(), Memory()

    @tasks.task(max_retries=0)
    async def work() -> None:
        if handler is None:
            raise error
        signal.raise_signal(signal.SIGUSR1)

    async def main() -> None:
        queue = aio.Queue(memory, registry=tasks)
        await queue.enqueue(work)
        await queue.run(until_idle=True)

    before = signal.signal(signal.SIGUSR1, handler or signal.SIG_IGN)
    try:
        with pytest.raises(error) if handler else nullcontext():
            asyncio.run(main())
    finally:
        signal.signal(signal.SIGUSR1, before)
    jobs: list[Any] = [job for _, job, _ in memory.pending_tasks()]
    assert [job["attempts"] for job in jobs] == ([0] if handler else [])
    assert len(memory.list_dead_tasks()) == (0 if handler else 1)
    assert not any(row.claim or row.was_interrupted for row in memory.rows.values())


@pytest.mark.parametrize("refused", ["run", "worker-0", "worker-1", "heartbeat"])
def test_a_worker_that_gets_no_thread_raises_and_can_be_closed(
    refused: str, caplog: pytest.LogCaptureFixture
) -> None:
    """This happens at a container's limit of processes. The log must not blame the store."""

    class Scarce(OsLoopThreads):
        def start(self, function: Callable[[], None], name: str) -> None:
            if name == refused:
                raise RuntimeError("can't start new thread")
            super().start(function, name)

        call = OsLoopThreads.call_for_long  # A `close` that hangs must not keep pytest alive.

    async def main() -> None:
        nonlocal refused
        queue = aio.Queue(Memory(), threads=Scarce())
        with pytest.raises(RuntimeError, match="new thread"):
            await queue.run()

        refused = "none"
        await asyncio.wait_for(queue.close(), PATIENCE_S)

    asyncio.run(main())
    assert not caplog.records


async def in_a_group(child):
    async with asyncio.TaskGroup() as group:
        group.create_task(child)


async def in_the_background(child):
    asyncio.create_task(child)  # noqa: RUF006
    await asyncio.sleep(PATIENCE_S)


@pytest.mark.parametrize("start", [asyncio.gather, in_a_group, in_the_background])
@pytest.mark.parametrize("cause", ["child", "signal", "program"])
def test_an_exit_of_a_child_fails_only_its_own_run(start, cause):
    """That run would otherwise end every later worker too."""
    tasks, memory, begun = Registry(), Memory(), asyncio.Semaphore(0)

    async def child():
        await begun.acquire()
        if cause == "child":
            sys.exit(2)
        if cause == "signal":
            signal.raise_signal(signal.SIGUSR1)
        begun.release()
        program_may_exit.set()
        await asyncio.sleep(PATIENCE_S)

    @tasks.task(name="parent", max_retries=0)
    async def parent():
        await start(child())

    @tasks.task(name="bystander", max_retries=0)
    async def bystander():
        begun.release()
        await asyncio.sleep(PATIENCE_S)

    async def main():
        queue = aio.Queue(memory, registry=tasks)
        await queue.enqueue_many([TaskCall(parent), TaskCall(bystander)])
        run = asyncio.create_task(queue.run())
        await program_may_exit.wait()
        sys.exit(run.done())

    program_may_exit = asyncio.Event()
    before = signal.signal(signal.SIGUSR1, lambda *_: sys.exit())
    try:
        with pytest.raises(SystemExit):
            asyncio.run(main())
    finally:
        signal.signal(signal.SIGUSR1, before)

    dead = [(task.task_class, task.error_class) for task in memory.list_dead_tasks()]
    assert dead == ([("parent", "SystemExit")] if cause == "child" else [])
    assert [job["attempts"] for _, job, _ in memory.pending_tasks()] == [0] * (2 - len(dead))


def test_a_framework_recognises_the_methods_as_async():
    queue = aio.Queue(Memory())
    enqueues = [queue.enqueue, queue.options(delay=1).enqueue, queue.enqueue_many]
    for method in *enqueues, queue.retry_dead, queue.retry_all_dead:
        assert inspect.iscoroutinefunction(method)


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("use", ["run", "return", "send", "drop and run"])
def test_a_plain_function_may_enqueue(use):
    tasks, memory, ran = Registry(), Memory(), []
    second = tasks.task(name="second")(lambda: ran.append(True))

    async def main():
        loop = asyncio.get_running_loop()
        uses = {
            "run": asyncio.run,
            "return": lambda coroutine: coroutine,
            "send": lambda coroutine: asyncio.run_coroutine_threadsafe(coroutine, loop).result(),
            "drop and run": lambda coroutine: asyncio.run(queue.enqueue(second)),
        }
        first = tasks.task(name="first", max_retries=0)(lambda: uses[use](queue.enqueue(second)))

        async with aio.Queue(memory, registry=tasks) as queue:
            await queue.enqueue(first)
            await queue.run(until_idle=True)

    asyncio.run(main())
    assert (ran, memory.list_dead_tasks()) == ([True], [])


def test_a_mock_of_the_queue_can_be_awaited():
    assert isinstance(AsyncMock(spec=aio.Queue).enqueue, AsyncMock)
    asyncio.run(create_autospec(aio.Queue, instance=True).enqueue(print))
