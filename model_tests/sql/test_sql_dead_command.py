"""Run `lychgate dead` on every database (Q7). `test_dead_command.py` tests more, on SQLite."""

from __future__ import annotations

import os

import pytest

from lychgate import Sql, Undecodable
from lychgate_tools.cli import main
from model_tests.harness.database import do
from model_tests.sql.conftest import MakeSql
from model_tests.tools.operate.dead_stores import job


def test_every_action(make: MakeSql, url: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Any worker can claim a task that was retried (U8)."""
    worker = make()
    for task_id in ("a", "é\n", "a"):
        worker.add_dead_task(task_id, job("shop.send", task_id), ValueError("é"), "shop.send", 3)
    worker.add_dead_task("raw", Undecodable("pickle", b"\0\xff"), "no", "T", 1)
    assert main(["dead", "list", url, "--class", "shop.*"]) == 0
    assert r"\n" in capsys.readouterr().out
    assert main(["dead", "retry", url, "--class", "shop.*"]) == 0
    assert [dead.task_id for dead in worker.list_dead_tasks()] == ["raw"]
    found = [task for _, task, _ in worker.pending_tasks()]
    assert sorted(task["retry_of"] for task in found if isinstance(task, dict)) == ["a", "é\n"]
    assert main(["dead", "remove", url, "--all"]) == 0 and worker.list_dead_tasks() == []


@pytest.mark.parametrize("size", [1000, 100_000])
def test_removing_all_needs_less_room_than_the_tasks_take(sqlite_url: str, size: int) -> None:
    """SQLite's log keeps its largest size for as long as a connection is open."""
    total = 12_000_000
    fill = """
    WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < :count)
    INSERT INTO lychgate_dead_tasks
    SELECT n, n, '', zeroblob(:size), 'raw', 1, '', '', '', 0, 0 FROM numbers"""
    do(sqlite_url, fill, count=total // size, size=size)
    with Sql(sqlite_url) as backend:
        assert backend.list_dead_tasks(1)
        assert main(["dead", "remove", sqlite_url, "--all"]) == 0
        assert backend.list_dead_tasks() == []
        assert os.path.getsize(sqlite_url.removeprefix("sqlite:///") + "-wal") < total / 2
