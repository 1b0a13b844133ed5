"""Test queues in real processes with signals, kills, restarts and forks (U3, U7, U9, W13)."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from lychgate import Disk, Queue, Registry, aio

# This is a worker process. `kind` chooses the queue, and each word of `orders` is a command.
_WORKER = """
import asyncio, logging, multiprocessing, os, signal, sys, time
from functools import wraps
from pathlib import Path
from lychgate import Disk, Limits, Queue, aio, task

logging.disable(logging.CRITICAL)
kind, path, *orders = sys.argv[1:]
path = Path(path)

signal.alarm(120)  # no worker outlives a test that was itself killed

def say(*words):
    os.write(1, (" ".join(words) + "\\n").encode())  # one call: two threads may say something

def coroutine_task(function):  # The blocking worker gets a plain function that does the same.
    target = function if kind == "asyncio" else wraps(function)(lambda: asyncio.run(function()))
    return task(name=function.__name__)(target)

@task(name="mark")
def mark(label):
    with open(path / "ran", "a") as file:
        file.write(label + "\\n")

@task(name="stuck")
def stuck():
    say("stuck")
    time.sleep(60)

@coroutine_task
async def patient():
    say("patient")
    while not (path / "go").exists():
        await asyncio.sleep(0.005)
    mark("patient")

@coroutine_task
async def stuck_loop():
    say("stuck")
    await asyncio.sleep(60)

@task(name="killer")
def killer():
    os.kill(os.getpid(), signal.SIGKILL)

@coroutine_task
async def interrupted():
    of_the_queue = signal.getsignal(signal.SIGINT)
    say("stuck")
    while signal.getsignal(signal.SIGINT) is of_the_queue:
        await asyncio.sleep(0.005)
    say("stopping")
    await asyncio.sleep(60)

@task(name="parent")
def parent():
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(60,))
    child.start()
    child.terminate()
    child.join()
    mark(str(child.exitcode))

if "patient" in orders:
    signal.signal(signal.SIGTERM, lambda *_: say("stopping"))

TASKS = {it.__name__: it for it in (stuck, patient, stuck_loop, killer, interrupted, parent)}
grace = 0.05 if "hasty" in orders else 30.0
limits = Limits(concurrency=2, grace=grace, max_crashes=2)

def enqueued():
    for order in orders:
        if order.startswith("mark"):
            for number in range(int(order[4:])):
                yield mark, f"{number}"
        elif order in TASKS:
            yield TASKS[order],

async def main():
    async with aio.Queue(Disk(path / "store"), limits) as queue:
        for target, *args in enqueued():
            say("added", await queue.enqueue(target, *args))
        if "web" in orders:
            say("enqueued")
            await asyncio.sleep(100)
        await queue.run(until_idle="forever" not in orders, signals=True)

if kind == "asyncio":
    asyncio.run(main())
else:
    with Queue(Disk(path / "store"), limits) as queue:
        for target, *args in enqueued():
            say("added", queue.enqueue(target, *args))
        if "web" in orders:
            say("enqueued")
            time.sleep(100)
        queue.run(until_idle="forever" not in orders)
say("end")
"""


@pytest.fixture(params=["sync", "asyncio"])
def kind(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@contextmanager
def worker(kind: str, path: Path, *orders: str) -> Iterator[subprocess.Popen[str]]:
    """Yield a worker process, and kill it when the block ends."""
    command = [sys.executable, "-c", _WORKER, kind, str(path), *orders]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    with process:
        try:
            yield process
        finally:
            process.kill()


def read_until(process: subprocess.Popen[str], word: str) -> None:
    assert process.stdout is not None
    for line in process.stdout:
        if line.startswith(word):
            return
    raise AssertionError(f"the worker ended before it said {word}")


def run_worker(kind: str, path: Path, *orders: str) -> int:
    with worker(kind, path, *orders) as process:
        process.communicate()
        return process.returncode


def ran(path: Path) -> list[str]:
    return (path / "ran").read_text().split() if (path / "ran").exists() else []


def live(path: Path) -> list[Any]:
    with Disk(path / "store") as store:
        return [task for _, task, _ in store.pending_tasks()]


def dead(path: Path) -> list[tuple[str, str]]:
    with Disk(path / "store") as store:
        return [(task.task_class, task.error_class) for task in store.list_dead_tasks()]


def test_a_web_process_and_a_worker(kind: str, tmp_path: Path) -> None:
    """A running worker gets the tasks of a web process that has been killed (U10, W15)."""
    with (
        worker(kind, tmp_path, "mark1", "forever") as runs,
        worker(kind, tmp_path, "mark3", "web") as web,
    ):
        read_until(web, "enqueued")
        web.kill()
        end = time.monotonic() + 60
        while len(ran(tmp_path)) < 4 and time.monotonic() < end:
            time.sleep(0.05)
        assert sorted(ran(tmp_path)) == ["0", "0", "1", "2"] and runs.poll() is None


def test_sigterm_lets_running_tasks_end(kind: str, tmp_path: Path) -> None:
    """The worker claims no more tasks, finishes the running ones, and leaves the rest stored.

    See requirement U9.
    """
    with worker(kind, tmp_path, "patient", "patient", "mark3", "forever") as process:
        read_until(process, "patient")
        read_until(process, "patient")
        process.send_signal(signal.SIGTERM)
        read_until(process, "stopping")
        (tmp_path / "go").touch()
        read_until(process, "end")
        assert process.wait() == 0
    assert ran(tmp_path) == ["patient", "patient"]
    assert [task["task"] for task in live(tmp_path)] == ["mark"] * 3
    assert run_worker(kind, tmp_path) == 0
    assert sorted(ran(tmp_path)[2:]) == ["0", "1", "2"] and live(tmp_path) == []


@pytest.mark.parametrize("how", ["stuck", "stuck_loop"])
def test_a_run_that_exceeds_the_grace_period_does_not_count(
    kind: str, how: str, tmp_path: Path
) -> None:
    """A deployment is not the task's failure, and a stuck task does not keep the process alive.

    See requirements U7 and U9.
    """
    with worker(kind, tmp_path, how, "hasty", "forever") as process:
        read_until(process, "stuck")
        process.send_signal(signal.SIGTERM)
        read_until(process, "end")
        assert process.wait() == 0
    (task,) = live(tmp_path)
    assert (task["attempts"], task["crashes"], task.get("running")) == (0, 0, None)


def test_a_second_sigint_ends_the_grace_period(kind: str, tmp_path: Path) -> None:
    """The first signal stops the worker, and the second ends the wait.

    The run is not counted (U9).
    """
    with worker(kind, tmp_path, "interrupted", "mark1", "forever") as process:
        read_until(process, "stuck")
        process.send_signal(signal.SIGINT)
        read_until(process, "stopping")
        assert process.poll() is None, "thirty seconds of grace"
        process.send_signal(signal.SIGINT)
        assert process.wait() != 0
    tasks = {task["task"]: task for task in live(tmp_path)}
    assert (tasks["interrupted"]["attempts"], tasks["interrupted"].get("running")) == (0, None)


def test_a_task_that_kills_its_worker_becomes_a_dead_task(kind: str, tmp_path: Path) -> None:
    """A task that kills its worker becomes a dead task at `max_crashes`, and the others run.

    See requirement U7.
    """
    for orders in (("killer", "mark5"), ()):
        assert run_worker(kind, tmp_path, *orders) == -signal.SIGKILL
    assert run_worker(kind, tmp_path) == 0
    assert dead(tmp_path) == [("killer", "lychgate.WorkerDied")]
    assert set(ran(tmp_path)) == {"0", "1", "2", "3", "4"} and live(tmp_path) == []


@pytest.mark.parametrize("lines", [1, 20, 40])
def test_kill_anywhere(kind: str, lines: int, tmp_path: Path) -> None:
    """Every acknowledged task has run after a restart (U1, U3)."""
    acknowledged = 0
    with worker(kind, tmp_path, "mark40") as process:
        assert process.stdout is not None
        for _ in range(lines):
            acknowledged += process.stdout.readline().startswith("added")
        process.kill()
        acknowledged += process.stdout.read().count("added")
    assert run_worker(kind, tmp_path) == 0
    assert {int(label) for label in ran(tmp_path)} >= set(range(acknowledged))
    assert live(tmp_path) == [] and dead(tmp_path) == []


_FORK = """
import os, sys
from lychgate import Disk, Limits, Queue, task

seen = []

@task(name="work")
def work(who):
    seen.append(who)

queue = Queue(Disk(sys.argv[1]), Limits(concurrency=1))

@task(name="fork")
def fork():
    queue.enqueue(work, "parent")
    if (child := os.fork()) == 0:
        try:
            in_the_child()
        finally:
            os._exit(0 if seen == ["child"] else 1)
    seen.append(os.waitpid(child, 0)[1])

def in_the_child():
    assert "queue_enqueued" not in queue.stats()
    queue.enqueue(work, "child")
    queue.run(until_idle=True)

queue.enqueue(fork)
queue.run(until_idle=True)
assert seen == [0, "parent"], seen
assert queue.depth().waiting == 0
queue.close()
"""


def test_a_child_of_a_task_has_no_handler_of_the_queue(kind: str, tmp_path: Path) -> None:
    """SIGTERM ends the child, even right after the fork (U15)."""
    assert run_worker(kind, tmp_path, "parent") == 0
    assert ran(tmp_path) == [str(-signal.SIGTERM)]


def test_fork(tmp_path: Path) -> None:
    """Parent and child each run only their own tasks, and each task runs once (W13)."""
    subprocess.run([sys.executable, "-c", _FORK, str(tmp_path / "store")], check=True)


def test_signals_belong_to_the_program(tmp_path: Path) -> None:
    """`Queue` passes a signal on, and `aio.Queue` leaves the handlers alone (U15)."""
    came: list[int] = []
    before = signal.signal(signal.SIGTERM, lambda number, frame: came.append(number))
    own, registry = signal.getsignal(signal.SIGTERM), Registry()
    end = registry.task(name="end")(lambda: signal.raise_signal(signal.SIGTERM))

    async def serve() -> None:
        async with aio.Queue(Disk(tmp_path), registry=registry) as queue:
            for _ in range(2):  # A queue that had stopped could not run again.
                await queue.enqueue(end)
                await queue.run(until_idle=True)

    try:
        with Queue(Disk(tmp_path), registry=registry) as queue:
            queue.enqueue(end)
            queue.run()
        assert came == [signal.SIGTERM] and signal.getsignal(signal.SIGTERM) is own
        asyncio.run(serve())
        assert came == [signal.SIGTERM] * 3
    finally:
        signal.signal(signal.SIGTERM, before)
