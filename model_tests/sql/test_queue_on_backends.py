"""Each store that passes the conformance suite works under `Queue`, or is rejected at once.

The test lies in this folder because some of the stores need its database servers.
"""

from __future__ import annotations

import multiprocessing
import subprocess
import sys
from collections import Counter
from contextlib import closing
from multiprocessing.synchronize import Barrier
from pathlib import Path
from typing import Any, cast

import pytest

from examples.sqlite_store import Rollback
from lychgate import ConfigError, Limits, Queue, Refused, Registry, aio
from lychgate_conformance import Options, Target, run
from lychgate_conformance.adapter.python_adapter import dead_task
from lychgate_conformance.adapter.resolve import BUILT_IN, resolve
from lychgate_conformance.mutants import Mutant, catalogue
from lychgate_conformance.report.result import Report
from lychgate_conformance.report.text import as_text
from lychgate_selftest.stores import unusual

EXAMPLE = "examples.sqlite_store:Rollback"
CLAIMING = "examples.postgres_claims:PostgresClaims"
SERVERS = {"postgres": "postgres", "mariadb": "mariadb", CLAIMING: "postgres"}
MUST_BE_ACCEPTED = {EXAMPLE, "disk", "sqlite", "postgres", "mariadb"}
TASKS, COUNT, PATIENCE_S = Registry(), 200, 300


def correct_stores() -> list[str]:
    """Return the task stores in Python that are built in, unusual, or edited by mutants."""
    edited = {one.backend for one in catalogue().values() if one.backend and not one.program}
    odd = [name for name, found in vars(unusual).items() if hasattr(found, "add_task")]
    names = {EXAMPLE, *BUILT_IN, *edited, *(f"{unusual.__name__}:{name}" for name in odd)}
    return sorted(name for name in names if name in SERVERS or "profile" not in declared(name))


def declared(store: str) -> Any:
    return getattr(resolve(store), "capabilities")


def opened(store: str, directory: Path) -> Any:
    claims = declared(store).get("pending_scope") == "claimed"
    options = {"batch_size": 150, "stale_threshold": 3600} if claims else {}
    return resolve(store)(path=f"{directory}/store", prefix="p-", fsync_frequency=0.5, **options)


@TASKS.task(name="note", max_retries=1, retry_in={LookupError: 0})
def note(journal: str, name: str, failures: int = 0) -> None:
    """Write a name into the journal, and fail in the first runs."""
    with open(journal, "a", encoding="utf-8") as file:
        file.write(f"{name}\n")
    if failures and Path(journal).read_text("utf-8").split().count(name) <= failures:
        raise LookupError("out of stock")


def work(store: str, directory: Path, numbers: range, both: Barrier) -> None:
    """Enqueue tasks, and run all that this worker can get while the other one does the same."""
    with Queue(opened(store, directory), Limits(concurrency=4), registry=TASKS) as queue:
        for number in numbers:
            queue.enqueue(note, f"{directory}/journal", str(number))
        both.wait(PATIENCE_S)
        queue.run(until_idle=True)


def assert_each_task_runs_once(store: str, directory: Path) -> None:
    journal = directory / "journal"
    with Queue(opened(store, directory), registry=TASKS) as producer:
        for number in range(COUNT // 2):
            producer.enqueue(note, str(journal), str(number))
        producer.enqueue(note, str(journal), "retried", 1)
        dead_id = producer.enqueue(note, str(journal), "dead", 2)

    spawn = multiprocessing.get_context("spawn")
    both, shares = spawn.Barrier(2), [range(COUNT // 2 + first, COUNT, 2) for first in (0, 1)]
    workers = [spawn.Process(target=work, args=(store, directory, share, both)) for share in shares]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
    assert [worker.exitcode for worker in workers] == [0, 0]

    backend = opened(store, directory)
    with Queue(backend, registry=TASKS) as operator:
        [dead] = map(dead_task, backend.list_dead_tasks(limit=None, offset=0))
        assert (dead["error_class"], dead["error_message"]) == ("LookupError", "out of stock")
        operator.retry_dead(dead_id)
    with Queue(opened(store, directory), registry=TASKS) as restarted:
        with pytest.raises(Refused):
            restarted.enqueue(note, str(journal), cast(str, object()))
        restarted.run(until_idle=True, signals=False)
        assert restarted.depth().waiting == 0 and restarted.retry_all_dead() == {}
    expected = {str(number): 1 for number in range(COUNT)} | {"retried": 2, "dead": 3}
    assert Counter(journal.read_text("utf-8").split()) == expected


def report_of(target: Target) -> Report:
    report = run(target, Options(["calls"], "task:a dead:b"))
    assert report.exit_code == 0, as_text(report)
    return report


@pytest.mark.parametrize(
    "store",
    [
        pytest.param(store, marks=[] if store == EXAMPLE else [pytest.mark.slow])
        for store in correct_stores()
    ],
)
def test_a_queue_rejects_a_correct_store_or_runs_each_task_once(
    store: str, tmp_path: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.syspath_prepend(request.config.rootpath)  # The workers import this module.
    if store in SERVERS:
        monkeypatch.setenv("LYCHGATE_SQL_URL", request.getfixturevalue(SERVERS[store]).plain_url)
    with Mutant("correct", "", store).running():
        report, backend = report_of(Target(store)), opened(store, tmp_path)
        assert (report.queue is None) == report.capabilities.is_plain
        try:
            Queue(backend).close()
        except ConfigError as error:
            backend.close()
            assert report.queue is None or report.queue.rejection == str(error)
            assert store not in MUST_BE_ACCEPTED
        else:
            assert report.queue is not None and not report.queue.rejection
            assert_each_task_runs_once(store, tmp_path)


@pytest.mark.parametrize("kind", [Queue, aio.Queue])
@pytest.mark.parametrize(
    ("capabilities", "named"),
    [
        ({}, "multi_thread"),
        ({"multi_thread": True, "pending_scope": "all"}, "pending_scope"),
        ({"multi_thread": True, "pending_scope": "claimed"}, "pending_scope"),
        ({"multi_thread": True, "caller_ids": False}, "caller_ids"),
        ({"multi_thread": True, "caller_ids": False, "held_ids": True}, "caller_ids"),
        ({"multi_thread": True, "passive_reads": False}, "passive_reads"),
    ],
)
def test_a_rejection_names_the_capability(
    kind: Any, capabilities: object, named: str, tmp_path: Path
) -> None:
    store = type("Store", (Rollback,), {"capabilities": capabilities})
    with closing(store(tmp_path, "p-")) as backend, pytest.raises(ConfigError, match=named):
        kind(backend)


def test_a_forked_child_cannot_use_a_backend_that_is_not_fork_safe(tmp_path: Path) -> None:
    """The child would share its parent's tasks, so both would run them."""
    program = f"""if True:
        import os, lychgate, {Rollback.__module__} as example
        queue = lychgate.Queue(example.Rollback("store", "p-"))
        os.wait() if os.fork() else queue.run(until_idle=True)"""
    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True)
    assert b"lacks the capability fork_safe" in done.stderr


def test_a_worker_goes_on_if_the_backend_refuses_the_message_of_an_error(tmp_path: Path) -> None:
    class PlainMessages(Rollback):
        def add_dead_task(
            self, task_id: str, context: object, exception: object, task_class: str, attempts: int
        ) -> None:
            self.sql("SELECT ?", str(exception))  # SQLite refuses a lone surrogate.
            super().add_dead_task(task_id, context, exception, task_class, attempts)

    registry, backend = Registry(), PlainMessages(str(tmp_path), "p-")

    @registry.task(name="parse", max_retries=0)
    def parse() -> None:
        raise LookupError("\udc80.txt")

    with Queue(backend, registry=registry) as queue:
        task_id = queue.enqueue(parse)
        queue.run(until_idle=True, signals=False)
        assert backend.find_dead_task(task_id)["error_message"] == r"\udc80.txt"


def test_the_report_says_on_what_a_queue_relies_beyond_the_run() -> None:
    assert "the internal interface" in as_text(report_of(Target("sqlite")))
    assert "multi_thread=yes" in as_text(report_of(Target(EXAMPLE, {"multi_thread": False})))
