"""A database expires dead tasks by its own clock, during `tick` or an add (D35)."""

from __future__ import annotations

import math
import time
from typing import Any

import pytest

from lychgate import ConfigError, Sql, configure
from model_tests.harness.database import do
from model_tests.sql.conftest import MakeSql

PERIOD = 1000.0


def add_dead(worker: Sql, *task_ids: str) -> None:
    for task_id in task_ids:
        worker.add_dead_task(task_id, None, "no", "T", 1)


def ids(worker: Sql) -> list[str]:
    return [dead.task_id for dead in worker.list_dead_tasks()]


def age(url: str, task_id: str, seconds: float) -> None:
    """Make the dead task with this id `seconds` old."""
    statement = "UPDATE lychgate_dead_tasks SET failed_at = {now} - :s WHERE task_id = :id"
    do(url, statement, s=seconds, id=task_id)


def test_only_expired_tasks_are_removed(make: MakeSql, url: str) -> None:
    """A dead task stays until its period ends, and is then removed and counted (D35)."""
    keeper, sweeper = make(), make(dead_tasks_retention_period=PERIOD)
    sweeper.set_running(False)
    add_dead(keeper, "old", "new", "older")
    age(url, "old", PERIOD)
    age(url, "older", PERIOD * 9)
    age(url, "new", PERIOD - 30)
    now = time.time()
    keeper.tick(now)
    assert ids(keeper) == ["old", "new", "older"] and "dead_tasks_expired" not in keeper.stats()
    due = sweeper.tick(now)
    assert ids(keeper) == ["new"] and sweeper.stats()["dead_tasks_expired"] == 2
    assert due is not None and due <= now + PERIOD / 20
    age(url, "new", PERIOD)
    sweeper.tick(now + 1)  # The next sweep is not yet due.
    assert ids(keeper) == ["new"]
    sweeper.tick(now + PERIOD / 20)
    assert ids(keeper) == []


def test_the_clock_of_the_caller_decides_nothing(make: MakeSql) -> None:
    """Only the database's clock decides, whatever time the caller passes to `tick` (D35)."""
    worker = make(dead_tasks_retention_period=PERIOD)
    add_dead(worker, "a")
    for wrong in (0.0, 1e12, -1e12):
        worker.tick(wrong)
    assert ids(worker) == ["a"]


def test_an_add_sweeps_if_nobody_ticks(make: MakeSql, url: str) -> None:
    """The first add sweeps, and so does any later add when a sweep is overdue (D1, D35)."""
    add_dead(make(), "a")
    age(url, "a", PERIOD)
    worker = make(dead_tasks_retention_period=PERIOD)
    add_dead(worker, "b")
    assert ids(worker) == ["b"] and worker.stats()["dead_tasks_expired"] == 1


def test_heartbeats_go_on_until_all_are_gone(
    make: MakeSql, url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One heartbeat deletes only one batch, and asks for the next heartbeat at once (D35)."""
    for module in ("statements", "store"):
        monkeypatch.setattr(f"lychgate.sql.{module}.EXPIRED_MAX", 2)
    add_dead(make(), "a", "b", "c")
    do(url, "UPDATE lychgate_dead_tasks SET failed_at = 0")
    worker = make(dead_tasks_retention_period=PERIOD)
    assert worker._store.heartbeat("worker") == 0 and len(ids(worker)) == 1
    assert worker._store.heartbeat("worker") == 30 and ids(worker) == []


@pytest.mark.parametrize("period", [0, -1, math.inf, "1d", True])
def test_an_invalid_period_is_rejected(period: Any) -> None:
    """An invalid period is rejected before the backend connects (D5, D35)."""
    with pytest.raises(ConfigError, match="dead_tasks_retention_period"):
        configure("sql", url="sqlite:///nowhere.db", dead_tasks_retention_period=period)
