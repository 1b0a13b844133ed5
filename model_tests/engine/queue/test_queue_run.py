"""Test what a worker does with a task, using real threads (U2, U4, U6, U8, U9, U12, U17).

The simulation in model_tests/derived/ tests races, kills and injected errors.
"""

from __future__ import annotations

import asyncio
import fcntl
import gc
import logging
import sqlite3
import subprocess
import sys
import threading
import traceback
import weakref
from collections.abc import Iterator
from contextlib import closing, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from lychgate import (
    ConfigError,
    Current,
    Disk,
    Limits,
    Nil,
    NotRetriable,
    Queue,
    QueueBusy,
    QueueClosed,
    Refused,
    Registry,
    StoreUnavailable,
    Task,
    TaskCall,
    Undecodable,
    current,
)
from lychgate.records import JSON
from lychgate.testing import ManualClock, Memory
from lychgate_core.lines import seal
from model_tests.engine.queue_apps import JOB, PATIENCE_S, START, App

ONE = Limits(concurrency=1)


class Odd(BaseException):
    """`except Exception` does not catch this."""


@pytest.mark.parametrize("app", ["aio-disk"], indirect=True)
def test_any_exception_is_a_failure_of_its_task_only(app: App) -> None:
    """The worker and the event loop survive the exception (U9)."""
    kinds = [SystemExit, KeyboardInterrupt, Odd, StopIteration, asyncio.CancelledError]

    @app.tasks.task(name="plain", max_retries=0)
    def plain(number: int) -> None:
        raise kinds[number]

    @app.tasks.task(name="coroutine", max_retries=0)
    async def coroutine(number: int) -> None:
        await asyncio.sleep(0)
        raise kinds[number]

    queue = app.queue(ONE)
    for number in range(len(kinds)):
        queue.enqueue(plain, number)
        queue.enqueue(coroutine, number)
    queue.run(until_idle=True)
    assert [name for name, _ in app.dead()] == ["plain", "coroutine"] * len(kinds)
    assert queue.depth().waiting == 0


def test_a_task_fails_dies_and_is_retried_by_hand(app: App) -> None:
    """An automatic retry keeps the id.

    A retried dead task gets a new id, and starts at attempt 1 (U2, U4, U8).
    """
    runs: list[Current | None] = []

    @app.tasks.task(name="work", max_retries=1, retry_in={OSError: 0.0})
    def work() -> None:
        runs.append(current())
        if len(runs) < 3:
            raise OSError("no answer")

    queue = app.queue()
    dead_id = queue.enqueue(work)
    queue.run(until_idle=True)
    dead = app.backend().find_dead_task(dead_id)
    assert (dead.attempts, dead.error_class, dead.error_message) == (2, "OSError", "no answer")
    new_id = queue.retry_dead(dead_id)
    queue.run(until_idle=True)
    assert runs == [
        Current(dead_id, 1, None),
        Current(dead_id, 2, None),
        Current(new_id, 1, dead_id),
    ]
    assert new_id != dead_id and app.dead() == []
    with pytest.raises(NotRetriable, match="no dead task"):
        queue.retry_dead(dead_id)


def test_retrying_all_dead_tasks_reads_the_store_at_most_twice() -> None:
    """Each removal on disk copies the remaining tasks, so small batches would take quadratic time.

    See requirement D40.
    """
    tasks, memory, sizes = Registry(), Memory(), list[int]()
    tasks.task(name="?")(lambda: None)
    for number in range(1600):
        memory.add_dead_task(f"d{number}", JOB, ValueError(), "?", 1)
    remove = memory.remove_dead_tasks

    def counting(task_ids: list[str]) -> int:
        sizes.append(len(memory.list_dead_tasks()))
        return remove(task_ids)

    with mock.patch.object(memory, "remove_dead_tasks", counting):
        assert len(Queue(memory, registry=tasks).retry_all_dead()) == 1600
    assert 1600 <= sum(sizes) <= 2 * 1600


def test_an_unloadable_task_is_dead_lettered_unchanged(app: App) -> None:
    """The dead task keeps the stored value, and cannot be retried because it could never run.

    See requirement U6.
    """
    values = [7, None, ["a"], {"task": 3}, JOB | {"attempts": -1}]
    backend = app.backend()
    stored = {backend.add_task(value): value for value in values}
    getattr(backend, "close", lambda: None)()
    queue = app.queue(Limits(unloadable_timeout=0))
    queue.run(until_idle=True)
    assert {dead.task_id: dead.context for dead in app.backend().list_dead_tasks()} == stored
    for task_id in stored:
        with pytest.raises(NotRetriable, match="cannot run"):
            queue.retry_dead(task_id)
    assert queue.retry_all_dead() == {} and queue.depth().waiting == 0
    assert [error for _, error in app.dead()] == ["lychgate.Unloadable"] * len(values)


@pytest.mark.parametrize("app", ["memory", "disk", "seven"], indirect=True)
def test_an_unknown_task_waits_for_a_release_that_knows_it(app: App) -> None:
    """It becomes a dead task only after `unloadable_timeout`, and waiting is not an attempt.

    See requirement U12.
    """
    new_release, runs = Registry(), list[Any]()
    known = new_release.task(name="known")(lambda: runs.append(current()))
    forgotten = new_release.task(name="forgotten")(lambda: None)
    producer = app.queue(registry=new_release, clock=app.clock)
    task_id, _ = producer.enqueue(known), producer.enqueue(forgotten)
    producer.close()

    def start_a_worker() -> None:  # No worker lives long enough to measure the time-out.
        with closing(app.queue(Limits(1, unloadable_timeout=300), clock=app.clock)) as worker:
            worker.run(until_idle=True)

    for _ in range(11):  # The delays are 1, 1, 2, 4, 8, 16, 32, 60, 60, 60 and 56 seconds.
        start_a_worker()
        app.clock.move(7200)  # The next worker's clock may be wrong, so this proves nothing.
    assert app.dead() == []
    app.tasks.task(name="known")(known)
    start_a_worker()
    assert runs == [Current(task_id, 1, None)]
    assert app.dead() == [("forgotten", "lychgate.Unloadable")]


def test_a_value_that_cannot_be_written_again_is_dead_lettered_as_text(tmp_path: Path) -> None:
    """The codec of a new release may read values that it refuses to write (D39)."""

    class Strict:
        name, loads = JSON.name, staticmethod(JSON.loads)

        def dumps(self, value: object) -> bytes:
            if "odd" in repr(value) and "unstorable" not in repr(value):
                raise Refused("no such value")
            return JSON.dumps(value)

    tasks = Registry()
    parse = tasks.task(name="parse")(lambda text: int(text))
    with Queue(Disk(tmp_path), registry=tasks) as queue:
        queue.enqueue(parse, "odd")
        queue.enqueue(parse, "2")
    disk = Disk(tmp_path, codec=Strict())
    with Queue(disk, registry=tasks) as queue:
        queue.run(until_idle=True)
        (dead,) = disk.list_dead_tasks()
        assert "odd" in repr(dead.context) and queue.depth().waiting == 0


def test_a_task_of_an_unknown_codec_waits_for_the_time_out_too(tmp_path: Path) -> None:
    """Only the delays that workers have given it count, and its codec still reads it (U12)."""

    class Newer:
        name, dumps, loads = "newer", staticmethod(JSON.dumps), staticmethod(JSON.loads)

    clock = ManualClock(START)
    with Disk(tmp_path, codec=Newer()) as disk:
        disk.add_task(7)
    for seconds, waiting in (9000, [7]), (200, [7]), (200, []):
        clock.move(seconds)
        with Queue(Disk(tmp_path), Limits(unloadable_timeout=2), clock=clock) as queue:
            queue.run(until_idle=True)
        with Disk(tmp_path, codec=Newer()) as disk:
            assert [task for _, task, _ in disk.pending_tasks()] == waiting
    with Disk(tmp_path) as disk:
        assert [dead.context for dead in disk.list_dead_tasks()] == [Undecodable("newer", b"7")]


@pytest.mark.parametrize("fields", [b":0", b"%41:0", b"\xed\xa0\x80\xed\xb0\x80:0", b"a:nan"])
def test_a_line_with_an_invalid_id_or_time_stops_no_other_task(
    tmp_path: Path, fields: bytes
) -> None:
    """The line stays in the log, and is reported (D39)."""
    tasks, ran = Registry(), list[int]()
    work = tasks.task(name="?")(lambda: ran.append(1))
    with Queue(Disk(tmp_path), registry=tasks) as queue:
        queue.enqueue(work)
    [log], line = tmp_path.glob("deferred-0-*"), seal(b"add:%b:%b" % (fields, JSON.dumps(JOB)))
    log.write_bytes(line + log.read_bytes())
    with Queue(Disk(tmp_path), registry=tasks) as queue:
        queue.run(until_idle=True)
        assert ran == [1] and queue.stats()["wal_lines_skipped"] == 1
    assert line in next(tmp_path.glob("deferred-0-*")).read_bytes()


@pytest.mark.parametrize("app", ["seven"], indirect=True)
def test_a_backend_that_returns_an_empty_id_stops_no_other_task(app: App) -> None:
    backend = app.backend()
    backend.pending_tasks = lambda: [("", JOB, None), ("sound", JOB, None)]
    app.tasks.task(name="?")(lambda: None)
    with Queue(backend, registry=app.tasks) as queue:
        queue.run(until_idle=True)
        assert queue.stats()["queue_completed"] == 1


@pytest.mark.parametrize(
    ("app", "is_coroutine"),
    [("memory", False), ("aio-disk", False), ("aio-disk", True)],
    indirect=["app"],
)
@pytest.mark.parametrize("max_retries", [0, 1])
@pytest.mark.usefixtures("without_collector")
def test_a_failed_run_keeps_none_of_its_variables(
    app: App, is_coroutine: bool, max_retries: int
) -> None:
    """The next run finds them freed without the collector, although pytest keeps the log."""
    variables, alive = weakref.WeakSet[threading.Event](), list[int]()

    def function() -> None:
        alive.append(len(variables))
        variables.add(variable := threading.Event())
        try:
            raise KeyError
        except KeyError as error:
            last = error  # This variable makes a cycle with its own traceback.
        raise ValueError(bool(variable), repr(last))

    async def coroutine() -> None:
        function()

    declare = app.tasks.task(max_retries=max_retries, retry_in={ValueError: 0})
    task, queue = declare(coroutine if is_coroutine else function), app.queue(ONE)
    queue.enqueue(task)
    queue.enqueue(task)
    queue.run(until_idle=True)
    assert alive == [0] * 2 * (1 + max_retries)
    assert all("in function" in dead.traceback for dead in app.backend().list_dead_tasks())


@pytest.fixture
def without_collector() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


@pytest.mark.usefixtures("without_collector")
@pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning")
@pytest.mark.parametrize("app", ["aio-disk"], indirect=True)
def test_a_failed_coroutine_keeps_no_lock_from_the_next(
    app: App, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.CRITICAL, "lychgate.queue")  # pytest would keep the errors.

    @app.tasks.task(name="work", max_retries=0)
    async def work() -> None:
        file = (tmp_path / "own").open("w")
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        raise ValueError

    queue = app.queue(ONE)
    queue.enqueue_many([TaskCall(work)] * 3)
    queue.run(until_idle=True)
    assert app.dead() == [("work", "ValueError")] * 3


@pytest.mark.usefixtures("without_collector")
@pytest.mark.parametrize("app", ["memory"], indirect=True)
def test_a_failure_leaves_the_traceback_and_the_collector_to_the_application(app: App) -> None:
    error = ValueError()
    collections = gc.get_stats()

    @app.tasks.task
    def work() -> None:
        raise error

    queue = app.queue(ONE)
    queue.enqueue(work)
    queue.run(until_idle=True)
    assert traceback.extract_tb(error.__traceback__)[-1].name == "work"
    assert gc.get_stats() == collections


@pytest.mark.parametrize("app", ["memory"], indirect=True)
def test_an_annotation_may_name_what_only_the_type_checker_imports(app: App) -> None:
    """This module's own annotations are strings, so the task is compiled apart from it."""
    annotation = "Order" if sys.version_info >= (3, 14) else "'Order'"
    source = f"def send(order: {annotation}) -> f'nothing for {{__name__}}': raise KeyError"
    module: dict[str, Any] = {"__name__": __name__}
    exec(compile(source, "shop.py", "exec", dont_inherit=True), module)

    queue = app.queue(ONE)
    queue.enqueue(app.tasks.task(name="send", max_retries=0)(module["send"]), 7)
    queue.run(until_idle=True)
    assert app.dead() == [("send", "KeyError")]


@pytest.mark.parametrize("app", ["memory"], indirect=True)
@pytest.mark.parametrize("has_hook", [False, True])
def test_an_error_that_is_frozen_keeps_its_class(app: App, has_hook: bool) -> None:
    @contextmanager
    def hook(current: object) -> Iterator[None]:
        yield

    @dataclass(frozen=True)
    class Declined(Exception):
        code: str

    @app.tasks.task(name="charge", retry_in={Declined: None})
    def charge() -> None:
        raise Declined("stolen")

    queue = app.queue(ONE, around_run=hook if has_hook else None)
    queue.enqueue(charge)
    queue.run(until_idle=True)
    [(_, error_class)] = app.dead()
    assert error_class.endswith("Declined")


@pytest.mark.usefixtures("without_collector")
@pytest.mark.parametrize("app", ["memory"], indirect=True)
@pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning")
def test_a_frozen_error_keeps_no_lock_from_the_next_task(app: App, tmp_path: Path) -> None:
    @contextmanager
    def timed() -> Iterator[None]:
        yield

    @dataclass(frozen=True)
    class Declined(Exception):
        code: str

    def charge() -> None:
        with timed():
            raise Declined("stolen")

    @app.tasks.task(name="work", max_retries=0)
    def work() -> None:
        file = (tmp_path / "own").open("w")
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        try:
            charge()
        except Exception as error:
            last = error  # The error and this frame now refer to each other.
        raise last

    queue = app.queue(ONE)
    queue.enqueue_many([TaskCall(work)] * 2)
    queue.run(until_idle=True)
    assert [error_class.split(".")[-1] for _, error_class in app.dead()] == ["Declined"] * 2


@pytest.mark.usefixtures("without_collector")
@pytest.mark.parametrize("app", ["sqlite"], indirect=True)
@pytest.mark.filterwarnings("ignore:unclosed database:ResourceWarning")
def test_the_store_frees_a_transaction_that_a_task_has_left_open(
    app: App, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lychgate.sql.sqlite.BUSY_MS", 100)

    @app.tasks.task(name="work", max_retries=0)
    def work() -> None:
        connection = sqlite3.connect(tmp_path / "tasks.db")
        connection.execute("BEGIN IMMEDIATE")
        raise ValueError

    queue = app.queue(Limits(1, store_timeout=60))
    queue.enqueue(work)
    queue.run(until_idle=True)
    assert app.dead() == [("work", "ValueError")]


@pytest.mark.parametrize("app", ["memory"], indirect=True)
def test_a_function_that_returns_a_coroutine_fails_alone(app: App) -> None:
    faulty = app.tasks.task(name="faulty", max_retries=0)(lambda: asyncio.sleep(0))
    sound = app.tasks.task(name="sound")(lambda: None)

    queue = app.queue(ONE)
    queue.enqueue_many([TaskCall(faulty), TaskCall(sound)])
    queue.run(until_idle=True)
    assert app.dead() == [("faulty", "lychgate.UnrunnableResult")]
    assert queue.stats()["queue_completed"] == 1


@pytest.mark.parametrize("app", ["memory"], indirect=True)
def test_an_exit_in_a_retry_policy_does_not_end_the_worker(app: App) -> None:
    work = app.tasks.task(name="work", retry_in={Exception: sys.exit})(lambda: 1 / 0)

    queue = app.queue(ONE)
    queue.enqueue(work)
    queue.run(until_idle=True)
    assert queue.stats()["queue_retried"] == 1


def test_an_error_that_python_cannot_format_does_not_end_the_worker(
    app: App, caplog: pytest.LogCaptureFixture
) -> None:
    class ApiError(Exception):
        def __getattr__(self, name: str) -> object:
            return self.args[0][name]

    @app.tasks.task(max_retries=0)
    def work() -> None:
        raise ApiError({"status": 503})

    queue = app.queue(ONE)
    queue.enqueue(work)
    queue.run(until_idle=True)
    assert len(app.dead()) == 1
    assert "raise ApiError" in caplog.text


def test_a_dead_task_keeps_the_causes_of_an_exception_group(app: App) -> None:
    def charge() -> Exception:
        try:
            raise OSError("no bank")
        except OSError as error:
            return error

    @app.tasks.task(max_retries=0)
    def work() -> None:
        raise ExceptionGroup("outer", [ExceptionGroup("inner", [charge()]), KeyError(7)])

    queue = app.queue(ONE)
    queue.enqueue(work)
    queue.run(until_idle=True)
    [dead] = app.backend().list_dead_tasks()
    assert dead.error_message == "outer (2 sub-exceptions); OSError: no bank; KeyError: 7"
    assert dead.error_class == "ExceptionGroup" and "in charge" in dead.traceback


def test_the_blocking_worker_rejects_coroutines_and_keeps_them() -> None:
    tasks, memory = Registry(), Memory()

    async def work() -> None: ...

    declared = tasks.task(max_retries=0)(work)
    with Queue(memory, registry=tasks) as queue:
        queue.enqueue(declared)
        stored = memory.pending_tasks()
        with pytest.raises(ConfigError, match="aio.Queue"):
            queue.run(until_idle=True)
    assert memory.list_dead_tasks() == [] and memory.pending_tasks() == stored


@pytest.mark.parametrize(
    "start", ["shop/jobs.py", "-m shop.jobs", "-m cProfile -o profile shop/jobs.py"]
)
def test_a_script_gives_its_tasks_the_names_that_an_import_does(tmp_path: Path, start: str) -> None:
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/__init__.py").touch()
    (tmp_path / "shop/jobs.py").write_text("""
import sys
from lychgate.queue.task import Task, registry

class Resize(Task):
    def run(self): ...

print(registry.declared(Resize).name)
sys.path.insert(0, "")
import shop.jobs
""")
    output = subprocess.check_output([sys.executable, *start.split()], cwd=tmp_path, text=True)
    assert output.split() == ["shop.jobs.Resize"] * 2


def test_a_task_without_a_file_needs_a_name() -> None:
    with pytest.raises(ConfigError, match="needs a name"):
        Registry().task(eval("lambda: None", {"__name__": "__main__"}))


def test_a_worker_that_outlives_the_main_thread_blames_no_task(tmp_path: Path) -> None:
    """Python then refuses to give work to any pool of threads."""
    program = """
import asyncio, threading, lychgate
queue = lychgate.Queue(lychgate.Disk("."), lychgate.Limits(concurrency=1))

@lychgate.task(name="work", max_retries=0)
def work():
    threading.main_thread().join()
    asyncio.run(asyncio.to_thread(print))

queue.enqueue(work)
import concurrent.futures.thread
threading.Thread(target=queue.run, kwargs={"until_idle": True, "signals": False}).start()
"""
    command = [sys.executable, "-c", program]
    subprocess.run(command, cwd=tmp_path, timeout=PATIENCE_S, capture_output=True, check=True)
    with Disk(tmp_path) as disk:
        assert disk.list_dead_tasks() == [] and len(disk.pending_tasks()) == 1


def test_enqueue_waits_for_no_room_by_default() -> None:
    """A web request must not fail because the workers are down (U5)."""
    tasks = Registry()
    work = tasks.task(lambda: None)
    with Queue(Memory(), Limits(enqueue_timeout=0), registry=tasks) as queue:
        queue.enqueue_many([TaskCall(work)] * 10_001)
        assert queue.enqueue(work)


def test_all_threads_are_used_and_no_more(app: App) -> None:
    """The barrier opens only when three tasks run at the same time (U9)."""
    three, running = threading.Barrier(3, timeout=PATIENCE_S), list[int]()
    places = threading.Semaphore(3)

    @app.tasks.task(max_retries=0)
    def work() -> None:
        assert places.acquire(blocking=False)
        running.append(three.wait())
        places.release()

    queue = app.queue(Limits(concurrency=3))
    for _ in range(9):
        queue.enqueue(work)
    queue.run(until_idle=True)
    assert len(running) == 9 and app.dead() == []


def test_stop_leaves_the_rest_to_the_next_worker(app: App) -> None:
    """A stopped queue can still enqueue, but a closed one cannot (U9)."""
    ran: list[int] = []

    @app.tasks.task
    def work(number: int) -> None:
        first.stop()
        ran.append(number)

    first = app.queue(ONE)
    first.enqueue(work, 0)
    first.enqueue(work, 1)
    first.run()
    assert ran == [0]
    with pytest.raises(QueueClosed):
        first.run()
    first.enqueue(work, 2)
    first.close()
    with pytest.raises(QueueClosed):
        first.enqueue(work, 3)
    app.queue(ONE).run(until_idle=True)
    assert ran == [0, 1, 2]


def test_a_queue_runs_once_at_a_time_and_closes_its_backend_once() -> None:
    """The task runs although `Nil` stores nothing (U9, D1, D4)."""
    tasks, nil, raised = Registry(), Nil(), list[object]()

    @tasks.task
    def work() -> None:
        raised.append(pytest.raises(QueueBusy, queue.run))

    with mock.patch.object(nil, "close") as close, Queue(nil, registry=tasks) as queue:
        queue.enqueue(work)
        queue.run(until_idle=True)
        queue.close()
    assert len(raised) == close.call_count == queue.stats()["queue_completed"] == 1


@pytest.mark.parametrize("app", ["seven"], indirect=True)
def test_a_backend_that_a_queue_cannot_use_is_rejected(app: App) -> None:
    """The message says what the backend lacks (D2)."""
    backend = app.backend()
    del backend.add_dead_task
    with pytest.raises(ConfigError, match="lacks .*add_dead_task"):
        Queue(backend)


@pytest.mark.parametrize("app", ["seven"], indirect=True)
def test_a_worker_that_cannot_read_its_store_is_not_idle(app: App) -> None:
    """`run(until_idle=True)` must raise, or its caller would believe that all tasks have run.

    See requirement F2.
    """
    backend = app.backend()
    backend.pending_tasks = mock.Mock(side_effect=OSError("the disk is gone"))
    with pytest.raises(StoreUnavailable, match="the disk is gone"):
        Queue(backend, Limits(store_timeout=0)).run(until_idle=True)


@pytest.mark.parametrize("app", ["aio-disk"], indirect=True)
def test_the_hook_surrounds_each_run_in_a_fresh_context(app: App) -> None:
    """The hook sees the task's error, and no task sees the context variables of an earlier one.

    See requirement U9.
    """
    tenant, events = ContextVar("tenant", default="nobody"), list[object]()

    @contextmanager
    def around_run(run: Current) -> Iterator[None]:
        events.append((run.task_id, tenant.get()))
        tenant.set(run.task_id)
        try:
            yield
        except ValueError as error:
            raise KeyError from error

    @app.tasks.task(name="plain", max_retries=0)
    def plain() -> None:
        events.append(tenant.get())

    @app.tasks.task(name="coroutine", max_retries=0)
    async def coroutine() -> None:
        events.append(tenant.get())
        raise ValueError

    queue = app.queue(ONE, around_run=around_run)
    first, second = queue.enqueue(plain), queue.enqueue(coroutine)
    queue.run(until_idle=True)
    assert events == [(first, "nobody"), first, (second, "nobody"), second]
    assert app.dead() == [("coroutine", "KeyError")]


@pytest.mark.parametrize("app", ["aio-disk"], indirect=True)
def test_a_coroutine_is_cancelled_at_its_own_time_limit(app: App) -> None:
    """The worker goes on, and a task's own TimeoutError keeps its class (U21)."""

    @app.tasks.task(name="slow", max_retries=0, time_limit=0.01)
    async def slow() -> None:
        await asyncio.sleep(PATIENCE_S)

    @app.tasks.task(name="impatient", max_retries=0, time_limit=PATIENCE_S)
    async def impatient() -> None:
        raise TimeoutError

    queue = app.queue(ONE)
    queue.enqueue(slow)
    queue.enqueue(impatient)
    queue.run(until_idle=True)
    assert app.dead() == [("slow", "lychgate.TimeLimitExceeded"), ("impatient", "TimeoutError")]


def test_a_plain_function_cannot_have_a_time_limit() -> None:
    """Python cannot end its thread, so the limit would be a false promise (U21)."""
    with pytest.raises(ConfigError, match="cannot end a thread"):
        Registry().task(time_limit=1)(lambda: None)
    with pytest.raises(ConfigError, match="cannot end a thread"):

        class Upload(Task, registry=Registry()):
            time_limit = 1

            def run(self) -> None: ...


@pytest.mark.parametrize("app", ["memory"], indirect=True)
def test_a_worker_logs_what_it_does(app: App, caplog: pytest.LogCaptureFixture) -> None:
    """A retry is a warning and a dead task is an error, and both have a traceback (U9)."""
    parse = app.tasks.task(name="parse", max_retries=1, retry_in={ValueError: 0})(lambda s: int(s))
    caplog.set_level(logging.INFO, "lychgate.queue")
    queue = app.queue(ONE, clock=app.clock)
    good, bad = queue.enqueue(parse, "1"), queue.enqueue(parse, "one")
    queue.run(until_idle=True)
    assert [(it.levelname, it.getMessage(), bool(it.exc_info)) for it in caplog.records] == [
        ("INFO", "This process runs tasks from now on.", False),
        ("INFO", f"Task {good} (parse) ran in 0.000 s.", False),
        ("WARNING", f"Task {bad} (parse) failed, and will run again in 0.0 s.", True),
        ("ERROR", f"Task {bad} (parse) failed, and has no retry left.", True),
        ("INFO", "This process runs no more tasks.", False),
    ]


@pytest.mark.parametrize("app", ["memory", "disk", "sqlite", "seven"], indirect=True)
def test_a_task_that_runs_has_no_age(app: App) -> None:
    """A long run must not raise the alarm that is meant for a missing worker (U17)."""
    depths: list[Any] = []
    look = app.tasks.task(name="look")(lambda: depths.append(app.queue().depth()))
    queue = app.queue()
    queue.enqueue(look)
    queue.enqueue(look, delay=3600)
    before = queue.depth()
    queue.run(until_idle=True)
    assert before[:2] == (2, 1) and before.oldest_s >= 0
    assert depths == [(2, 1, None)] and queue.depth() == (1, 0, None)


def test_a_task_with_a_chosen_id_has_an_age(app: App) -> None:
    """An id that the caller has chosen does not contain the time when the task was added (U17)."""
    app.backend().add_task(JOB, None, "order-7")
    depth = app.queue().depth()
    assert depth[:2] == (1, 1) and 0 <= depth.oldest_s < 3600


@pytest.mark.parametrize("caller", ["a task", "a signal handler"])
def test_close_does_not_wait_for_the_run_that_it_is_part_of(tmp_path: Path, caller: str) -> None:
    program = f"""
import os, signal, lychgate
queue = lychgate.Queue(disk := lychgate.Disk("store"), lychgate.Limits(grace=3600))
signal.signal(signal.SIGTERM, lambda *_: queue.close())

@lychgate.task(name="end")
def end():
    queue.close() if {caller == "a task"} else os.kill(os.getpid(), signal.SIGTERM)

queue.enqueue(end)
queue.run()
try:
    disk.pending_tasks()
except lychgate.ClosedError:
    print("closed", queue.depth().waiting)
"""
    command = [sys.executable, "-c", program]
    assert subprocess.check_output(command, cwd=tmp_path, timeout=PATIENCE_S) == b"closed 0\n"


def test_a_child_of_a_fork_in_c_does_not_keep_its_parents_log_locked(tmp_path: Path) -> None:
    program = """
import ctypes, os, lychgate
disk = lychgate.Disk("store")
disk.add_task("parent's")
reader, writer = os.pipe()
if ctypes.PyDLL(None).fork() == 0:
    os.read(reader, 1)
    print(len(disk.pending_tasks()), flush=True)
    os._exit(0)
disk.close()
os.write(writer, b".")
os.wait()
"""
    command = [sys.executable, "-c", program]
    assert subprocess.check_output(command, cwd=tmp_path, timeout=PATIENCE_S) == b"1\n"
