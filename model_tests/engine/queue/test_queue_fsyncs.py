"""On disk, an outcome and the next claim share one fsync, and both are durable before a run."""

from __future__ import annotations

import errno
import shutil
import threading
from collections import Counter
from contextlib import closing

import pytest

from lychgate import Disk, Limits, Queue, Registry, StorageError
from lychgate.backend import is_running
from lychgate.queue.backend_store import BackendStore
from lychgate.stats import Stats
from lychgate.store import Done, GiveBack, NewTask, Retry, Slot
from lychgate.testing import ManualClock
from lychgate.threads import OsThreads
from model_tests.engine.faults import Fault, FaultyFs
from model_tests.engine.queue_apps import PATIENCE_S, START

SLOT, OTHER_SLOT = Slot("worker", 0), Slot("worker", 1)


class SmallFs(FaultyFs):
    """Has no room for a claim of more than `room` bytes."""

    room = 10_000

    def append(self, fd, data):
        if any(len(line) > self.room and b"running" in line for line in data.splitlines()):
            raise OSError(errno.ENOSPC, "no room")
        return super().append(fd, data)


class NoThreads(OsThreads):
    """Starts no thread, so that no tick rewrites the log while a test looks at it."""

    def start(self, function, name):
        pass


@pytest.fixture
def fs():
    return SmallFs()


@pytest.fixture
def store(tmp_path, fs):
    """Yield a store with the due tasks a, b and c. Its clock stands, so no adoption becomes due."""
    disk = Disk(tmp_path / "store", fs=fs)
    with disk, closing(BackendStore(disk, ManualClock(START), NoThreads(), Stats())) as store:
        store.put([NewTask(name, {"name": name}, due) for due, name in enumerate("abc", 1)])
        yield store


def after_a_kill(tmp_path):
    """Return the tasks that a new process would find now, and whether each is stored as running."""
    copy = tmp_path / "copy"
    shutil.rmtree(copy, ignore_errors=True)
    shutil.copytree(tmp_path / "store", copy)
    with Disk(copy, fs=FaultyFs()) as disk:
        return {task_id: is_running(value) for task_id, value, _ in disk.pending_tasks()}


def test_a_busy_worker_needs_one_fsync_between_two_runs(tmp_path, fs):
    tasks = Registry()
    steps = []

    @tasks.task(name="note")
    def note():
        steps.append(fs.steps.copy())
        fs.steps.clear()

    disk = Disk(tmp_path, fs=fs)
    with Queue(disk, Limits(concurrency=1), registry=tasks, clock=ManualClock(START)) as queue:
        for _ in range(5):
            queue.enqueue(note)
        queue.run(until_idle=True)
    assert steps[1:] == [["Write", "Fsync"]] * 4


@pytest.mark.parametrize(
    ("outcome", "left"), [(Done(), {}), (Retry({"name": "again"}, 60), {"a": False})]
)
def test_one_write_stores_the_outcome_and_the_next_claim(tmp_path, fs, store, outcome, left):
    first = store.claim(SLOT)
    fs.steps.clear()
    was_held, second = store.finish_and_claim(first, outcome)

    assert (was_held, second.task_id, fs.steps) == (True, "b", ["Write", "Fsync"])
    assert after_a_kill(tmp_path) == {**left, "b": True, "c": False}


def test_a_task_that_is_given_back_keeps_its_place(store):
    first = store.claim(SLOT)
    _, second = store.finish_and_claim(first, GiveBack(first.value))
    assert second.task_id == "a"


@pytest.mark.parametrize("call", ["append", "fsync"])
def test_after_a_failure_the_slot_keeps_both_tasks(tmp_path, fs, store, call):
    first = store.claim(SLOT)
    fs.arm(Fault(0, OSError(errno.EIO, "injected"), only=call))
    with pytest.raises(StorageError):
        store.finish_and_claim(first, Done())
    assert store.backlog(10) == 3
    assert store.claim(OTHER_SLOT).task_id == "c"

    was_held, second = store.finish_and_claim(first, Done())
    assert (was_held, second.task_id, second.was_interrupted) == (True, "b", False)
    assert after_a_kill(tmp_path) == {"b": True, "c": True}


def test_a_next_task_without_room_does_not_hold_up_the_outcome(tmp_path, store):
    store.put([NewTask("b", {"name": "large" * SmallFs.room}, 2)])
    first = store.claim(SLOT)
    for _ in range(2):
        with pytest.raises(StorageError):
            store.finish_and_claim(first, Done())
    assert after_a_kill(tmp_path) == {"b": False, "c": False}


@pytest.mark.parametrize("fails", [False, True])
def test_a_failed_claim_after_a_stored_outcome_is_no_lost_claim(tmp_path, fails):
    tasks, errors = Registry(), []

    @tasks.task(name="work", max_retries=0)
    def work():
        errors.append(OSError(errno.EMFILE, "injected"))
        assert not fails

    class Exhausted(Disk):
        def add_task(self, task, publish_at=None, task_id=None):
            if errors:
                raise errors.pop()
            return super().add_task(task, publish_at, task_id)

    with Queue(Exhausted(tmp_path), Limits(concurrency=1), registry=tasks) as queue:
        queue.enqueue(work)
        queue.enqueue(work)
        queue.run(until_idle=True)
        stats = Counter(queue.stats())
    assert (stats["queue_store_errors"], stats["queue_claims_lost"]) == (1, 0)
    assert stats["queue_dead_lettered"] == 2 * fails


def test_an_outcome_does_not_wait_for_the_adoption_of_another_thread(tmp_path):
    is_adopting, is_removed = threading.Event(), threading.Event()

    class SlowToAdopt(Disk):
        def adopt_tasks(self):
            if first is not None and not is_adopting.is_set():
                is_adopting.set()
                waits.append(is_removed.wait(PATIENCE_S))
            return super().adopt_tasks()

        change_tasks = Disk.change_tasks  # The queue may use it despite our `remove_task`.

        def remove_task(self, task_id):
            super().remove_task(task_id)
            is_removed.set()

    first, waits = None, []
    disk = SlowToAdopt(tmp_path)
    with disk, closing(BackendStore(disk, ManualClock(START), NoThreads(), Stats())) as store:
        store.put([NewTask("a", {})])
        first = store.claim(SLOT)
        adopter = threading.Thread(target=store.claim, args=[OTHER_SLOT])
        adopter.start()
        assert is_adopting.wait(PATIENCE_S)
        assert store.finish_and_claim(first, Done()) == (True, None)
        adopter.join()
    assert waits == [True]


def subclassed(path, name, calls):
    def watched(self, *args, **kwargs):
        calls.append(args)
        return getattr(Disk, name)(self, *args, **kwargs)

    return type("Watching", (Disk,), {name: watched})(path)


def patched(path, name, calls):
    disk = Disk(path)
    method = getattr(disk, name)
    setattr(disk, name, lambda *args, **kwargs: calls.append(args) or method(*args, **kwargs))
    return disk


def wrapped(path, name, calls):
    """Return a wrapper that has one method of its own, and copies of all others."""
    inner = patched(path, name, calls)
    wrapper = type("Wrapper", (), {name: staticmethod(getattr(inner, name))})()
    for other in dir(Disk):
        if other != name and not other.startswith("_"):
            setattr(wrapper, other, getattr(inner, other))
    return wrapper


@pytest.mark.parametrize("watch", [subclassed, patched, wrapped])
@pytest.mark.parametrize(("name", "count"), [("add_task", 10), ("remove_task", 5)])
def test_the_queue_calls_a_method_that_the_program_has_replaced(tmp_path, watch, name, count):
    tasks, calls = Registry(), []
    work = tasks.task(name="work")(lambda: None)

    backend = watch(tmp_path, name, calls)
    with Queue(backend, Limits(concurrency=1), registry=tasks, clock=ManualClock(START)) as queue:
        for _ in range(5):
            queue.enqueue(work)
        queue.run(until_idle=True)
    assert len(calls) == count
