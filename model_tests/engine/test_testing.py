"""A program can test its own tasks with `Memory` and `ManualClock` (U16)."""

from __future__ import annotations

from pathlib import Path

import pytest

from lychgate import Disk, Queue, Refused, Registry
from lychgate.testing import ManualClock, Memory


@pytest.mark.parametrize("on_disk", [False, True])
def test_a_test_moves_the_clock(tmp_path: Path, on_disk: bool) -> None:
    """A delay, a retry and a dead task all happen without any real waiting (U16)."""
    registry, runs = Registry(), []

    @registry.task(name="remind", max_retries=1)
    def remind(who: str) -> None:
        runs.append(clock.now() - began)
        raise ConnectionError("no answer")

    clock = ManualClock()
    began = clock.now()
    backend = Disk(tmp_path) if on_disk else Memory()
    with Queue(backend, registry=registry, clock=clock) as queue:
        queue.enqueue(remind, "ada", delay=3600)
        for seconds in (0, 3599, 1, 10, 1, 1e6):
            clock.move(seconds)
            queue.run(until_idle=True)
        assert runs == [3600, 3611]
        (dead,) = backend.list_dead_tasks()
        assert dead.error_class == "ConnectionError"
        assert queue.retry_all_dead().keys() == {dead.task_id} and backend.list_dead_tasks() == []


@pytest.mark.parametrize(
    ("task", "due", "task_id"),
    [({1: 2}, None, None), (float("nan"), None, None), (0, -1.0, None), (0, None, "")],
)
def test_memory_rejects_what_the_disk_rejects(
    tmp_path: Path, task: object, due: float | None, task_id: str | None
) -> None:
    """A program that passes its tests with `Memory` must not fail on disk (U16)."""
    with Disk(tmp_path) as disk:
        for backend in (disk, Memory()):
            with pytest.raises(Refused):
                backend.add_task(task, due, task_id)
            assert backend.pending_tasks() == []


def test_the_clock_starts_at_the_time_of_the_host(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("time.time", lambda: 1234.5)
    assert ManualClock().now() == 1234
    assert ManualClock(0).now() == 0
