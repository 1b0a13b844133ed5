"""The calls of `aio.DeliveryQueue` run in threads, and may be cancelled (L13, L16, D31, U18)."""

from __future__ import annotations

import asyncio
import errno
import gc
import os
import selectors
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from engine.faults import HeldFs, is_free
from engine.stepped import NoSync
from lychgate import DeliveryBusy, DeliveryPoisoned, DeliveryQueue, Result, aio


async def cancel_when_held(task: asyncio.Task[object], fs: HeldFs) -> None:
    """Cancel a task whose thread is in an fsync. This would hang if the fsync blocked the loop."""
    assert await asyncio.to_thread(fs.is_held.wait, 30)
    task.cancel()
    await asyncio.sleep(0)


def test_the_life_of_an_item(tmp_path: Path) -> None:
    """An item can be enqueued, claimed, quarantined and recovered through coroutines (L1)."""

    async def main() -> None:
        async with await aio.DeliveryQueue.open(tmp_path) as queue:
            await queue.enqueue(b"a")
            async for claim, payload in queue.deliveries():
                assert payload == b"a"
                assert await queue.quarantine(claim.sequence, "no", claim.receipt) is Result.OK
            await queue.recover()
            assert [item.state for item in await queue.items()] == ["quarantined"]
            assert queue.truncation is None

    asyncio.run(main())


def test_a_cancelled_call_goes_on_and_the_next_one_waits(tmp_path: Path) -> None:
    """No call writes or closes a descriptor while the fsync of a cancelled call is running.

    See requirements L13 and D31.
    """
    fs = HeldFs()

    async def main() -> None:
        async with await aio.DeliveryQueue.open(tmp_path, fs=fs) as queue:
            first = asyncio.create_task(queue.enqueue(b"a"))
            await asyncio.sleep(0)
            with pytest.raises(DeliveryBusy):
                await queue.enqueue(b"busy")
            await cancel_when_held(first, fs)
            await asyncio.wait([first])
            overtaken = asyncio.create_task(queue.enqueue(b"cancelled while it waits"))
            await cancel_when_held(overtaken, fs)
            await asyncio.wait([overtaken])
            second = asyncio.create_task(queue.enqueue(b"b"))
            await asyncio.sleep(0)
            assert first.cancelled() and await queue.items() == []
            fs.may_go_on.set()
            assert (await second).sequence == 2
            assert [(await queue.read(n)).payload for n in (1, 2)] == [b"a", b"b"]
        assert is_free(tmp_path / "queue.lock")

    asyncio.run(main())


def test_a_cancelled_call_that_fails_poisons_the_queue_without_a_stray_error(
    tmp_path: Path,
) -> None:
    """The next call learns of the failure, and asyncio has nothing to report (L11, D31)."""
    fs, stray = HeldFs(OSError(errno.EIO, "io")), list[object]()

    async def main() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda loop, seen: stray.append(seen))
        async with await aio.DeliveryQueue.open(tmp_path, fs=fs) as queue:
            task = asyncio.create_task(queue.enqueue(b"a"))
            await cancel_when_held(task, fs)
            await asyncio.wait([task])
            fs.may_go_on.set()
            with pytest.raises(DeliveryPoisoned):
                await queue.claim()

    asyncio.run(main())
    gc.collect()
    assert not stray


def test_another_loop_can_close_after_a_cancelled_call(tmp_path: Path) -> None:
    """The loop of a cancelled call may end before its thread does (L3)."""
    fs = HeldFs()

    async def main() -> aio.DeliveryQueue:
        queue = await aio.DeliveryQueue.open(tmp_path, fs=fs)
        await cancel_when_held(asyncio.create_task(queue.enqueue(b"a")), fs)
        return queue

    queue = asyncio.run(main())
    fs.may_go_on.set()
    asyncio.run(queue.close())
    assert is_free(tmp_path / "queue.lock")


def test_a_cancelled_open_frees_the_lock(tmp_path: Path) -> None:
    """The caller never receives the queue, so it could not close it (L3)."""
    with DeliveryQueue(tmp_path) as queue:
        queue.enqueue(b"a")
    (tmp_path / "queue.lock").unlink()  # The next open therefore copies the item.
    fs = HeldFs()

    async def main() -> None:
        task = asyncio.create_task(aio.DeliveryQueue.open(tmp_path, fs=fs))
        await cancel_when_held(task, fs)
        fs.may_go_on.set()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert is_free(tmp_path / "queue.lock")

    asyncio.run(main())


async def enqueue_one(path: Path) -> None:
    async with await aio.DeliveryQueue.open(path, fs=NoSync()) as queue:
        assert (await queue.enqueue(b"a")).result is Result.OK


def test_an_fsync_does_not_wait_for_threads_of_the_application(tmp_path: Path) -> None:
    """The fsync runs although all threads of `asyncio.to_thread` are busy, even after a fork.

    See requirement U18.
    """
    released = threading.Event()

    async def main() -> None:
        loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(1))
        busy = loop.run_in_executor(None, released.wait)
        try:
            await asyncio.wait_for(enqueue_one(tmp_path), 30)
        finally:
            released.set()
        assert await busy

    asyncio.run(main())
    released.clear()
    child = os.fork()
    if child == 0:
        signal.alarm(60)
        try:
            asyncio.run(main())
            os._exit(0)
        finally:
            os._exit(1)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0


def test_a_busy_loop_lets_the_thread_of_an_fsync_run(tmp_path: Path) -> None:
    """A loop that never idles could win the GIL every time.

    This test forces that case (U18, L16).
    """

    class KeepsTheLock(selectors.SelectSelector):
        def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
            return [] if timeout == 0 else super().select(timeout)

    async def main() -> None:
        async with asyncio.timeout(20):
            for _ in range(3):
                syncing = asyncio.create_task(enqueue_one(tmp_path))
                while not syncing.done():
                    await asyncio.sleep(0)

    before = sys.getswitchinterval()
    sys.setswitchinterval(60)
    try:
        with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(KeepsTheLock())) as loop:
            loop.run(main())
    finally:
        sys.setswitchinterval(before)
