"""Group commit: callers of one process share a write, in order, whatever ends one of them (D41)."""

from __future__ import annotations

import asyncio
import errno
import signal
import threading
import time
from collections.abc import Callable
from itertools import count
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from engine.faults import FaultyFs
from lychgate import DeadTasksLockTimeout, Disk, StorageError, aio
from lychgate.aio.driver import drive
from lychgate.delivery.programs.driver import Execution, run
from lychgate.delivery.programs.op import Op, Program
from lychgate.delivery.programs.steps import AppendRecord, FsyncData, Sleep
from lychgate.disk import turns as turns_module
from lychgate.disk.lines import seal
from lychgate.disk.turns import Turns

Caller = tuple[threading.Thread, list[object]]
"""A thread, and what its call has returned or raised."""


class Writes:
    """Each write waits for the test, and is noted: what was in it, in order."""

    def __init__(self) -> None:
        self.fs = FaultyFs()
        self.turns = Turns[str](self.fs, self.write, naps_max=5)
        self.done: list[list[str]] = []
        self.begun, self.go = threading.Semaphore(0), threading.Semaphore(0)
        self.error: BaseException | None = None

    async def write(self, items: list[str], durable: Callable[[], None]) -> None:
        self.begun.release()
        assert self.go.acquire(timeout=20)
        error, self.error = self.error, None
        if error is not None:
            raise error
        self.done.append(items)

    def start(self, program: Callable[[], Program[object]]) -> Caller:
        """A caller in a thread of its own, and what it gets."""
        got: list[object] = []

        def call() -> None:
            try:
                got.append(run(program(), self.fs))
            except BaseException as error:
                got.append(error)

        thread = threading.Thread(target=call)
        before = len(self._queue())
        thread.start()
        while len(self._queue()) == before and not got:
            time.sleep(0.001)
        return thread, got

    def _queue(self) -> list[object]:
        return list(self.turns._by_process.get(self.fs.pid(), []))

    def share(self, item: str) -> Caller:
        return self.start(lambda: self.turns.share(item))


@pytest.fixture
def writes(monkeypatch: pytest.MonkeyPatch) -> Writes:
    monkeypatch.setattr(turns_module, "NAP_S", 60.0)  # a caller that nobody wakes hangs
    return Writes()


def _join(callers: list[Caller]) -> list[object]:
    for thread, _ in callers:
        thread.join(30)
        assert not thread.is_alive()
    return [got[0] for _, got in callers]


def test_those_who_wait_share_the_next_write(writes: Writes) -> None:
    """D41, D14: in the order in which they came; nobody is told before the write has ended."""
    callers = [writes.share("a")]
    writes.begun.acquire()
    callers += [writes.share(item) for item in "bcd"]
    assert not any(got for _, got in callers)
    writes.go.release(2)
    assert _join(callers) == [None] * 4
    assert writes.done == [["a"], ["b", "c", "d"]]
    assert not writes._queue()


@pytest.mark.parametrize("end", [KeyboardInterrupt(), DeadTasksLockTimeout("busy")])
def test_an_interrupt_or_a_time_out_is_the_leader_s_alone(
    writes: Writes, end: BaseException
) -> None:
    """D41: the others keep their places, and the next one leads."""
    callers = [writes.share("a")]
    writes.begun.acquire()
    callers += [writes.share(item) for item in "bcd"]
    writes.go.release()
    writes.begun.acquire()  # b leads
    writes.error = end
    writes.go.release(3)
    assert _join(callers) == [None, end, None, None]
    assert [item for items in writes.done for item in items] == ["a", "c", "d"]


def test_the_cost_of_a_call_does_not_grow_with_the_queue() -> None:
    """D41: 30,000 asyncio tasks once spent all their time on looking at the queue."""
    wakes_a_second = 0.0

    async def write(items: list[int], durable: Callable[[], None]) -> None:
        await Sleep(0.0)

    turns = Turns[int](FaultyFs(), write)
    calls = [Execution(turns.share(number)) for number in range(10_000)]
    with mock.patch.object(turns_module, "_first", wraps=turns_module._first) as searches:
        for call in calls:
            assert call.resume() and isinstance(call.step, Sleep)
            wakes_a_second += call.step.seconds and 1 / call.step.seconds
        assert all(call.resume() for call in calls[1:]), "each one looks, and sleeps again"
        for call in calls:
            while call.resume():
                pass
    assert searches.call_count < 50 and wakes_a_second < 3000


def test_an_error_is_everybody_s(writes: Writes) -> None:
    """D41, F2: each caller gets an error of its own, which says whether it is definite."""
    callers = [writes.share("a")]
    writes.begun.acquire()
    callers += [writes.share(item) for item in "bc"]
    writes.go.release()
    writes.begun.acquire()
    writes.error = StorageError("FsyncData", OSError(errno.EIO, "io"), "file", definite=False)
    writes.go.release()
    first, *failed = _join(callers)
    assert first is None and len({id(error) for error in failed}) == 2
    assert all(isinstance(error, StorageError) and not error.definite for error in failed)


@pytest.mark.timed
def test_a_caller_gives_up_only_what_nobody_writes(
    writes: Writes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """D14: a time-out is definite, so an item that is being written must not time out."""
    monkeypatch.setattr(turns_module, "NAP_S", 0.01)
    callers = [writes.share("a")]
    writes.begun.acquire()
    late = writes.share("b")
    assert isinstance(_join([late])[0], DeadTasksLockTimeout)
    callers += [writes.share("c"), writes.share("d")]
    writes.go.release()
    writes.begun.acquire()
    time.sleep(0.2)  # longer than c and d would wait
    writes.go.release(2)
    _join(callers)
    assert "b" not in [item for items in writes.done for item in items]


def test_a_turn_for_oneself_excludes_all_others(writes: Writes) -> None:
    """D14: a remove or a list waits in the same queue."""
    seen: list[str] = []

    async def body() -> str:
        seen.append("alone")
        return "result"

    callers = [writes.share("a")]
    writes.begun.acquire()
    callers += [writes.start(lambda: writes.turns.take(body)), writes.share("b")]
    assert not seen
    writes.go.release(2)
    assert _join(callers) == [None, "result", None]
    assert writes.done == [["a"], ["b"]]


def test_asyncio_tasks_share_one_fsync(tmp_path: Path) -> None:
    """D41: 50 dead tasks and 50 waiting ones of one loop, with a few fsyncs."""
    synced: list[str] = []

    async def work() -> None:
        store = await aio.Disk.open(
            tmp_path, fsync_frequency=0, observe=lambda op, *_: synced.append(op.action)
        )
        synced.clear()
        await asyncio.gather(
            *(store.add_dead_task(f"d{n}", {}, "no", "shop.pay", 1) for n in range(50)),
            *(store.add_task(n, task_id=f"t{n}") for n in range(50)),
        )
        assert synced.count("FsyncData") <= 3 and synced.count("FsyncWal") <= 3
        assert [dead.task_id for dead in await store.list_dead_tasks()] == [
            f"d{n}" for n in range(50)
        ]
        assert len(await store.pending_tasks()) == 50
        await store.close()

    asyncio.run(work())


def test_callers_that_call_again_at_once_stay_in_one_group(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """D41: eight callers with ten calls each need ten fsyncs, and one for the very first call."""
    monkeypatch.setattr(turns_module, "LEAVE_S", 60.0)
    steps: list[str] = []

    async def caller(store: aio.Disk) -> None:
        for number in range(10):
            await store.add_task(number)

    async def work() -> None:
        async with await aio.Disk.open(
            tmp_path, fsync_frequency=0, observe=lambda op, *_: steps.append(op.action)
        ) as store:
            await asyncio.gather(*(caller(store) for _ in range(8)))
            assert steps.count("FsyncWal") == 11

    asyncio.run(work())


def test_an_acknowledged_caller_that_is_held_up_blocks_nobody(writes: Writes) -> None:
    """D14, D41: its thread may be in a signal handler, or its event loop may have stopped."""
    callers = [writes.share("a")]
    writes.begun.acquire()
    callers.append(writes.share("b"))
    held_up = writes.turns.share("c")
    held_up.send(None)
    writes.go.release(3)
    assert _join(callers) == [None, None] and _join([writes.share("d")]) == [None]
    assert not writes._queue()
    run(held_up, writes.fs)
    assert writes.done == [["a"], ["b", "c"], ["d"]]


def test_a_cancelled_leader_syncs_for_the_others(tmp_path: Path) -> None:
    """D41: the record of each other caller is there once, and durable before it is acknowledged,
    however often the leader is cancelled."""

    async def work() -> None:
        store = await aio.Disk.open(tmp_path)
        programs, fs = store._programs, store._fs
        first = asyncio.create_task(store.add_dead_task("a", {}, "no", "shop.pay", 1))
        has_written = asyncio.Event()
        synced = 0

        def observe(op: object, result: object, error: BaseException | None) -> None:
            nonlocal synced
            if isinstance(op, FsyncData):
                synced += error is None
            if isinstance(op, AppendRecord):
                has_written.set()

        tasks = [
            asyncio.create_task(
                drive(programs.add_dead_task(key, {}, "no", "shop.pay", 1), fs, observe)
            )
            for key in "bcd"
        ]
        await first
        await has_written.wait()
        while not any(task.done() for task in tasks):
            tasks[0].cancel()
            await asyncio.sleep(0)
        results = await asyncio.gather(*tasks, return_exceptions=True)
        assert results[1:] == [None, None] and synced
        found = [dead.task_id for dead in await store.list_dead_tasks()]
        assert sorted(set(found) - {"b"}) == ["a", "c", "d"] and len(found) == len(set(found))
        await store.close()

    asyncio.run(work())


def test_a_signal_handler_does_not_wait_for_the_call_that_it_interrupts(tmp_path: Path) -> None:
    """D14, W1: its thread would wait for itself for ever."""
    errors: list[StorageError] = []

    def handler(number: int, frame: object) -> None:
        with pytest.raises(StorageError, match="another call on the same store") as raised:
            disk.add_task("from the handler")
        errors.append(raised.value)

    def observe(op: Op[Any], value: object, error: BaseException | None) -> None:
        if op.action == "AppendWal" and not errors:
            signal.raise_signal(signal.SIGUSR1)

    before = signal.signal(signal.SIGUSR1, handler)
    try:
        with Disk(tmp_path, observe=observe) as disk:
            task_id = disk.add_task("interrupted")
            assert [found[0] for found in disk.pending_tasks()] == [task_id]
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert [(error.errno, error.definite) for error in errors] == [(errno.EDEADLK, True)]


def test_a_cancellation_does_not_hide_a_failed_fsync_from_the_others(tmp_path: Path) -> None:
    """D41, F2: a second fsync would succeed and write nothing, so the others need a new file."""

    async def work() -> None:
        store = await aio.Disk.open(tmp_path)
        fsync, calls, loop = store._fs.fsync, count(1), asyncio.get_running_loop()

        def second_one_fails(fd: int) -> None:
            if next(calls) == 2:
                loop.call_soon_threadsafe(adds[1].cancel)
                raise OSError(errno.EIO, "io")
            fsync(fd)

        before = (await store.stats())["dead_files_republished"]
        with mock.patch.object(store._fs, "fsync", second_one_fails):
            adds = [asyncio.create_task(store.add_dead_task(key, {}, "", "", 1)) for key in "abc"]
            await adds[2]
        assert adds[1].cancelled()
        assert (await store.stats())["dead_files_republished"] == before + 1
        await store.close()

    asyncio.run(work())


def test_ctrl_c_does_not_hide_a_failed_fsync_either(tmp_path: Path) -> None:
    """D41, F2: the signal arrives during the fsync, and its handler raises after it."""

    def observe(op: Op[Any], value: object, error: BaseException | None) -> None:
        if isinstance(op, FsyncData) and error is not None:
            raise KeyboardInterrupt

    with Disk(tmp_path, observe=observe) as disk:
        durable, line = mock.Mock(), seal(b"a")
        with mock.patch.object(disk._fs, "fsync", side_effect=[OSError(errno.EIO, "io"), None]):
            with pytest.raises(KeyboardInterrupt):
                disk._run(disk._programs._dead.add(line, durable))
        durable.assert_not_called()


def test_a_failed_fsync_for_the_others_does_not_hide_ctrl_c(tmp_path: Path) -> None:
    """D41, F2: the caller gets its interrupt, and nobody is acknowledged."""
    ends, durable = [KeyboardInterrupt(), OSError(errno.EIO, "io")], mock.Mock()
    with Disk(tmp_path) as disk, mock.patch.object(disk._fs, "fsync", side_effect=ends):
        with pytest.raises(KeyboardInterrupt):
            disk._run(disk._programs._dead.add(seal(b"a"), durable))
    durable.assert_not_called()


def test_removals_share_an_fsync_with_adds(tmp_path: Path) -> None:
    """D41, W10: workers that finish tasks do not take a turn each; an unknown id writes nothing."""
    steps: list[str] = []

    async def work() -> None:
        async with await aio.Disk.open(
            tmp_path, fsync_frequency=0, observe=lambda op, *_: steps.append(op.action)
        ) as store:
            old = await store.add_tasks([(n, None) for n in range(20)])
            steps.clear()
            removals = map(store.remove_task, [*old, old[-1], "unknown"])
            adds = [store.add_task(1, task_id=key) for key in ("new", "brief")]
            await asyncio.gather(*removals, *adds, store.remove_task("brief"))
            assert steps.count("FsyncWal") == 2

    asyncio.run(work())
    assert b"unknown" not in next(tmp_path.glob("deferred-0-*")).read_bytes()
    with Disk(tmp_path) as disk:
        assert disk.pending_tasks() == [("new", 1, None)]


def test_a_shared_write_that_fails_half_way_is_not_definite(tmp_path: Path) -> None:
    """D41, D17, F2: the disk is full after the first record, which is complete."""

    async def work() -> None:
        async with await aio.Disk.open(tmp_path) as store:
            append = store._fs.append

            def one_line(fd: int, data: bytes) -> int:
                line = data[: data.index(b"\n") + 1]
                if b'"c"' in line:
                    raise OSError(errno.ENOSPC, "full")
                return append(fd, line)

            with mock.patch.object(store._fs, "append", one_line):
                adds = [store.add_dead_task(key, {}, "", "", 1) for key in "abc"]
                batch = store.add_tasks([("b", None), ("c", None)])
                _, *errors = await asyncio.gather(*adds, batch, return_exceptions=True)
            assert await store.find_dead_task("b") is not None
            assert all(isinstance(error, StorageError) and not error.definite for error in errors)

    asyncio.run(work())


@pytest.mark.parametrize("running", [True, False])
def test_a_tick_that_waited_for_its_turn_is_not_early(tmp_path: Path, running: bool) -> None:
    """W3, U11: its time is from before the batch began, although nobody has set the clock back."""
    steps: list[str] = []
    with Disk(tmp_path, observe=lambda op, *_: steps.append(op.action)) as disk:
        disk._fs._clock = lambda: 1000.0
        disk.set_running(running)
        disk.add_task(1)
        assert disk.tick(999.875) == 1000.5 and "FsyncWal" not in steps


def test_no_error_is_definite_after_an_interrupted_leader(writes: Writes) -> None:
    """D41, D17: that leader may have written the item, whatever becomes of the second attempt."""
    callers = [writes.share("a")]
    writes.begun.acquire()
    callers += [writes.share(item) for item in "bc"]
    for end in (KeyboardInterrupt(), DeadTasksLockTimeout("busy")):
        writes.go.release()
        writes.begun.acquire()
        writes.error = end
    writes.go.release()
    error = _join(callers)[2]
    assert isinstance(error, StorageError) and not error.definite


def test_an_add_to_a_deleted_file_is_not_definite_if_no_new_one_can_be_made(tmp_path: Path) -> None:
    """D37, D17: the next call stores it."""
    with Disk(tmp_path, fsync_frequency=0) as disk:
        disk.add_task(1)
        next(tmp_path.glob("deferred-0-*")).unlink()
        with mock.patch.object(disk._fs, "open", side_effect=OSError(errno.EMFILE, "many")):
            with pytest.raises(StorageError) as raised:
                disk.add_task(2)
        assert not raised.value.definite and len(disk.pending_tasks()) == 2
