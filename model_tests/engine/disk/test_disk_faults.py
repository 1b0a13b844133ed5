"""Inject every kind of error into every step of every call of the disk backend.

In each case, these guarantees must hold (F2, D10, D17, D19, W9):
* The caller gets a typed error whose `definite` is right, unless the engine can recover by itself.
* No lock and no descriptor is left behind.
* No acknowledged change is lost, either at once or after a restart.
* The same call succeeds when the errors have stopped.

The quick profile tries only a sample of the steps.
"""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from lychgate import LychgateError, StorageError
from lychgate_conformance.linux.scratch import memory_directory
from lychgate_core import wal
from model_tests.engine.faults import ERRNOS, Fault, Store, no_leak
from model_tests.harness.profiles import sweep_stride

Call = Callable[[Store], object]

CALLS: dict[str, Call] = {
    "add": lambda store: store.add("new", "t-new"),
    "replace": lambda store: store.add("new", "t0"),
    "remove": lambda store: store.remove("t0"),
    "remove unknown": lambda store: store.remove("unknown"),
    "pending": lambda store: store.pending(),
    "add_dead": lambda store: store.add_dead("d-new"),
    "give_up": lambda store: store.disk.give_up("t1", 1, KeyError(), "shop.pay", 1),
    "dead": lambda store: store.dead(),
    "find": lambda store: store.disk.find_dead_task("d0"),
    "remove_dead": lambda store: store.remove_dead("d0"),
    "remove_dead unknown": lambda store: store.remove_dead("unknown"),
    "sync": lambda store: store.disk.sync(),
    "tick": lambda store: store.disk.tick(1e12),
    "close": lambda store: store.close(),
}


@dataclass
class Expected:
    """The ids that the store must contain, and those that it may contain."""

    tasks: set[str] = field(default_factory=lambda: {"t0", "t1", "t2"})
    dead: set[str] = field(default_factory=lambda: {"d0", "d1", "d2"})
    perhaps: set[str] = field(default_factory=set)
    twice: set[str] = field(default_factory=set)

    def did(self, call: str, definite: bool | None) -> None:
        """Record the outcome of a call. `definite` is None if the call has succeeded."""
        for name, ids, change in (
            ("add", self.tasks, "+t-new"),
            ("remove", self.tasks, "-t0"),
            ("add_dead", self.dead, "+d-new"),
            ("give_up", self.dead, "+t1"),
            ("give_up", self.tasks, "-t1"),
            ("remove_dead", self.dead, "-d0"),
        ):
            if name != call:
                continue
            if definite is None:
                (ids.add if change[0] == "+" else ids.discard)(change[1:])
                self.perhaps.discard(change[1:])
            elif not definite:
                self.perhaps.add(change[1:])
                ids.discard(change[1:])

    def check(self, store: Store) -> None:
        for found, ids in ((store.pending(), self.tasks), (store.dead(), self.dead)):
            once = [name for name in found if name not in self.twice]
            assert len(once) == len(set(once)), "nothing is there twice"
            assert set(found) - self.perhaps == ids


def populate(path: Path, torn: bool) -> Store:
    """Return a store with three tasks and three dead tasks. One of each predates a restart."""
    first = Store(path).open()
    first.add(0, "t0")
    first.add_dead("d0")
    first.close()
    store = Store(path).open()
    for n in (1, 2):
        store.add(n, f"t{n}")
        store.add_dead(f"d{n}")
    if torn:
        with open(store.data_file(), "ab") as file:
            file.write(b"torn")
    return store


def attempt(store: Store, call: str, expected: Expected) -> LychgateError | None:
    try:
        CALLS[call](store)
    except StorageError as error:
        expected.did(call, error.definite)
        return error
    expected.did(call, None)
    return None


def judge(store: Store, call: str, expected: Expected) -> None:
    """Stop injecting errors, and check the store before and after a restart."""
    store.fs.arm(None)
    store.check_clean()
    if call != "close":
        expected.check(store)
        # A repeated add or handoff writes a second record (D26).
        expected.twice |= {"d-new", "t1"}.intersection(store.dead())
        assert attempt(store, call, expected) is None
        expected.check(store)
        store.check_clean()
    store.kill()
    again = Store(store.path).open()
    expected.check(again)
    again.kill()


def steps_to_fail(tmp_path: Path, call: str, torn: bool) -> range:
    """Count the system calls of a call, and return the numbers of those that get a fault."""
    store = populate(tmp_path / "count", torn)
    store.fs.arm(None)
    CALLS[call](store)
    count = len(store.fs.calls)
    store.kill()
    return range(0, count, sweep_stride())


@contextlib.contextmanager
def prepared(path: Path, torn: bool) -> Iterator[Store]:
    with no_leak():
        store = populate(path, torn)
        yield store
        store.kill()
    shutil.rmtree(path)


@pytest.fixture
def tmp_path() -> Iterator[Path]:
    """Yield a directory in memory, because these tests create and delete thousands of stores."""
    path = memory_directory("lychgate-test-")
    yield path
    shutil.rmtree(path)


@pytest.fixture(params=["plenty", "tight"])
def tight(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> bool:
    """In the "tight" variant, every change rotates the WAL, and the dead-letter file is torn."""
    if request.param == "tight":
        monkeypatch.setattr(wal, "ROTATE_BYTES", 20)
    return bool(request.param == "tight")


@pytest.mark.parametrize("call", CALLS)
def test_one_step_fails(tmp_path: Path, call: str, tight: bool) -> None:
    """Each step fails once with each error of ERRNOS (F2)."""
    for step in steps_to_fail(tmp_path, call, tight):
        for code in ERRNOS:
            with prepared(tmp_path / f"{step}-{code}", tight) as store:
                expected = Expected()
                store.fs.arm(Fault(step, OSError(code, os.strerror(code))))
                error = attempt(store, call, expected)
                assert error is None or getattr(error, "errno") == code
                judge(store, call, expected)


@pytest.mark.parametrize("call", CALLS)
def test_everything_fails_from_a_step_on(tmp_path: Path, call: str, tight: bool) -> None:
    """The steps of the clean-up fail as well (F2)."""
    for step in steps_to_fail(tmp_path, call, tight):
        for code in ERRNOS[:2]:
            with prepared(tmp_path / f"{step}-{code}", tight) as store:
                expected = Expected()
                store.fs.arm(Fault(step, OSError(code, os.strerror(code)), count=10_000))
                attempt(store, call, expected)
                judge(store, call, expected)


@pytest.mark.parametrize("late", [False, True], ids=["before", "after"])
@pytest.mark.parametrize("call", CALLS)
def test_a_step_is_interrupted(tmp_path: Path, call: str, late: bool, tight: bool) -> None:
    """An interrupt arrives before or after a system call, so the change may have happened (F2,
    D10).

    `open` and `try_lock` undo their effect if they raise, as test_os_fs.py shows. This test
    therefore interrupts them only before the call.
    """
    for step in steps_to_fail(tmp_path, call, tight):
        with prepared(tmp_path / str(step), tight) as store:
            expected = Expected()
            store.fs.arm(Fault(step, KeyboardInterrupt(), late=late))
            if late:
                _never_late(store)
            with contextlib.suppress(KeyboardInterrupt):
                CALLS[call](store)
                pytest.fail("an interrupt is never swallowed")
            expected.did(call, False)
            judge(store, call, expected)


def _never_late(store: Store) -> None:
    due = store.fs._due

    def chosen(name: str) -> Fault | None:
        fault = due(name)
        if fault is not None and name in ("open", "try_lock"):
            fault.late = False
        return fault

    store.fs._due = chosen  # type: ignore[method-assign]  # This injects an error.


@pytest.mark.parametrize("code", ERRNOS[:2])
@pytest.mark.parametrize("count", [1, 10_000])
def test_opening_fails(tmp_path: Path, count: int, code: int) -> None:
    """No task is lost, whichever step of adopting a log or of healing the store fails (F2)."""
    step, finished = 0, False
    while not finished:
        path = tmp_path / str(step)
        with no_leak():
            old = populate(path, torn=True)
            old.kill()
            os.truncate(old.lock_file(), 0)
            store = Store(path)
            store.fs.arm(Fault(step, OSError(code, os.strerror(code)), count=count))
            try:
                store.open()
                finished = len(store.fs.calls) <= step
            except StorageError as error:
                assert error.errno == code
            store.kill()
            again = Store(path).open()
            Expected().check(again)
            again.kill()
        step += sweep_stride()
    assert step > 30


def test_an_existing_directory_is_not_assumed_to_be_durable(tmp_path: Path) -> None:
    """A failed open has created the directory.

    The next open must still fsync its parent (D22, F2).
    """
    path = tmp_path / "storage"
    error = OSError(errno.EIO, os.strerror(errno.EIO))
    for _ in range(2):
        store = Store(path)
        store.fs.arm(Fault(0, error, only="fsync_dir"))
        with pytest.raises(StorageError, match="creating the directory failed"):
            store.open()
        store.kill()
    Store(path).open().close()
    elsewhere = Store(path)
    elsewhere.fs.arm(Fault(0, OSError(errno.EACCES, "not ours"), only="fsync_dir"))
    elsewhere.open().close()
