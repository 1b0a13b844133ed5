"""Hypothesis runs several backends on one directory, with injected errors, kills and restarts.

The machine tracks what callers may rely on: ids that must be in the store, ids that must not, and
ids whose state is unknown (D17, W3, F2). Here a process dies only between two calls. The
tests of test_disk_processes.py also kill it inside a call.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    Bundle,
    RuleBasedStateMachine,
    consumes,
    initialize,
    invariant,
    rule,
)

from engine.faults import ERRNOS, Fault, Store
from lychgate import LychgateError, StorageError
from lychgate.core import wal

WORKERS = 2


class Known:
    """The ids that a store certainly contains, and those that it may contain."""

    def __init__(self) -> None:
        self.there: set[str] = set()
        self.maybe: set[str] = set()

    def added(self, key: str) -> None:
        self.there.add(key)
        self.maybe.discard(key)

    def removed(self, key: str) -> None:
        self.there.discard(key)
        self.maybe.discard(key)

    def unclear(self, key: str) -> None:
        self.there.discard(key)
        self.maybe.add(key)

    def fits(self, found: set[str]) -> bool:
        return self.there <= found <= self.there | self.maybe


class DiskMachine(RuleBasedStateMachine):
    """Each of two workers sees only the tasks that it owns, and both see all dead tasks."""

    tasks: Bundle[tuple[int, str]] = Bundle("tasks")
    dead: Bundle[str] = Bundle("dead")
    workers = st.integers(0, WORKERS - 1)

    def __init__(self) -> None:
        super().__init__()
        self.rotate = wal.ROTATE_BYTES
        wal.ROTATE_BYTES = 500
        self.path = Path(tempfile.mkdtemp(prefix="pytest-disk-machine-"))
        self.stores = [Store(self.path, frequency=1000).open() for _ in range(WORKERS)]
        self.known = [Known() for _ in range(WORKERS)]
        self.dead_tasks = Known()
        self.count = 0

    def teardown(self) -> None:
        for store in self.stores:
            store.kill()
        shutil.rmtree(self.path)
        wal.ROTATE_BYTES = self.rotate

    def key(self) -> str:
        self.count += 1
        return f"k:{self.count}"

    @initialize()
    def begin(self) -> None:
        for store in self.stores:
            store.fs.arm(None)

    @rule(target=tasks, worker=workers)
    def add(self, worker: int) -> tuple[int, str]:
        key = self.key()
        known = self.known[worker]
        try:
            self.stores[worker].add("x" * 40, key)
            known.added(key)
        except StorageError as error:
            if not error.definite:
                known.unclear(key)
        return worker, key

    @rule(which=tasks)
    def remove(self, which: tuple[int, str]) -> None:
        worker, key = which
        known = self.known[worker]
        if key not in known.there | known.maybe:
            return  # Another worker has adopted the task, or it was removed.
        try:
            self.stores[worker].remove(key)
            known.removed(key)
        except StorageError as error:
            if not error.definite:
                known.unclear(key)

    @rule(target=dead, worker=workers)
    def add_dead(self, worker: int) -> str:
        key = self.key()
        try:
            self.stores[worker].add_dead(key, "x" * 40)
            self.dead_tasks.added(key)
        except StorageError as error:
            if not error.definite:
                self.dead_tasks.unclear(key)
        return key

    @rule(worker=workers, key=consumes(dead))
    def remove_dead(self, worker: int, key: str) -> None:
        try:
            found = self.stores[worker].remove_dead(key)
            assert found == (key in self.dead_tasks.there) or key in self.dead_tasks.maybe
            self.dead_tasks.removed(key)
        except StorageError as error:
            if not error.definite:
                self.dead_tasks.unclear(key)

    @rule(
        worker=workers,
        code=st.sampled_from(ERRNOS),
        first=st.integers(0, 20),
        count=st.sampled_from([1, 1, 2, 1000]),
    )
    def break_something(self, worker: int, code: int, first: int, count: int) -> None:
        self.stores[worker].fs.arm(Fault(first, OSError(code, os.strerror(code)), count=count))

    @rule(worker=workers)
    def repair(self, worker: int) -> None:
        self.stores[worker].fs.arm(None)

    @rule(worker=workers)
    def sync(self, worker: int) -> None:
        try:
            self.stores[worker].disk.sync()
        except StorageError:
            pass

    @rule(worker=workers, kill=st.booleans())
    def restart(self, worker: int, kill: bool) -> None:
        """Restart a worker. It adopts the logs that nobody owns, which are its own old ones."""
        store = self.stores[worker]
        if kill:
            store.kill()
        else:
            try:
                store.close()
            except LychgateError:
                pass
            assert not store.fs._fds
        self.stores[worker] = Store(self.path, frequency=1000).open()

    @rule(torn=st.binary(min_size=1, max_size=20).filter(lambda data: b"\n" not in data))
    def tear_dead_tail(self, torn: bytes) -> None:
        with open(self.stores[0].data_file(), "ab") as file:
            file.write(torn)

    @invariant()
    def everything_promised_is_there(self) -> None:
        for store, known in zip(self.stores, self.known, strict=True):
            fault, left = store.fs.fault, store.fs._left
            store.fs.arm(None)
            store.check_clean()
            pending = store.pending()
            assert len(pending) == len(set(pending))
            assert known.fits(set(pending)), (known.there, known.maybe, pending)
            assert self.dead_tasks.fits(set(store.dead()))
            store.fs.fault, store.fs._left = fault, left


TestDisk = DiskMachine.TestCase
TestDisk.settings = settings(max_examples=40, stateful_step_count=30, deadline=None)
