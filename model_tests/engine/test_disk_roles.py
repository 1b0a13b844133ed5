"""On the disk backend, one process can enqueue tasks that another process runs (U5, U10, W15)."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

from engine.faults import ERRNOS, Fault, Store
from lychgate import Disk, StorageError
from lychgate.disk.tasks import FILES_MAX, HAND_OVER_S


def producer(path: Path) -> Disk:
    disk = Disk(path)
    disk.set_running(False)
    return disk


def worker(path: Path) -> Disk:
    disk = Disk(path)
    disk.set_running(True)
    return disk


@pytest.mark.timed
def test_a_worker_adopts_what_a_producer_adds(tmp_path: Path) -> None:
    """While both processes live, the worker gets each task once, and the producer can add more.

    See requirements U10 and W15.
    """
    with producer(tmp_path) as web, worker(tmp_path) as runs:
        own = runs.add_task("its own")
        for number in range(3):
            web.add_task(number, None if number else 1e12)
            assert runs.adopt_tasks() == [], "it is not durable yet"
            assert web.backlog(100) == number == web.backlog(number)
        wait_s = web.tick(now := time.time())
        assert wait_s is not None and wait_s - now <= HAND_OVER_S
        assert web.tick(now + HAND_OVER_S) is None, "and nothing more to do"
        assert web.backlog(100) == 2, "not yet taken over"
        found = [(task, due) for _, task, due in runs.adopt_tasks()]
        assert found == [(0, 1e12), (1, None), (2, None)]
        assert runs.adopt_tasks() == [] and web.backlog(100) == 0
        web.add_task("more")
        web.set_running(False)
        assert [task for _, task, _ in runs.adopt_tasks()] == ["more"]
        assert own in {task_id for task_id, _, _ in runs.pending_tasks()}


def test_a_busy_producer_hands_over_without_ticks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An overdue handover happens in the next call.

    Without a worker, the files stay few (U10, D1).
    """
    monkeypatch.setattr("lychgate.disk.tasks.HAND_OVER_S", 0.0)
    with producer(tmp_path) as web:
        for number in range(2 * FILES_MAX + 10):
            web.add_task(number)
        files = [name for name in os.listdir(tmp_path) if "dead" not in name]
        assert len(files) <= FILES_MAX + 1
        assert web.backlog(10_000) == 2 * FILES_MAX + 10
    with worker(tmp_path) as runs:
        adopted = [task for tasks in iter(runs.adopt_tasks, []) for _, task, _ in tasks]
        assert len(adopted) == len(set(adopted)) and set(adopted) == {*range(2 * FILES_MAX + 10)}


def test_a_process_that_opens_a_store_takes_nothing(tmp_path: Path) -> None:
    """A web process that starts while no worker runs must not adopt the waiting tasks (U10)."""
    with Disk(tmp_path) as gone:
        gone.add_task("waits")
    with Disk(tmp_path) as web, worker(tmp_path) as runs:
        assert [task for _, task, _ in runs.adopt_tasks()] == ["waits"]
        assert web.list_dead_tasks() == []


@pytest.mark.parametrize("code", ERRNOS[:2])
def test_a_failed_adoption_is_repeated(tmp_path: Path, code: int) -> None:
    """Whichever step fails, no task is lost, and the running worker forgets none (W15, F2)."""
    step, finished = 0, False
    while not finished:
        path = tmp_path / str(step)
        runs = Store(path).open()
        runs.disk.add_task("its own")
        for number in range(2):
            with producer(path) as web:
                web.add_task(number)
        runs.fs.arm(Fault(step, OSError(code, os.strerror(code))))
        found: list[object] = []
        for _ in range(2):
            try:
                found += [task for _, task, _ in runs.disk.adopt_tasks()]
            except StorageError as error:
                assert error.errno == code
        finished = len(runs.fs.calls) <= step
        runs.fs.arm(None)
        found += [task for _, task, _ in runs.disk.adopt_tasks()]
        assert sorted(map(str, found)) == ["0", "1"], f"a failure of call {step}"
        runs.kill()
        again = Store(path).open()
        left = {task for _, task, _ in again.disk.pending_tasks()}
        assert left == {"its own", 0, 1}
        again.kill()
        step += 1
    assert step > 20


def test_the_depth_of_a_store(tmp_path: Path) -> None:
    """Any process can count the tasks in all logs, including those that others own (U17)."""
    with Disk(tmp_path) as looks, producer(tmp_path) as web, worker(tmp_path) as runs:
        assert looks.depth() == (0, 0, None)
        runs.remove_task(runs.add_task("done"))
        runs.add_task("runs")
        web.add_task("waits since long ago", 1000.0)
        web.add_task("waits for years", 1e12)
        waiting, due, oldest_s = looks.depth()
        assert (waiting, due) == (3, 2) and abs(time.time() - 1000 - (oldest_s or 0)) < 60
        web.set_running(False)
        assert len(runs.adopt_tasks()) == 2 and looks.depth()[:2] == (3, 2)
        assert looks.pending_tasks() == [], "looking takes nothing over"
