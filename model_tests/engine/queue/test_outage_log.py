"""An outage of the store takes a few lines of the log, which give its cause and its end."""

from __future__ import annotations

import itertools
import threading
from contextlib import closing
from pathlib import Path
from unittest import mock

import pytest

from lychgate import Disk, Limits, Queue, Registry, Sql
from lychgate.queue.outage_log import QUIET_S, OutageLog
from lychgate.queue.ticker import Ticker
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from lychgate.stats import Stats
from lychgate.store import Slot
from lychgate.testing import ManualClock
from lychgate.threads import OsThreads
from model_tests.engine.queue_apps import PATIENCE_S, START
from model_tests.harness.database import interrupt_all


@pytest.mark.parametrize("is_flapping", [False, True])
def test_errors_are_logged_ever_more_rarely(
    is_flapping: bool, caplog: pytest.LogCaptureFixture
) -> None:
    """Each error has another text. A later outage begins anew, and gets a traceback of its own."""
    clock = ManualClock(START)
    outage_log = OutageLog("It", clock, OsThreads())

    for _ in range(2):
        caplog.clear()
        for second in range(200):
            for caller in range(3):
                outage_log.report_failure(OSError(second), caller)
                if is_flapping:
                    outage_log.report_success(caller)
            clock.move(1)

        errors = [record for record in caplog.records if record.levelname == "ERROR"]
        seconds = [int(record.getMessage().split()[-1]) for record in errors]
        if is_flapping:  # The log must not say for long that a failing store works.
            assert seconds == [0, 1, 3, *range(7, 200, 8)]
        else:
            assert seconds == [0, 1, 3, 7, 15, 31, 63, 123, 183]
        assert [record for record in errors if record.exc_info] == errors[:1]
        assert caplog.messages.count("It works again.") == (len(errors) if is_flapping else 0)
        clock.move(QUIET_S)


def test_an_outage_hides_no_error_of_another_class(caplog: pytest.LogCaptureFixture) -> None:
    outage_log = OutageLog("It", ManualClock(START), OsThreads())
    for error in (OSError(), KeyError(), OSError(), KeyError()):
        outage_log.report_failure(error)

    logged = [record.exc_info and record.exc_info[0] for record in caplog.records]
    assert logged == [OSError, KeyError]


def test_an_outage_lasts_while_any_caller_fails(caplog: pytest.LogCaptureFixture) -> None:
    outage_log = OutageLog("It", ManualClock(START), OsThreads())
    for caller in (1, 2):
        outage_log.report_failure(OSError("down"), caller)

    for caller in (1, 3):
        outage_log.report_success(caller)
    assert caplog.messages == ["It failed, and will be repeated: down"]

    outage_log.report_success(2)
    assert caplog.messages[1:] == ["It works again."]


def failing_three_times(result: object) -> mock.Mock:
    errors = [OSError("down") for _ in range(3)]
    return mock.Mock(side_effect=itertools.chain(errors, itertools.repeat(result)))


def lines_of_an_outage(subject: str) -> list[str]:
    return [f"{subject} failed, and will be repeated: down", f"{subject} works again."]


def test_a_worker_counts_each_error_and_logs_the_outage(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    backend = Disk(tmp_path)
    monkeypatch.setattr(backend, "adopt_tasks", failing_three_times([]))
    monkeypatch.setattr("lychgate.queue.worker.ERROR_PAUSE_S", 0.0)

    with Queue(backend, clock=ManualClock(START)) as queue:
        queue.run(until_idle=True)
        assert queue.stats()["queue_store_errors"] == 3
    assert caplog.messages == lines_of_an_outage("Access to the store")


def test_failing_ticks_are_one_outage(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lychgate.queue.ticker.ERROR_PAUSE_S", 0.0)
    fail_at_first = failing_three_times(None)
    successes = threading.Semaphore(0)

    def tick(now: float) -> float:
        fail_at_first()
        successes.release()
        return now

    ticker = Ticker(tick, ManualClock(START), OsThreads(), Stats())
    with closing(ticker):
        with ticker.changing():
            pass
        for _ in range(2):  # The first success has been logged when the second one comes.
            assert successes.acquire(timeout=PATIENCE_S)
    assert caplog.messages == lines_of_an_outage("The backend's tick")


def test_failing_adoptions_are_one_outage(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    tasks = Registry()
    work = tasks.task(name="work")(lambda: None)
    backend = Disk(tmp_path)
    monkeypatch.setattr(backend, "adopt_tasks", failing_three_times([]))
    monkeypatch.setattr("lychgate.queue.backend_store.ADOPT_EVERY_S", 0.0)

    with Queue(backend, Limits(concurrency=1), registry=tasks, clock=ManualClock(START)) as queue:
        for _ in range(4):
            queue.enqueue(work)
        queue.run(until_idle=True)
    assert caplog.messages == lines_of_an_outage("The adoption of orphaned tasks")


def test_a_silent_worker_is_not_declared_dead(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    url = f"sqlite:///{tmp_path / 'tasks.db'}"
    apply(driver_of(url, str))
    tasks = Registry()
    work = tasks.task(name="work")(lambda: None)
    backend = Sql(url)

    with Queue(backend, registry=tasks) as queue:
        task_id = queue.enqueue(work)
        assert backend.as_store(ManualClock(START)).claim(Slot("silent", 0))
        interrupt_all(backend)
        queue.run(until_idle=True)
    assert f"{task_id} (work) died, froze or was cut off" in caplog.text
