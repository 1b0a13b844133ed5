"""The suite stops at a task that it has not added, and leaves the other real jobs alone."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from examples.plain_sqlite import Fifo
from lychgate_conformance import Options, Target, run
from lychgate_conformance.errors import AdapterError
from lychgate_conformance.report.text import as_text
from lychgate_selftest.stores.log_queue import LogQueue
from model_tests.conformance.job_table import JobTable
from model_tests.conformance.small_stores import Folder

ON_A_SERVER = {**JobTable.capabilities, "uses_path": False}
CALLS = Options(["calls"], "claim,retry")


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[JobTable]:
    with closing(JobTable(str(tmp_path), "p-", 0, 1, 60)) as table:
        yield table


def ignoring_path(store: Any, place: Path, capabilities: Any = None) -> Target:
    def factory(path: str, **options: Any) -> Any:
        return store(str(place), **options)

    return Target(factory, capabilities or store.capabilities)


@pytest.mark.parametrize(("delay_s", "added"), [(0, "nothing"), (86_400, "one task")])
def test_at_most_one_job_is_claimed(
    shop: JobTable, tmp_path: Path, delay_s: int, added: str
) -> None:
    for order in range(3):
        shop.add_task(order, publish_at=time.time() + delay_s, task_id=None)
    real_jobs = "SELECT value, due FROM jobs WHERE id <= 3"
    before = shop.sql(real_jobs)

    with pytest.raises(AdapterError, match=f"has not added to that store.* has added {added}"):
        run(ignoring_path(JobTable, tmp_path, ON_A_SERVER), CALLS)
    assert shop.sql(real_jobs) == before
    assert shop.sql("SELECT count(owner) FROM jobs") == [(1,)]


def test_a_real_dead_task_stops_the_suite(shop: JobTable, tmp_path: Path) -> None:
    shop.sql("INSERT INTO jobs (value, failed) VALUES ('1', 1)")
    with pytest.raises(AdapterError, match="list_dead_tasks has returned.* has added nothing"):
        run(ignoring_path(JobTable, tmp_path), CALLS)


def test_a_job_that_the_adapter_cannot_decode(shop: JobTable, tmp_path: Path) -> None:
    shop.sql("INSERT INTO jobs (value, due) VALUES ('no JSON', 0)")
    with pytest.raises(AdapterError, match="cannot read a new store"):
        run(ignoring_path(JobTable, tmp_path, ON_A_SERVER), CALLS)
    assert shop.sql("SELECT due FROM jobs") == [(0,)]


@pytest.mark.parametrize("store", [Folder, LogQueue])
def test_a_store_on_files_that_ignores_its_path(store: Any, tmp_path: Path) -> None:
    with pytest.raises(AdapterError, match="has not added to that store"):
        run(ignoring_path(store, tmp_path), Options(["calls"]))


def test_a_job_that_arrives_later_ends_the_run(tmp_path: Path) -> None:
    class GetsAnOrder(JobTable):
        capabilities = ON_A_SERVER

        def close(self) -> None:
            if self.sql("SELECT count(*) FROM jobs") > [(1,)]:
                self.add_task("an order", publish_at=None, task_id=None)
            super().close()

        def age(self, seconds: int) -> None:
            (tmp_path / "aged").touch()

    report = run(Target(GetsAnOrder), CALLS)
    assert (report.exit_code, report.findings) == (3, ())
    assert "has not added to that store" in " ".join(as_text(report).split())
    assert not (tmp_path / "aged").exists()


@pytest.mark.parametrize(
    ("uses_path", "form"), [(True, "{}"), (False, "{}"), (True, '["{}", "like ours", null]')]
)
def test_a_plain_queue_that_ignores_its_path_is_not_drained(
    uses_path: bool, form: str, tmp_path: Path
) -> None:
    class OneQueue(Fifo):
        capabilities = {"uses_path": uses_path}

        def __init__(self, path: str) -> None:
            if path:
                Path(path).touch()  # A lock file makes the suite's copy look like a real one.
            super().__init__(str(tmp_path / "orders"))

    first, second = form.format("first"), form.format("second")
    with closing(OneQueue("")) as orders:
        orders.push(first)
        orders.push(second)

    with pytest.raises(AdapterError, match="has pushed back"):
        run(Target(OneQueue), Options(["calls"]))
    with closing(OneQueue("")) as orders:
        assert [orders.pop() for _ in range(3)] == [second, first, None]
