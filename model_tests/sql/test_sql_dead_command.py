"""Run `lychgate dead` on every database. tools/test_dead_command.py tests more, on SQLite (Q7)."""

from __future__ import annotations

import pytest

from lychgate import Undecodable
from lychgate_tools.cli import main
from sql.conftest import MakeSql
from tools.dead_stores import job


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
