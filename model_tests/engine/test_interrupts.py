"""An interrupt such as Ctrl-C may arrive at any line, and leaves no lock held (D10, D15, F2)."""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

from lychgate import Disk, StorageError
from lychgate.delivery import DeliveryQueue
from lychgate.disk import os_fs
from lychgate_core.dead_letters import DeadLetters
from lychgate_core.lines import seal
from model_tests.engine.faults import Store, is_free, open_files, stop_after
from model_tests.harness.profiles import sweep_stride

pytestmark = pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")

LIVE, LOCK = "deferred-dead_tasks-0", "deferred-dead_tasks.lock"


class NoSync(os_fs.OsFs):
    """The real file system without fsync. Only a power cut could reveal the difference."""

    def fsync(self, fd: int) -> None:
        os.fstat(fd)

    def fsync_dir(self, path: str) -> None:
        os.stat(path)

    def sleep(self, seconds: float) -> None:
        """Return at once, so that a call soon gives up waiting for a lock."""


class Alarm(BaseException):
    """This stands for an exception that a signal handler raises."""


def interrupt(
    call: Callable[[], object], place: int, install: Callable[[Any], None], events: set[str]
) -> bool:
    """Raise `Alarm` at the engine's trace event number `place`.

    Return False if the call ends before that event.
    """
    seen = count()
    has_raised = False

    def hook(frame: FrameType, event: str, argument: object) -> object:
        nonlocal has_raised
        path = frame.f_code.co_filename
        # The real port has one mutex for the whole process. A line event can skip its release,
        # which no signal can, and later tests would then hang. So the port is interrupted only
        # where a signal could interrupt it.
        is_port_line = event == "line" and path.endswith(("posix.py", "os_fs.py"))
        # Python 3.15 reports the return of a lock's `__enter__`, but runs no handler there.
        is_entering = event == "c_return" and getattr(argument, "__name__") == "__enter__"
        if event in events and "/reference/lychgate" in path and not (is_port_line or is_entering):
            if next(seen) == place:
                has_raised = True
                raise Alarm
        return hook

    before = sys.gettrace() if install is sys.settrace else sys.getprofile()
    try:
        install(hook)
        # An Alarm at the end of an `except` block leaves its exception as the one being handled.
        # A generator has such a state of its own, so later tests do not inherit the exception.
        list(call() for _ in range(1))  # noqa: C400
    except Alarm:
        pass
    finally:
        install(before)
    assert sys.exception() is None
    return has_raised


DEAD_CALLS: dict[str, Callable[[DeadLetters, Disk], object]] = {
    "core prepare": lambda core, _: core.prepare(),
    "core add": lambda core, _: core.add(seal(b"new")),
    "core remove": lambda core, _: core.remove(lambda line: b'"b"' in line),
    "core snapshot": lambda core, _: core.snapshot(),
    "add": lambda _, disk: disk.add_dead_task("c", None, None, "Job", 1),
    "remove": lambda _, disk: disk.remove_dead_tasks(["b"]),
    "list": lambda _, disk: disk.list_dead_tasks(),
    "find": lambda _, disk: disk.find_dead_task("a"),
}


@pytest.mark.parametrize("is_clean", [True, False], ids=["clean", "dirty"])
@pytest.mark.parametrize("name", DEAD_CALLS)
def test_an_interrupt_at_any_line_leaves_the_lock_file_free(
    tmp_path: Path, name: str, is_clean: bool
) -> None:
    """That includes the lines at which a `with` block ends, whose clean-up is then skipped."""
    with Disk(tmp_path) as disk:
        for task_id in "ab":
            disk.add_dead_task(task_id, None, None, "Job", 1)
    live, flag = (tmp_path / LIVE).read_bytes(), (tmp_path / LOCK).read_bytes()
    for place in count(step=sweep_stride()):
        fs = NoSync()
        core = DeadLetters(fs, str(tmp_path / LIVE), str(tmp_path / LOCK))
        disk = Disk(tmp_path, fs=fs)
        (tmp_path / LIVE).write_bytes(live + b"torn")
        (tmp_path / LOCK).write_bytes(flag if is_clean else b"")
        has_raised = interrupt(lambda: DEAD_CALLS[name](core, disk), place, sys.settrace, {"line"})
        assert is_free(tmp_path / LOCK), f"the lock is held after an interrupt at line {place}"
        assert Disk(tmp_path, fs=fs).find_dead_task("a") is not None
        fs.close_all()
        if not has_raised:
            break
    assert place > 20  # The shortest call, `prepare` with a clean flag, runs 28 lines.


CALLS: dict[str, Callable[[Disk], object]] = {
    "add_dead_task": lambda disk: disk.add_dead_task("b", None, None, "Job", 1),
    "remove_dead_tasks": lambda disk: disk.remove_dead_tasks(["b"]),
    "list_dead_tasks": lambda disk: disk.list_dead_tasks(),
    "add_task": lambda disk: disk.add_task(1, None, "b"),
    "remove_task": lambda disk: disk.remove_task("b"),
    "pending_tasks": lambda disk: disk.pending_tasks(),
}


@pytest.mark.skipif(
    sys.version_info[:2] == (3, 14),
    reason="in Python 3.14, a signal can make `with` keep its lock; "
    "see docs/how-to/task-queue.md, or use 3.15",
)
@pytest.mark.parametrize("name", CALLS)
def test_all_threads_can_go_on_after_a_signal(tmp_path: Path, name: str) -> None:
    """CPython runs a handler when a Python function begins, and when a C function has returned."""
    disk = Disk(tmp_path, fsync_frequency=0, fs=NoSync())
    disk.add_task(1, None, "a")
    disk.add_dead_task("a", None, None, "Job", 1)
    finished: list[None] = []

    def use() -> None:
        for call in ("remove_dead_tasks", "add_dead_task", "add_task"):
            CALLS[call](disk)
        finished.append(None)

    use()
    for place in count(step=sweep_stride()):
        if not interrupt(lambda: CALLS[name](disk), place, sys.setprofile, {"call", "c_return"}):
            break
        finished.clear()
        other = threading.Thread(target=use, daemon=True)
        other.start()
        other.join(30)
        use()
        assert len(finished) == 2, f"another thread hangs after an interrupt at place {place}"
    disk.close()
    with Disk(tmp_path) as again:
        assert (
            place > 20
            and again.find_dead_task("a")
            and "a" in [task[0] for task in again.pending_tasks()]
        )


@pytest.mark.parametrize("name", ["add_task", "add_dead_task"])
def test_a_signal_handler_does_not_wait_for_the_call_that_it_has_interrupted(
    store: Store, name: str
) -> None:
    errors = []

    def handler() -> None:
        with pytest.raises(StorageError, match="let a signal handler set a flag") as raised:
            CALLS[name](store.disk)
        errors.append(raised.value.definite)

    stop_after(store.fs, "Write", handler)
    CALLS[name](store.disk)
    assert errors == [True] and store.pending() + store.dead() == ["b"]


LOG_CALLS: dict[str, Callable[[Disk], object]] = {
    "add another task": lambda disk: disk.add_task(2, None, "other"),
    "replace the task": lambda disk: disk.add_task(2, None, "own"),
    "remove another task": lambda disk: disk.remove_task("spare"),
    "adopt": lambda disk: disk.adopt_tasks(),
    "sync": lambda disk: disk.sync(),
    "close": lambda disk: disk.close(),
}


@pytest.mark.parametrize("name", LOG_CALLS)
def test_an_interrupt_at_any_line_loses_no_waiting_task(tmp_path: Path, name: str) -> None:
    """After an interrupt, `close` rewrites the log from memory, which must still be complete."""
    for place in count(step=sweep_stride()):
        fs = NoSync()
        disk, producer = (Disk(tmp_path / str(place), fs=fs) for _ in range(2))
        disk.add_task(1, None, "own")
        disk.add_task(1, None, "spare")
        producer.add_task(1, None, "orphaned")
        producer.close()
        has_raised = interrupt(lambda: LOG_CALLS[name](disk), place, sys.settrace, {"line"})
        with suppress(StorageError):  # A line event can skip clean-up that no real signal can.
            disk.close()
        fs.close_all()
        with Disk(tmp_path / str(place), fs=fs) as again:
            found = {task_id for task_id, _, _ in again.pending_tasks()}
        assert found >= {"own", "orphaned"}, f"an interrupt at line {place} has lost a task"
        if not has_raised:
            break
    assert place > 20


def test_a_rejected_close_leaves_the_store_open(store: Store) -> None:
    """The error says that nothing was changed, so the store must still take tasks."""

    def handler() -> None:
        with pytest.raises(StorageError, match="nothing was changed"):
            store.disk.close()

    stop_after(store.fs, "Write", handler)
    store.disk.add_task(1, None, "a")
    assert store.pending() == ["a"]


def _claim_and_retry(queue: DeliveryQueue) -> None:
    claim = queue.claim(1).claim
    assert claim is not None
    queue.retry(claim.sequence, 0)


QUEUE_CALLS: dict[str, Callable[[DeliveryQueue], object]] = {
    "enqueue with a compaction": lambda queue: queue.enqueue(b"new"),
    "claim and retry": _claim_and_retry,
    "recover": DeliveryQueue.recover,
    "close": DeliveryQueue.close,
}


@pytest.mark.parametrize("name", QUEUE_CALLS)
def test_an_interrupted_delivery_queue_is_poisoned_or_right(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    """Every item can still be claimed, and `close` frees the lock and the descriptors (L3, L11)."""
    monkeypatch.setattr(os, "fsync", lambda fd: None)
    seconds = count()
    options: dict[str, Any] = {"max_payload_bytes": 8, "segment_bytes": 400, "max_segments": 1}
    options["clock"] = lambda: next(seconds)
    descriptors = open_files().total()
    for place in count(step=sweep_stride()):
        queue = DeliveryQueue(tmp_path / str(place), **options)
        queue.enqueue(b"old")
        for _ in range(2):
            _claim_and_retry(queue)
        queue.claim(1)  # The log now has room for no further record.
        has_raised = interrupt(lambda: QUEUE_CALLS[name](queue), place, sys.settrace, {"line"})
        if queue._callers:  # A line event can skip a `finally` block, which no real signal can.
            assert not queue._is_changing
            queue._callers.clear()
        if name != "close":
            if queue.stats()["poisoned"]:
                queue.recover()
            claimed = [queue.claim(10**9).claim for _ in queue.items()]
            assert claimed and all(claimed), f"an interrupt at line {place} has hidden an item"
            items = queue.items()
            queue.recover()
            assert queue.items() == items, f"memory and disk differ after line {place}"
        queue.close()
        assert open_files().total() <= descriptors, f"line {place} leaks a descriptor"
        with DeliveryQueue(tmp_path / str(place), **options) as again:
            assert again.read(1).payload == b"old"
        if not has_raised:
            break
    assert place > 20


def test_an_interrupted_open_of_a_delivery_queue_frees_the_lock(tmp_path: Path) -> None:
    """The port stays alive here, so the garbage collector cannot free the lock for us (L3)."""
    for place in count(step=sweep_stride()):
        fs, path = NoSync(), tmp_path / str(place)
        has_raised = interrupt(lambda: DeliveryQueue(path, fs=fs), place, sys.settrace, {"line"})
        if not has_raised:
            break
        DeliveryQueue(path, fs=fs).close()
        fs.close_all()
    assert place > 20
