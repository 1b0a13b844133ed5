"""What programs say when they enqueue: typed arguments, options, ids of its own (U13, U14, U15)."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from engine.queue_doubles import FakeClock, Recorder
from engine.queue_rig import MakeRig, backend, clock, make_rig, quiet, run_until_idle, tasks
from lychgate import Disk, Queue, TaskCall, aio
from lychgate.queue.task import Registry

PROGRAM = """
from lychgate import Queue, TaskCall, aio, task

@task
def send(address: str, delay: int = 0) -> None: ...

def right(queue: Queue) -> None:
    queue.enqueue(send, "ada", delay=3)
    queue.options(delay=60, task_id="one").enqueue(send, "ada", delay=3)

async def also_right(queue: aio.Queue) -> str:
    await queue.enqueue(send, "ada")
    return await queue.options(delay=60).enqueue(send, address="ada")

def wrong(queue: Queue) -> None:
    queue.enqueue(send, 7)  # wrong
    queue.enqueue(send)  # wrong
    queue.options(delay=60).enqueue(send, "ada", width=3)  # wrong
    queue.options(late=60)  # wrong
    queue.enqueue_many([TaskCall(send, "ada"), TaskCall(send, address="bob")], delay=60)
    queue.enqueue_many([TaskCall(send, 7)])  # wrong
    queue.enqueue_many([TaskCall(send)])  # wrong
    queue.enqueue_many([send])  # wrong

async def also_wrong(queue: aio.Queue) -> None:
    await queue.enqueue(send, 7)  # wrong
    await queue.options(delay=60).enqueue(send, 7)  # wrong
"""


def test_arguments_are_checked_by_mypy(tmp_path: Path) -> None:
    """U14: `mypy --strict` finds every wrong line, and no other."""
    program = tmp_path / "program.py"
    program.write_text(PROGRAM)
    command = [sys.executable, "-m", "mypy", "--strict", "--no-error-summary", program.name]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    found = {int(line.split(":")[1]) for line in result.stdout.splitlines() if ": error:" in line}
    lines = enumerate(PROGRAM.splitlines(), start=1)
    assert found == {number for number, line in lines if "# wrong" in line}, result.stdout


@pytest.mark.parametrize("is_on_disk", [True, False])
def test_a_batch_is_enqueued_together(
    is_on_disk: bool, tmp_path: Path, make_rig: MakeRig, backend: Recorder, tasks: Registry
) -> None:
    """U1, D41: by one call where the backend has it; nothing of a batch with a wrong call."""
    got: list[int] = []

    @tasks.task(name="work")
    def work(number: int) -> None:
        got.append(number)

    over = Recorder(Disk(tmp_path)) if is_on_disk else backend
    rig = make_rig(over)
    with pytest.raises(TypeError, match="too many positional arguments"):
        wrong = TaskCall(work, 2, 3)  # type: ignore[call-overload]  # that is the test
        rig.enqueue_many([TaskCall(work, 1), wrong])
    assert rig.enqueue_many([]) == [] and "add_task" not in over.calls
    ids = rig.enqueue_many([TaskCall(work, 1), TaskCall(work, number=2)])
    assert len(set(ids)) == 2
    assert (over.calls.count("add_tasks"), over.calls.count("add_task")) == (
        (1, 0) if is_on_disk else (0, 2)
    )
    run_until_idle(rig)
    assert sorted(got) == [1, 2]
    rig.close()


def test_options_are_no_arguments(make_rig: MakeRig, tasks: Registry, clock: FakeClock) -> None:
    """U14: each name goes where it belongs, or nothing is enqueued."""
    got: list[object] = []

    @tasks.task(name="remind")
    def remind(who: str, delay: int = 0, task_id: str = "") -> None:
        got.append((who, delay, task_id))

    @tasks.task(name="plain")
    def plain(**named: object) -> None:
        got.append(named)

    rig = make_rig()
    for name, value in {"delay": 3, "task_id": "mine"}.items():
        with pytest.raises(TypeError, match=f"parameter '{name}'.*options"):
            rig.enqueue(remind, "ada", **{name: value})
    began = clock.time
    enqueue = rig.queue.options(delay=60).enqueue(remind, "ada", delay=3, task_id="mine")
    if rig.runner is not None:
        rig.runner.run(enqueue)
    rig.enqueue(plain, delay=30, color="red")
    run_until_idle(rig)
    clock.time = began + 30
    run_until_idle(rig)
    clock.time = began + 60
    run_until_idle(rig)
    assert got == [{"color": "red"}, ("ada", 3, "mine")]


def test_the_same_id_runs_once(make_rig: MakeRig, backend: Recorder, tasks: Registry) -> None:
    """U13: an enqueue is repeated before the run, during it, and by another process."""
    runs: list[int] = []

    @tasks.task(name="work")
    def work() -> None:
        runs.append(1)
        before = len(backend.calls)
        if rig.runner is None:
            assert rig.enqueue(work, task_id="order-7") == "order-7"
            assert len(backend.calls) == before

    rig = make_rig()
    for _ in range(3):
        assert rig.enqueue(work, task_id="order-7") == "order-7"
    make_rig().enqueue(work, task_id="order-7")
    run_until_idle(rig)
    assert runs == [1] and backend.live() == {}


def test_signals_belong_to_the_program(tmp_path: Path) -> None:
    """U15: a thread queue passes them on, an asyncio queue leaves them alone."""
    came: list[int] = []
    before = signal.signal(signal.SIGTERM, lambda number, frame: came.append(number))
    try:
        registry = Registry()
        registry.task(name="end")(end := lambda: signal.raise_signal(signal.SIGTERM))
        queue = Queue(Disk(tmp_path), registry=registry)
        queue.enqueue(end)
        queue.run()
        queue.close()
        assert came == [signal.SIGTERM]

        async def serve() -> None:
            async with aio.Queue(await aio.Disk.open(tmp_path), registry=registry) as queue:
                await queue.enqueue(end)
                await queue.run(until_idle=True)

        known = signal.getsignal(signal.SIGTERM)
        asyncio.run(serve())
        assert came == [signal.SIGTERM] * 2 and signal.getsignal(signal.SIGTERM) is known
    finally:
        signal.signal(signal.SIGTERM, before)
