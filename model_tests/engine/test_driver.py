"""The drivers: steps in order, errors in place, interrupts and cancellation (D10, D31, F2)."""

from __future__ import annotations

import asyncio
import errno
import gc
import os
import pickle
import selectors
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from engine.faults import Fault, FaultyFs
from lychgate import StorageError
from lychgate.aio.driver import drive
from lychgate.delivery.programs.driver import run
from lychgate.delivery.programs.op import Op, Program, StepError, with_release, with_undo
from lychgate.delivery.programs.steps import FsyncParent, MakeDir


def test_steps_are_observed_in_order_with_results_and_errors(tmp_path: Path) -> None:
    """D10: the trace is what happened."""
    seen: list[tuple[str, bool]] = []

    async def program() -> str:
        await MakeDir(f"{tmp_path}/a")
        try:
            await MakeDir(f"{tmp_path}/a")
        except StepError as error:
            assert error.action == "MakeDir" and error.cause.errno == errno.EEXIST
        return "end"

    def observe(op: Op[Any], result: object, error: BaseException | None) -> None:
        seen.append((op.action, error is None))

    assert run(program(), FaultyFs(), observe) == "end"
    assert seen == [("MakeDir", True), ("MakeDir", False)]


async def fails() -> None:
    raise ZeroDivisionError


def test_the_error_of_the_body_goes_before_that_of_its_undoing(tmp_path: Path) -> None:
    """F2: the caller learns what went wrong first."""

    async def undo() -> None:
        await MakeDir(f"{tmp_path}/none/below")

    with pytest.raises(ZeroDivisionError):
        run(with_undo(fails(), undo), FaultyFs())
    with pytest.raises(ZeroDivisionError):
        run(with_release(fails(), undo), FaultyFs())

    async def fine() -> None:
        pass

    run(with_undo(fine(), undo), FaultyFs())
    with pytest.raises(StepError):
        run(with_release(fine(), undo), FaultyFs())


def test_a_crash_takes_no_step() -> None:
    """D10: closing a suspended program is a crash; its clean-up belongs to no crash."""
    steps: list[str] = []

    async def body() -> None:
        await MakeDir("/")

    async def undo() -> None:
        steps.append("undo")
        await MakeDir("/")

    program = with_release(with_undo(body(), undo), undo)
    program.send(None)
    program.close()
    assert steps == []


class Slow(FaultyFs):
    """fsync waits until the test lets it go on."""

    def __init__(self) -> None:
        super().__init__()
        self.begun, self.go = threading.Event(), threading.Event()

    def fsync_dir(self, path: str) -> None:
        self.begun.set()
        self.go.wait(10)
        super().fsync_dir(path)


async def _sync(path: Path, steps: list[str]) -> None:
    async def release() -> None:
        steps.append("released")

    await with_release(_fsync(path, steps), release)


async def _fsync(path: Path, steps: list[str]) -> None:
    await FsyncParent(str(path))
    steps.append("synced")


def test_a_call_in_a_thread_is_waited_for_before_cancellation_enters(tmp_path: Path) -> None:
    """D10, D31: nobody closes a descriptor under a running fsync, nor does a second cancel."""
    fs, steps = Slow(), list[str]()

    async def main() -> None:
        task = asyncio.create_task(drive(_sync(tmp_path, steps), fs))
        await asyncio.to_thread(fs.begun.wait, 10)
        for _ in range(3):
            task.cancel()
            await asyncio.sleep(0)
            assert not task.done() and not steps
        fs.go.set()
        with pytest.raises(asyncio.CancelledError):
            await task

    asyncio.run(main())
    assert steps == ["released"]


def test_a_failed_call_of_a_cancelled_task_is_no_stray_error(tmp_path: Path) -> None:
    """D31: the cancellation goes first, and asyncio has nothing to report later."""
    fs, steps = Slow(), list[str]()
    fs.arm(Fault(0, OSError(errno.EIO, "io")))
    stray: list[object] = []

    async def main() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda loop, seen: stray.append(seen))
        task = asyncio.create_task(drive(_sync(tmp_path, steps), fs))
        await asyncio.to_thread(fs.begun.wait, 10)
        task.cancel()
        fs.go.set()
        with pytest.raises(asyncio.CancelledError):
            await task
        gc.collect()

    asyncio.run(main())
    assert steps == ["released"] and not stray


def test_other_tasks_run_while_a_disk_is_waited_for(tmp_path: Path) -> None:
    """D31: an fsync does not block the loop."""
    fs, steps = Slow(), list[str]()

    async def main() -> None:
        task = asyncio.create_task(drive(_sync(tmp_path, steps), fs))
        await asyncio.to_thread(fs.begun.wait, 10)
        fs.go.set()
        await task

    asyncio.run(main())
    assert steps == ["synced", "released"]


def test_an_fsync_does_not_wait_for_threads_of_the_application(tmp_path: Path) -> None:
    """U18: all threads of `asyncio.to_thread` are busy, and a forked child has threads too."""
    steps, released = list[str](), threading.Event()

    async def main() -> None:
        loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(1))
        busy = loop.run_in_executor(None, released.wait)
        try:
            await asyncio.wait_for(drive(_sync(tmp_path, steps), FaultyFs()), 30)
        finally:
            released.set()
        assert await busy and steps == ["synced", "released"]

    asyncio.run(main())
    steps.clear()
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


def test_an_error_travels_between_processes() -> None:
    """F2: with everything that its reader needs."""
    error = StorageError("FsyncData", OSError(errno.EIO, "I/O error"), "/x", False)
    copy = pickle.loads(pickle.dumps(error))
    assert type(copy) is StorageError and str(copy) == str(error)
    assert (copy.action, copy.errno, copy.filename, copy.definite) == (
        "FsyncData",
        errno.EIO,
        "/x",
        False,
    )


def finished(program: Program[None]) -> bool:
    try:
        program.send(None)
    except StopIteration:
        return True
    return False


def test_an_op_is_one_suspension() -> None:
    """D10: a program that was given one answer is at its next step."""

    async def program() -> None:
        await MakeDir("/")

    made = program()
    assert not finished(made) and finished(made)


def test_a_busy_loop_lets_the_thread_of_an_fsync_run(tmp_path: Path) -> None:
    """U18, L16: a loop that never idles may win the interpreter lock every time. Here it does."""

    class KeepsTheLock(selectors.SelectSelector):
        def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
            return [] if timeout == 0 else super().select(timeout)

    async def main() -> None:
        async with asyncio.timeout(20):
            for _ in range(3):
                syncing = asyncio.create_task(drive(_sync(tmp_path, []), FaultyFs()))
                while not syncing.done():
                    await asyncio.sleep(0)

    before = sys.getswitchinterval()
    sys.setswitchinterval(60)
    try:
        with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(KeepsTheLock())) as loop:
            loop.run(main())
    finally:
        sys.setswitchinterval(before)
