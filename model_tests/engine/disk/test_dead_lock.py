"""Test how callers take, wait for and release the dead-letter lock.

See requirements D13 to D15, D19, D23, D24 and D32.
"""

from __future__ import annotations

import errno
import os
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest

from lychgate import ClosedError, DeadTasksLockTimeout, Disk, StorageError
from lychgate.disk.os_fs import OsFs
from lychgate_core import lock
from lychgate_core.fs import OpenMode
from model_tests.engine.faults import Fault, Store, is_free, no_leak, stop_after


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a caller give up on the lock after three attempts."""
    monkeypatch.setattr(lock, "ATTEMPTS_MAX", 3)
    monkeypatch.setattr(lock, "FIRST_PAUSE_SECONDS", 0.001)


@contextmanager
def held_by_another(path: Path) -> Iterator[None]:
    """Hold the lock through a separate open file description, as another process would."""
    rival = OsFs()
    fd = rival.open(str(path), OpenMode.LOCK)
    assert rival.try_lock(fd)
    try:
        yield
    finally:
        rival.close_all()


# --- Waiting -------------------------------------------------------------------------------------


@pytest.mark.usefixtures("impatient")
def test_a_time_out_changes_nothing(store: Store) -> None:
    """Add, remove, list and find all give up after the same number of attempts (D14)."""
    store.add_dead("a")
    before = {path.name: path.read_bytes() for path in store.path.iterdir()}
    calls: list[Callable[[], object]] = [
        lambda: store.add_dead("b"),
        store.dead,
        lambda: store.remove_dead("a"),
        lambda: store.disk.find_dead_task("a"),
    ]
    with held_by_another(store.lock_file()):
        for call in calls:
            with pytest.raises(DeadTasksLockTimeout) as raised:
                call()
            assert raised.value.definite
    store.check_clean()
    assert before == {path.name: path.read_bytes() for path in store.path.iterdir()}
    assert store.stats()["lock_timeouts"] == 4
    store.add_dead("b")
    assert store.dead() == ["a", "b"]


class Rival:
    """This imitates another process, which holds the lock unless `is_free_at(seconds)` is true.

    Only sleeps advance its clock, and each sleep takes `late()` seconds longer than requested.
    """

    def __init__(
        self,
        store: Store,
        patch: pytest.MonkeyPatch,
        is_free_at: Callable[[float], bool],
        late: Callable[[], float],
    ) -> None:
        self.seconds, try_lock = 0.0, store.fs.try_lock

        def sleep(seconds: float) -> None:
            self.seconds += seconds + late()

        patch.setattr(store.fs, "sleep", sleep)
        patch.setattr(store.fs, "elapsed", lambda: self.seconds)
        patch.setattr(store.fs, "try_lock", lambda fd: is_free_at(self.seconds) and try_lock(fd))


@pytest.mark.parametrize("late", [0.0, 0.02], ids=["idle", "busy"])
def test_a_call_waits_five_seconds(
    store: Store, monkeypatch: pytest.MonkeyPatch, late: float
) -> None:
    """The limit also holds on a busy machine, where each sleep takes longer than requested.

    See requirement D14.
    """
    rival = Rival(store, monkeypatch, lambda _: False, lambda: late)
    with pytest.raises(DeadTasksLockTimeout, match="for 5 s"):
        store.add_dead("a")
    assert 5 <= rival.seconds < 5.1


def test_a_stopped_process_tries_again(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    """The process was suspended for an hour in its first sleep, and the lock is now free (D14)."""
    Rival(store, monkeypatch, lambda seconds: seconds > 0, lambda: 3600)
    store.add_dead("a")


def test_a_busy_process_starves_no_other(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    """The other process frees the lock for only 0.1 ms between fsyncs that take 30 ms.

    With one attempt every 10 ms, every fifth call would time out (D14).
    """
    chance = Random(1)
    rival = Rival(store, monkeypatch, lambda at: at % 0.03 < 1e-4, lambda: chance.random() * 2e-4)
    for _ in range(30):
        rival.seconds = chance.random()
        store.dead()


@pytest.mark.usefixtures("impatient")
def test_opening_a_store_whose_lock_is_held(store: Store) -> None:
    """The store opens and finds its tasks, and leaves the dead-letter file to the lock's holder.

    See requirements D9 and D14.
    """
    store.add("task")
    store.close()
    with held_by_another(store.lock_file()):
        again = Store(store.path).open()
        assert len(again.pending()) == 1
    again.add_dead("a")
    assert again.dead() == ["a"]
    again.kill()


def test_a_lock_that_is_freed_in_time_is_taken(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The caller tries again after it has slept (D14)."""
    rival = OsFs()
    fd = rival.open(str(store.lock_file()), OpenMode.LOCK)
    assert rival.try_lock(fd)
    monkeypatch.setattr(store.fs, "sleep", lambda seconds: rival.close(fd))
    store.add_dead("a")
    assert store.trace.count("Lock") == 2 and store.dead() == ["a"]


def test_the_clean_up_after_a_kill_keeps_the_lock_file(store: Store) -> None:
    """A worker may have opened that file already, and must still exclude all others (D13)."""
    store.add_dead("a")
    store.temporary_file().write_bytes(b"half a copy")
    with store.data_file().open("ab") as data:
        data.write(b"half a record")
    store.kill()

    with store.lock_file().open("rb") as opened_before:
        again = Store(store.path).open()
        again.add_dead("b")
        assert again.remove_dead("a") == 1
        again.close()
        assert os.path.samestat(os.fstat(opened_before.fileno()), store.lock_file().stat())


# --- Threads and asyncio tasks -------------------------------------------------------------------


def test_threads_share_one_object(tmp_path: Path) -> None:
    """No record is lost, and no thread releases the lock of another (D15, D31)."""
    with no_leak(), Disk(tmp_path) as store:
        failures: list[BaseException] = []

        def work(worker: int) -> None:
            try:
                for n in range(5):
                    store.add_dead_task(f"{worker}-{n}", None, None, "Job", 1)
                    store.list_dead_tasks()
                    if n % 2:
                        assert store.remove_dead_tasks([f"{worker}-{n}"]) == 1
            except BaseException as error:
                failures.append(error)

        _in_threads(work, 4)
        assert not failures
        assert sorted(dead.task_id for dead in store.list_dead_tasks()) == sorted(
            f"{worker}-{n}" for worker in range(4) for n in (0, 2, 4)
        )


def _in_threads(work: Callable[[int], None], count: int) -> None:
    threads = [threading.Thread(target=work, args=[worker]) for worker in range(count)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


def test_a_thread_that_times_out_changes_nothing_and_frees_no_lock(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The machines simulate the locks among threads, so this test uses real ones (D14, D15)."""
    monkeypatch.setattr(lock, "WAIT_SECONDS", 0)
    store = Store(tmp_path).open()
    errors: list[BaseException | None] = []

    def call_from_another_thread() -> None:
        before = {path.name: path.read_bytes() for path in tmp_path.iterdir()}
        with ThreadPoolExecutor(1) as pool:
            errors.append(pool.submit(store.add_dead, "refused").exception())
            errors.append(pool.submit(store.remove_dead, "holder").exception())
            errors.append(pool.submit(store.dead).exception())
        assert not is_free(store.lock_file())
        assert before == {path.name: path.read_bytes() for path in tmp_path.iterdir()}

    with store.disk:
        stop_after(store.fs, "Write", call_from_another_thread)
        store.add_dead("holder")
        store.add_dead("later")
        assert store.dead() == ["holder", "later"]

    assert len(errors) == 3
    for error in errors:
        assert isinstance(error, DeadTasksLockTimeout) and error.definite
        assert "other threads" in str(error), "an earlier time-out has freed the holder's turn"


def test_several_objects_of_one_process(tmp_path: Path) -> None:
    """Each object opens the lock file for itself, so the objects exclude each other (D15, D31)."""
    stores = [Disk(tmp_path) for _ in range(3)]

    def work(worker: int) -> None:
        for n in range(4):
            stores[worker].add_dead_task(f"{worker}-{n}", None, None, "Job", 1)

    _in_threads(work, 3)
    for store in stores:
        assert len(store.list_dead_tasks()) == 12
    assert stores[0].remove_dead_tasks([f"1-{n}" for n in range(4)]) == 4
    assert stores[1].remove_dead_tasks(["1-0"]) == 0
    for store in stores:
        store.close()


def test_closing_twice_and_from_two_threads(tmp_path: Path) -> None:
    """`close` can be repeated, and every other call on a closed store is rejected (F2)."""
    with no_leak():
        store = Disk(tmp_path)
        store.add_task(1)
        _in_threads(lambda worker: store.close(), 3)
        store.close()
        calls: list[Callable[[], object]] = [
            lambda: store.add_task(1),
            lambda: store.remove_task("a"),
            store.pending_tasks,
            lambda: store.add_dead_task("a", None, None, "Job", 1),
            store.list_dead_tasks,
            lambda: store.find_dead_task("a"),
            lambda: store.remove_dead_tasks(["a"]),
            store.sync,
            lambda: store.tick(0.0),
        ]
        for call in calls:
            with pytest.raises(ClosedError):
                call()
        assert store.stats() == {}


# --- The lock file -------------------------------------------------------------------------------


@pytest.mark.parametrize("how", ["deleted", "replaced"])
def test_a_lock_file_that_is_gone_is_noticed(store: Store, how: str) -> None:
    """The store locks the new file.

    If the dirty flag was lost, it also rewrites the live file (D24).
    """
    store.add_dead("a")
    if how == "deleted":
        store.lock_file().unlink()
    else:
        (store.path / "new").write_bytes(store.lock_file().read_bytes())
        (store.path / "new").rename(store.lock_file())
    store.add_dead("b")
    assert ("Rename" in store.trace) == (how == "deleted")
    assert store.dead() == ["a", "b"]
    store.check_clean()


@pytest.mark.usefixtures("impatient")
def test_a_lock_file_that_is_replaced_again_and_again(store: Store) -> None:
    """The call times out instead of retrying forever (D24, D14)."""
    store.fs.is_named = lambda fd, path: False  # type: ignore[method-assign]  # It never matches.
    with pytest.raises(DeadTasksLockTimeout):
        store.add_dead("a")
    store.check_clean()


def test_a_link_in_place_of_the_lock_file_is_a_clear_error(store: Store) -> None:
    """The store does not follow the link (F3, D24)."""
    store.add_dead("a")
    store.lock_file().rename(store.path / "moved")
    store.lock_file().symlink_to("moved")
    with pytest.raises(StorageError, match="symlink is in the place of a file"):
        store.add_dead("b")
    assert is_free(store.path / "moved")
    store.lock_file().unlink()
    store.add_dead("b")
    assert store.dead() == ["a", "b"]


def test_a_directory_that_is_removed_and_created_again(store: Store) -> None:
    """Calls raise a clear error while the directory is missing, and then start an empty store.

    See requirement F3.
    """
    store.add_dead("a")
    store.path.rename(store.path.parent / "away")
    with pytest.raises(StorageError, match="create the directory again"):
        store.add_dead("b")
    store.check_clean()
    store.path.mkdir()
    store.add_dead("c")
    assert store.dead() == ["c"]


# --- Interrupts ----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("step", "late"),
    [
        ("try_lock", False),
        ("is_named", False),
        ("is_named", True),
        ("unlock", False),
        ("unlock", True),
    ],
)
@pytest.mark.parametrize("error", [KeyboardInterrupt(), OSError(errno.EIO, "io")], ids=repr)
def test_a_lock_is_free_after_a_failure_at_its_own_steps(
    store: Store, step: str, late: bool, error: BaseException
) -> None:
    """Taking, checking and releasing the lock may each fail, or be interrupted after the call (D10,
    F2).

    test_os_fs.py shows that `try_lock` itself releases the lock if it raises.
    """
    store.add_dead("a")
    store.fs.arm(Fault(0, error, only=step, late=late))
    if step == "unlock" and isinstance(error, OSError):
        store.add_dead("b")
    else:
        with pytest.raises((KeyboardInterrupt, StorageError)):
            store.add_dead("b")
    store.fs.arm(None)
    store.check_clean()
    store.add_dead("c")
    assert store.dead()[-1] == "c"


def test_a_handler_that_raises_while_waiting(store: Store) -> None:
    """A signal handler may raise during the wait, for example to enforce the caller's time-out.

    See requirements D14 and F2.
    """
    with held_by_another(store.lock_file()):
        store.fs.arm(Fault(0, TimeoutError("the caller's"), only="sleep"))
        with pytest.raises((TimeoutError, StorageError)):
            store.add_dead("a")
        store.fs.arm(None)
    store.check_clean()
    store.add_dead("b")
    assert store.dead() == ["b"]
