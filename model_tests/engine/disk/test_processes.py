"""Real processes share one store, and fork, die and race (W2, W3, W13, D10, D23, D24, D31, D32)."""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from lychgate import Disk
from lychgate.disk.os_fs import OsFs
from lychgate_core.fs import OpenMode
from model_tests.engine.faults import FaultyFs, Store, is_free, no_leak, stop_after
from model_tests.harness.needs import needs_proc

pytestmark = pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")

WAIT_S_MAX = 30.0


def child(body: Callable[[], None]) -> int:
    """Fork a process that runs `body`, and return its pid. It exits with 7 if `body` returns."""
    pid = os.fork()
    if pid:
        return pid
    code = 3
    try:
        body()
        code = 7
    finally:
        os._exit(code)


def succeeded(*pids: int) -> bool:
    codes = [os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) for pid in pids]
    return codes == [7] * len(pids)


def add_dead(store: Disk, task_id: str) -> None:
    store.add_dead_task(task_id, None, ValueError("no"), "Job", 1)


def dead(store: Disk) -> list[str]:
    return [found.task_id for found in store.list_dead_tasks()]


@contextmanager
def killed_at(path: Path, call: Callable[[Store], object], last: str) -> Iterator[int]:
    """Pause a process after the step `last` of a call, and kill it when the block ends."""
    reading, writing = os.pipe()

    def wait() -> None:
        os.write(writing, b".")
        time.sleep(WAIT_S_MAX)

    def body() -> None:
        store = Store(path).open()
        stop_after(store.fs, last, wait)
        call(store)

    pid = child(body)
    os.close(writing)
    assert os.read(reading, 1) == b"."
    os.close(reading)
    try:
        yield pid
    finally:
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)


# --- Kills ---------------------------------------------------------------------------------------

STEPS = ["Lock", "Write", "SetFlag", "Fsync", "ClearFlag"]


@pytest.mark.parametrize("last", STEPS)
def test_a_killed_holder_frees_the_lock_and_the_store_is_healed(tmp_path: Path, last: str) -> None:
    """The kernel releases the lock, and the next change rewrites the file if the flag is dirty.

    See requirements D10 and D32.
    """
    with Disk(tmp_path) as store:
        add_dead(store, "a")
        with killed_at(tmp_path, lambda other: other.add_dead("b"), last):
            assert not is_free(tmp_path / "deferred-dead_tasks.lock")
        before = (tmp_path / "deferred-dead_tasks-0").stat().st_ino
        add_dead(store, "c")
        written = STEPS.index(last) >= STEPS.index("Write")
        assert dead(store) == (["a", "b", "c"] if written else ["a", "c"])
        is_healed = (tmp_path / "deferred-dead_tasks-0").stat().st_ino != before
        assert is_healed == (last in ("SetFlag", "Fsync"))


@pytest.mark.parametrize("last", ["CreateCopy", "Copy", "FsyncCopy", "Rename"])
def test_a_killed_compaction_loses_nothing(tmp_path: Path, last: str) -> None:
    """Readers see the old file or the new one, and the next removal deletes the temporary file.

    See requirements D12 and D18.
    """
    with Disk(tmp_path) as store:
        for name in "abc":
            add_dead(store, name)
        with killed_at(tmp_path, lambda other: other.remove_dead("a"), last):
            pass
        assert dead(store) == (["b", "c"] if last == "Rename" else ["a", "b", "c"])
        assert store.remove_dead_tasks(["a"]) == (0 if last == "Rename" else 1)
        assert dead(store) == ["b", "c"]
        assert not (tmp_path / "deferred-dead_tasks-0.tmp").exists()


def test_a_killed_process_leaves_its_tasks_to_the_next(tmp_path: Path) -> None:
    """Acknowledged tasks survive a kill even if they were never fsynced (W2, W3)."""
    reading, writing = os.pipe()

    def body() -> None:
        store = Disk(tmp_path, fsync_frequency=1000)
        for n in range(100):
            task_id = store.add_task(n)
            if n % 3:
                store.remove_task(task_id)
        os.write(writing, b".")
        time.sleep(WAIT_S_MAX)

    pid = child(body)
    assert os.read(reading, 1) == b"."
    with Disk(tmp_path) as store:
        assert store.pending_tasks() == []  # Their owner is still alive.
    os.kill(pid, signal.SIGKILL)
    os.waitpid(pid, 0)
    os.close(reading)
    os.close(writing)
    with Disk(tmp_path) as store:
        assert [task for _, task, _ in store.pending_tasks()] == list(range(0, 100, 3))


# --- Forks ---------------------------------------------------------------------------------------


def test_a_lock_held_at_fork_is_freed_by_the_parents_death(tmp_path: Path) -> None:
    """The lock is released although the child, which has a copy of the object, is still alive.

    See requirement D23.
    """
    with Disk(tmp_path) as store:
        add_dead(store, "a")
    told, telling = os.pipe()
    go, going = os.pipe()

    def fork_and_die() -> None:
        if os.fork() == 0:
            os.write(telling, b".")
            os.read(go, 1)
            os._exit(0)
        os._exit(7)

    def parent() -> None:
        store = Store(tmp_path).open()
        stop_after(store.fs, "Lock", fork_and_die)
        store.add_dead("b")

    pid = child(parent)
    assert succeeded(pid)
    assert os.read(told, 1) == b"."
    assert is_free(tmp_path / "deferred-dead_tasks.lock")
    os.write(going, b".")
    for fd in (told, telling, go, going):
        os.close(fd)


def test_a_child_uses_the_object_of_its_parent(tmp_path: Path) -> None:
    """The child shares no log, lock or buffer with the parent, which keeps working (W13, D23)."""
    with no_leak(), Disk(tmp_path) as store:
        mine = store.add_task("parent's")
        add_dead(store, "a")
        own = list(tmp_path.glob("deferred-0-*"))

        def body() -> None:
            assert store.pending_tasks() == []
            theirs = store.add_task("child's")
            add_dead(store, "b")
            store.remove_task(mine)  # The child does not know this task.
            assert [found[0] for found in store.pending_tasks()] == [theirs]
            assert dead(store) == ["a", "b"]
            store.close()

        before = own[0].read_bytes()
        assert succeeded(child(body), child(lambda: None))
        assert own[0].read_bytes() == before
        assert [task for _, task, _ in store.pending_tasks()] == ["parent's", "child's"]
        add_dead(store, "c")
        assert dead(store) == ["a", "b", "c"]
    with Disk(tmp_path) as store:
        assert sorted(str(task) for _, task, _ in store.pending_tasks()) == ["child's", "parent's"]


def test_a_child_that_leaves_by_the_with_block_does_the_parent_no_harm(tmp_path: Path) -> None:
    """`close` in the child does not close the parent's store (W13)."""
    with Disk(tmp_path) as store:
        task_id = store.add_task(1)
        pid = os.fork()
        if pid == 0:
            store.close()
            os._exit(7)
        assert succeeded(pid)
        assert not is_free(next(tmp_path.glob("deferred-0-*")))
        assert [found[0] for found in store.pending_tasks()] == [task_id]


@pytest.mark.parametrize("is_dead", [False, True])
def test_a_call_that_another_thread_makes_at_fork_does_not_stop_the_child(
    tmp_path: Path, is_dead: bool
) -> None:
    """That thread holds a lock in memory, and does not exist in the child to release it.

    See requirements W13 and D15.
    """
    fs, has_turn, forked = FaultyFs(), threading.Event(), threading.Event()
    with Disk(tmp_path, fs=fs) as store:

        def wait() -> None:
            has_turn.set()
            forked.wait(WAIT_S_MAX)

        def call() -> None:
            add_dead(store, "a") if is_dead else store.add_task(1)

        stop_after(fs, "Write", wait)
        thread = threading.Thread(target=call)
        thread.start()
        assert has_turn.wait(WAIT_S_MAX)
        pid = child(call)
        forked.set()
        thread.join()
        assert succeeded(pid)
        assert (len(dead(store)) if is_dead else store.depth().waiting) == 2


def test_forking_while_threads_work(tmp_path: Path) -> None:
    """Whenever the fork happens, the child can use the store, and the parent is unaffected.

    See requirements W13 and D23.
    """
    with Disk(tmp_path, fsync_frequency=1000) as store:
        stop, failures = threading.Event(), list[BaseException]()

        def work() -> None:
            try:
                while not stop.is_set():
                    store.remove_task(store.add_task(1))
                    store.list_dead_tasks()
            except BaseException as error:
                failures.append(error)

        threads = [threading.Thread(target=work) for _ in range(2)]
        for thread in threads:
            thread.start()

        def body() -> None:
            store.add_task("child's")
            add_dead(store, str(os.getpid()))

        try:
            assert all(succeeded(child(body)) for _ in range(8))
        finally:
            stop.set()
            for thread in threads:
                thread.join()
        assert not failures and len(dead(store)) == 8
    with Disk(tmp_path) as store:
        assert [task for _, task, _ in store.pending_tasks()] == ["child's"] * 8


# --- Races ---------------------------------------------------------------------------------------


def test_processes_share_one_dead_task_store(tmp_path: Path) -> None:
    """The store contains every acknowledged change, and nothing else (D13, D17, D31)."""
    Disk(tmp_path).close()

    def worker(number: int) -> Callable[[], None]:
        def body() -> None:
            with Disk(tmp_path) as store:
                for n in range(6):
                    add_dead(store, f"{number}-{n}")
                    if n % 2:
                        assert store.remove_dead_tasks([f"{number}-{n}", "unknown"]) == 1
                    assert f"{number}-0" in dead(store)

        return body

    assert succeeded(*[child(worker(number)) for number in range(3)])
    with Disk(tmp_path) as store:
        assert sorted(dead(store)) == [f"{w}-{n}" for w in range(3) for n in (0, 2, 4)]


def test_processes_that_start_together_share_the_files(tmp_path: Path) -> None:
    """Exactly one process adopts each file, so no task is duplicated (W2, W11)."""
    for n in range(5):

        def leave(n: int = n) -> None:
            store = Disk(tmp_path, fsync_frequency=1000)
            for k in range(4):
                store.add_task(f"{n}-{k}")

        assert succeeded(child(leave))
    reading, writing = os.pipe()
    go, going = os.pipe()

    def body() -> None:
        os.close(going)
        os.read(go, 1)
        store = Disk(tmp_path)
        found = " ".join(str(task) for _, task, _ in store.pending_tasks())
        os.write(writing, f"{found}\n".encode())
        os._exit(7)

    pids = [child(body) for _ in range(4)]
    os.close(going)
    assert succeeded(*pids)
    os.close(writing)
    os.close(go)
    with os.fdopen(reading) as lines:
        seen = [word for line in lines for word in line.split()]
    with Disk(tmp_path) as store:
        left = [str(task) for _, task, _ in store.pending_tasks()]
    assert set(left) == {f"{n}-{k}" for n in range(5) for k in range(4)}
    assert len(left) == 20 and set(seen) <= set(left)


@needs_proc
def test_an_unrelated_child_inherits_no_lock(tmp_path: Path) -> None:
    """A fork in C code runs none of Python's hooks, so `exec` must close the descriptors (D23)."""
    with Disk(tmp_path) as store:
        store.add_task(1)
        add_dead(store, "a")
        pid = os.posix_spawn("/bin/sleep", ["sleep", str(WAIT_S_MAX)], dict(os.environ))
    try:
        time.sleep(0)
        deadline = time.monotonic() + WAIT_S_MAX
        while _has_open(pid, tmp_path) and time.monotonic() < deadline:
            time.sleep(0.01)  # Wait until the child has called `exec`.
        assert not _has_open(pid, tmp_path)
    finally:
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)


def _has_open(pid: int, path: Path) -> bool:
    for name in os.listdir(f"/proc/{pid}/fd"):
        try:
            if os.readlink(f"/proc/{pid}/fd/{name}").startswith(str(path)):
                return True
        except OSError:
            continue
    return False


@pytest.mark.timed
def test_a_held_lock_is_waited_for_across_processes(tmp_path: Path) -> None:
    """A process waits for the lock, and takes it when another process releases it (D14)."""
    Disk(tmp_path).close()
    rival = OsFs()
    fd = rival.open(str(tmp_path / "deferred-dead_tasks.lock"), OpenMode.LOCK)
    assert rival.try_lock(fd)

    def body() -> None:
        with Disk(tmp_path) as store:
            add_dead(store, "a")

    pid = child(body)
    time.sleep(0.05)
    rival.close_all()
    assert succeeded(pid)
    with Disk(tmp_path) as store:
        assert dead(store) == ["a"]
