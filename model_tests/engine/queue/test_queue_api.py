"""Test enqueueing with typed arguments, options, keys and batches (U1, U5, U13, U14)."""

from __future__ import annotations

import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from lychgate import ConfigError, Current, Disk, Limits, QueueFull, Refused, TaskCall, current
from model_tests.engine.queue_apps import App

PROGRAM = """
from lychgate import Queue, TaskCall, aio, task

@task
def send(address: str, delay: int = 0) -> None: ...

def right(queue: Queue) -> None:
    queue.enqueue(send, "ada", delay=3)
    queue.options(delay=60, key="one").enqueue(send, "ada", delay=3).added

async def also_right(queue: aio.Queue) -> str:
    await queue.enqueue(send, "ada")
    return await queue.options(delay=60).enqueue(send, address="ada")

def wrong(queue: Queue) -> None:
    queue.enqueue(send, 7)  # wrong
    queue.enqueue(send)  # wrong
    queue.options(delay=60).enqueue(send, "ada", width=3)  # wrong
    queue.options(late=60)  # wrong
    queue.options(delay=60).enqueue(send, "ada").added  # wrong
    queue.enqueue_many([TaskCall(send, "ada"), TaskCall(send, address="bob")], delay=60)
    queue.enqueue_many([TaskCall(send, 7)])  # wrong
    queue.enqueue_many([TaskCall(send)])  # wrong
    queue.enqueue_many([send])  # wrong

async def also_wrong(queue: aio.Queue) -> None:
    await queue.enqueue(send, 7)  # wrong
    await queue.options(delay=60).enqueue(send, 7)  # wrong
"""


def test_arguments_are_checked_by_mypy(tmp_path: Path) -> None:
    """`mypy --strict` finds every wrong line, and no other (U14)."""
    program = tmp_path / "program.py"
    program.write_text(PROGRAM)
    command = [sys.executable, "-m", "mypy", "--strict", "--no-error-summary", program.name]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    found = {int(line.split(":")[1]) for line in result.stdout.splitlines() if ": error:" in line}
    lines = enumerate(PROGRAM.splitlines(), start=1)
    assert found == {number for number, line in lines if "# wrong" in line}, result.stdout


def test_a_wrong_enqueue_stores_nothing(app: App) -> None:
    """The caller gets an error at once for a task that could never run or never be read back.

    See requirements U1 and D25.
    """
    work = app.tasks.task(name="work")(lambda number: None)
    queue, cycle = app.queue(), list[object]()
    cycle.append(cycle)
    with pytest.raises(TypeError, match="missing a required argument"):
        queue.enqueue(work)
    with pytest.raises(ConfigError, match="@task"):
        queue.enqueue(print, 1)
    with pytest.raises(Refused, match="not both"):
        queue.enqueue(work, 1, delay=1, delay_until=2)
    with pytest.raises(TypeError, match="too many positional arguments"):
        wrong = TaskCall(work, 2, 3)  # type: ignore[call-overload]  # It is wrong on purpose.
        queue.enqueue_many([TaskCall(work, 1), wrong])
    for value in ({1: 2}, cycle, object(), float("nan")):
        with pytest.raises(Refused):
            queue.enqueue(work, value)
    assert queue.enqueue_many([]) == [] and queue.depth().waiting == 0


def test_each_run_gets_the_arguments_that_a_restart_would_read(app: App) -> None:
    """Tuples become lists, and neither the caller nor an earlier run can change the arguments.

    See requirement U1.
    """
    got: list[str] = []

    @app.tasks.task(retry_in={OSError: 0.0})
    def work(items: list[object], *, pair: object) -> None:
        got.append(repr((items, pair)))
        items.append("of the run")
        if len(got) == 1:
            raise OSError

    queue, items = app.queue(), list[object]([1])
    queue.enqueue(work, items, pair=(2, 3))
    items.append("of the caller")
    queue.run(until_idle=True)
    assert got == ["([1], [2, 3])"] * 2


def test_a_batch_runs_in_its_order(app: App) -> None:
    """The disk backend stores the whole batch in one call (U1, D41)."""
    got: list[object] = []
    work = app.tasks.task(name="work")(lambda number: got.append((number, current())))
    queue = app.queue(Limits(concurrency=1))
    with mock.patch.object(Disk, "add_task", side_effect=AssertionError):
        ids = queue.enqueue_many([TaskCall(work, 1), TaskCall(work, number=2)])
    queue.run(until_idle=True)
    assert got == [(1, Current(ids[0], 1, None)), (2, Current(ids[1], 1, None))]


@pytest.mark.parametrize("app", ["memory", "disk", "aio-seven"], indirect=True)
def test_each_form_of_a_delay_means_the_same(app: App) -> None:
    """A task's parameter may have the name of an option, and is not mistaken for that option.

    See requirements U1 and U14.
    """
    got: list[int] = []
    remind = app.tasks.task(name="remind")(lambda delay: got.append(delay))
    plain = app.tasks.task(name="plain")(lambda **named: got.append(len(named)))
    queue, then = app.queue(clock=app.clock), app.clock.now() + 60
    with pytest.raises(TypeError, match="parameter 'delay'.*options"):
        queue.enqueue(remind, delay=3)
    forms: list[dict[str, Any]] = [
        *({"delay": delay} for delay in (60, timedelta(minutes=1))),
        *({"delay_until": time} for time in (then, datetime.fromtimestamp(then, UTC))),
    ]
    for form in forms:
        queue.options(**form).enqueue(remind, delay=3)
        queue.enqueue(plain, **form)
        queue.enqueue_many([TaskCall(remind, 4)], **form)
    app.clock.move(59)
    queue.run(until_idle=True)
    assert got == []
    app.clock.move(1)
    queue.run(until_idle=True)
    assert sorted(got) == sorted([0, 3, 4] * len(forms))


@pytest.mark.parametrize("app", ["memory", "sqlite"], indirect=True)
def test_a_key_suppresses_duplicates_until_the_run_begins(app: App) -> None:
    """The caller learns whether a task was added, and the task can read its key (U13)."""
    runs: list[Any] = []

    @app.tasks.task
    def work(number: int) -> None:
        runs.append((number, getattr(current(), "key")))
        if number == 1:
            assert other.options(key="order-7").enqueue(work, 3).added

    queue, other = app.queue(), app.queue()
    first = queue.options(key="order-7").enqueue(work, 1)
    second = other.options(key="order-7").enqueue(work, 2)
    assert first == second and (first.added, second.added) == (True, False)
    for key in ("", "é" * 128, 7):
        with pytest.raises(Refused, match="a key must be"):
            queue.options(key=key).enqueue(work, 4)
    queue.run(until_idle=True)
    assert runs == [(1, "order-7"), (3, "order-7")]


@pytest.mark.parametrize("app", ["disk", "seven", "aio-disk"], indirect=True)
def test_keys_and_transactions_need_a_database(app: App) -> None:
    """The message says which backend supports them (U13, Q12)."""
    work, queue = app.tasks.task(name="work")(lambda: None), app.queue()
    with pytest.raises(ConfigError, match="sqlite"):
        queue.options(key="order-7").enqueue(work)
    with pytest.raises(ConfigError, match="SQL backend"):
        queue.options(transaction=object()).enqueue(work)
    assert queue.depth().waiting == 0


@pytest.mark.parametrize("batches", [(1, 1, 1), (1, 2), (3,)])
def test_a_full_queue_refuses_until_a_worker_has_made_room(
    app: App, batches: tuple[int, ...]
) -> None:
    """Delayed tasks do not count towards the high-water mark (U5)."""
    work = app.tasks.task(name="work")(lambda: None)
    queue = app.queue(Limits(high_water=3, enqueue_timeout=0.02))
    for size in batches:
        queue.enqueue(work, delay=3600)
        queue.enqueue_many([TaskCall(work)] * size)
    with pytest.raises(QueueFull, match="nothing was enqueued"):
        queue.enqueue(work)
    queue.run(until_idle=True)
    queue.enqueue(work)
    assert queue.depth()[:2] == (len(batches) + 1, 1)


@pytest.mark.parametrize("app", ["memory", "disk", "sqlite"], indirect=True)
def test_a_task_never_waits_for_room(app: App) -> None:
    """A task that waited would block the very thread that makes room (U5)."""
    ran: list[int] = []

    @app.tasks.task(max_retries=0)
    def split(size: int) -> None:
        ran.append(size)
        for smaller in range(size):
            queue.enqueue(split, smaller)

    queue = app.queue(Limits(concurrency=1, high_water=1, enqueue_timeout=0))
    queue.enqueue(split, 3)
    queue.run(until_idle=True)
    assert len(ran) == 8
