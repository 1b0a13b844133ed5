"""Real processes share one directory, and are killed between any two system calls.

Hypothesis interleaves the steps of three workers, and chooses where to kill them. The machine
tracks what callers may rely on: ids that must be found, ids that must not, and ids whose state is
unknown because the call that changed them was killed. A later read settles the unknown ones (D10,
D14, D16, D32, W2, W3, W12).
"""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from hypothesis import Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    precondition,
    rule,
    run_state_machine_as_test,
)

from engine.stepped import TIMED_OUT, Answer, NoSync, SteppedWorker
from lychgate.disk.backend import PREFIX
from lychgate.disk.names import is_wal_name
from lychgate.disk.os_fs import OsFs

pytestmark = pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")

WORKERS = 3
SLOTS = st.integers(0, WORKERS - 1)
EXAMPLES = int(os.environ.get("LYCHGATE_EXAMPLES", "100"))
"""Hypothesis tries this many examples. Set the variable for a longer run."""


@dataclass
class Known:
    """The ids that a store certainly contains, and those that it may contain."""

    there: set[str] = field(default_factory=set)
    maybe: set[str] = field(default_factory=set)

    def note(self, key: str, present: bool | None) -> None:
        self.there.discard(key)
        self.maybe.discard(key)
        if present is not False:
            (self.maybe if present is None else self.there).add(key)

    def check(self, found: Iterable[str], free: set[str]) -> None:
        """Check the ids that a read has found, except for those in `free`, which
        changed meanwhile.
        """
        ids = set(found)
        assert self.there - free <= ids, f"lost: {self.there - free - ids}"
        strange = ids - free - self.there - self.maybe
        assert not strange, f"came back, or was never added: {strange}"

    def settle(self, found: Iterable[str], free: set[str]) -> None:
        ids = set(found)
        for key in self.maybe - free:
            self.note(key, key in ids)


@dataclass
class Call:
    """A call in progress. It changes `keys`, and other calls have changed `meanwhile`."""

    method: str
    keys: list[str]
    meanwhile: set[str] = field(default_factory=set)


DEAD_CHANGES = ("add_dead_task", "remove_dead_tasks")
WAL_CHANGES = ("open", "add_task", "remove_task", "close")


class Processes(RuleBasedStateMachine):
    """This machine starts, steps and kills worker processes."""

    def __init__(self) -> None:
        super().__init__()
        self.path = Path(tempfile.mkdtemp(prefix="pytest-processes-"))
        self.workers: list[SteppedWorker | None] = [None] * WORKERS
        self.calls: list[Call | None] = [None] * WORKERS
        self.ready = [False] * WORKERS
        self.own: list[set[str]] = [set() for _ in range(WORKERS)]
        self.dead, self.tasks = Known(), Known()
        self.twins: set[str] = set()  # A kill may have left these tasks in two files (W12).
        self.count = 0

    def teardown(self) -> None:
        try:
            for slot in range(WORKERS):
                self.end(slot)
            self.look()
        finally:
            for worker in filter(None, self.workers):
                worker.kill()
            shutil.rmtree(self.path)

    def key(self) -> str:
        self.count += 1
        return f"k:{self.count}"

    # --- Calls -----------------------------------------------------------------------------------

    def begin(self, slot: int, method: str, keys: list[str], *arguments: object) -> None:
        worker = self.workers[slot]
        assert worker is not None and self.calls[slot] is None
        call = self.calls[slot] = Call(method, keys)
        if method in DEAD_CHANGES:
            for other in filter(None, self.calls):
                other.meanwhile.update(keys)
                if other.method in DEAD_CHANGES:
                    call.meanwhile.update(other.keys)
        if method == "list_dead_tasks":
            for other in filter(None, self.calls):
                if other.method in DEAD_CHANGES:
                    call.meanwhile.update(other.keys)
        self.advance(slot, worker.begin(method, *arguments))

    def advance(self, slot: int, answer: Answer) -> None:
        call = self.calls[slot]
        assert call is not None
        if not answer.done:
            return
        self.calls[slot] = None
        if answer.error == TIMED_OUT:  # A call that timed out has changed nothing (D14).
            if call.method == "add_dead_task":
                self.dead.note(call.keys[0], False)
            return
        assert answer.error is None, answer.error
        self.ended(slot, call, answer.result)

    def ended(self, slot: int, call: Call, result: object) -> None:
        """Update what is known after a call has returned."""
        if call.method == "open":
            self.ready[slot] = True
            self.begin(slot, "pending_tasks", [])
            self.finish(slot)
        elif call.method == "add_task":
            self.tasks.note(call.keys[0], True)
            self.own[slot].add(call.keys[0])
        elif call.method == "remove_task":
            self.tasks.note(call.keys[0], None if call.keys[0] in self.twins else False)
            self.own[slot].discard(call.keys[0])
        elif call.method == "add_dead_task":
            self.dead.note(call.keys[0], True)
        elif call.method == "remove_dead_tasks":
            self.removed_dead(call, result)
        elif call.method == "list_dead_tasks":
            assert isinstance(result, list) and len(result) == len(set(result))
            self.dead.check(result, call.meanwhile)
            self.dead.settle(result, call.meanwhile)
        elif call.method == "pending_tasks":
            assert isinstance(result, list)
            assert len(result) == len(set(result))
            assert self.own[slot] <= set(result), "an own task is missing (W3)"
            known = self.tasks.there | self.tasks.maybe
            assert set(result) <= known, f"came back: {set(result) - known}"
            self.own[slot] = set(result)

    def removed_dead(self, call: Call, result: object) -> None:
        keys, free = set(call.keys), call.meanwhile
        sure = keys & self.dead.there - free
        unsure = keys & (self.dead.maybe | free)
        assert isinstance(result, int)
        assert len(sure) <= result <= len(sure | unsure), "the count of removed ids (D12)"
        for key in keys:
            self.dead.note(key, False if key not in free else None)

    def finish(self, slot: int) -> None:
        """Take steps until the call ends. It times out if a paused worker holds the lock."""
        while self.calls[slot] is not None:
            worker = self.workers[slot]
            assert worker is not None
            self.advance(slot, worker.step(1000))

    def end(self, slot: int) -> None:
        """Kill a worker. The effect of its call in progress becomes unknown."""
        worker, call = self.workers[slot], self.calls[slot]
        if worker is None:
            return
        worker.kill()
        self.workers[slot], self.calls[slot], self.ready[slot] = None, None, False
        self.own[slot] = set()
        if call is None:
            return
        if call.method in WAL_CHANGES:  # It may have been copying files (W11, W12).
            self.twins |= self.tasks.there | self.tasks.maybe
        known = self.dead if call.method in DEAD_CHANGES else self.tasks
        if call.method != "open":
            for key in call.keys:
                if call.method.startswith("add_") or key in known.there:
                    known.note(key, None)

    def look(self) -> None:
        """Check that a new worker finds all acknowledged changes, after all others have ended."""
        assert not any(self.workers)
        self.workers[0] = SteppedWorker(self.path)
        self.begin(0, "open", [])
        self.finish(0)
        self.tasks.check(self.own[0], set())
        self.begin(0, "list_dead_tasks", [])
        self.finish(0)

    # --- Rules -----------------------------------------------------------------------------------

    def idle(self, slot: int) -> bool:
        return self.ready[slot] and self.calls[slot] is None

    @rule(slot=SLOTS)
    def start(self, slot: int) -> None:
        if self.workers[slot] is None:
            self.workers[slot] = SteppedWorker(self.path)
            self.begin(slot, "open", [])

    @rule(slot=SLOTS)
    def add(self, slot: int) -> None:
        if self.idle(slot):
            key = self.key()
            self.tasks.note(key, None)
            self.begin(slot, "add_task", [key], "x" * 60, None, key)

    @rule(slot=SLOTS, data=st.data())
    def remove(self, slot: int, data: st.DataObject) -> None:
        if self.idle(slot) and self.own[slot]:
            key = data.draw(st.sampled_from(sorted(self.own[slot])))
            self.begin(slot, "remove_task", [key], key)

    @rule(slot=SLOTS)
    def add_dead(self, slot: int) -> None:
        if self.idle(slot):
            key = self.key()
            self.dead.note(key, None)
            self.begin(slot, "add_dead_task", [key], key, None, "no", "Job", 1)

    @rule(slot=SLOTS, data=st.data())
    def remove_dead(self, slot: int, data: st.DataObject) -> None:
        known = sorted(self.dead.there | self.dead.maybe)
        if self.idle(slot) and known:
            keys = data.draw(st.lists(st.sampled_from(known), min_size=1, max_size=3, unique=True))
            self.begin(slot, "remove_dead_tasks", keys, keys)

    @rule(slot=SLOTS)
    def list_dead(self, slot: int) -> None:
        if self.idle(slot):
            self.begin(slot, "list_dead_tasks", [])

    @rule(slot=SLOTS)
    def pending(self, slot: int) -> None:
        if self.idle(slot):
            self.begin(slot, "pending_tasks", [])

    @rule(slot=SLOTS)
    def close(self, slot: int) -> None:
        if self.idle(slot):
            self.ready[slot] = False
            self.begin(slot, "close", [])
            self.finish(slot)
            self.end(slot)

    @rule(slot=SLOTS, count=st.integers(1, 12))
    def step(self, slot: int, count: int) -> None:
        worker = self.workers[slot]
        if worker is not None and self.calls[slot] is not None:
            self.advance(slot, worker.step(count))

    @rule(slot=SLOTS)
    def complete(self, slot: int) -> None:
        self.finish(slot)

    @rule(slot=SLOTS)
    def kill(self, slot: int) -> None:
        self.end(slot)

    @precondition(lambda self: not any(self.calls))
    @rule()
    def delete_lock_file(self) -> None:
        """Delete the lock file, which does no harm while no call is in progress (D24)."""
        (self.path / "deferred-dead_tasks.lock").unlink(missing_ok=True)

    @precondition(lambda self: not any(self.calls))
    @rule()
    def kill_all_and_look(self) -> None:
        for slot in range(WORKERS):
            self.end(slot)
        self.look()


TestProcesses = pytest.mark.slow(Processes.TestCase)
TestProcesses.settings = settings(max_examples=EXAMPLES, stateful_step_count=60, deadline=None)


FAULTS: dict[str, tuple[str, Callable[..., object], str]] = {
    "ack-before-write": ("append", lambda fs, fd, data: len(data), "^lost: "),
    "copy-not-published": (
        "rename",
        lambda fs, old, new: None,
        "add_dead_task failed .*No such file",
    ),
    "copy-kept": ("unlink", lambda fs, path: None, r"failed .*\(File exists\)"),
}
"""Each deliberate bug names a method of the port, its broken version, and the expected failure."""


@pytest.mark.slow
@pytest.mark.parametrize("name", FAULTS)
def test_a_deliberate_bug_is_found(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The machine notices a method of the port that does nothing (W3, D12)."""
    method, wrong, said = FAULTS[name]
    monkeypatch.setattr(NoSync, method, wrong)
    with pytest.raises(AssertionError, match=said):
        run_state_machine_as_test(
            Processes,
            settings=settings(
                max_examples=1000,
                stateful_step_count=60,
                deadline=None,
                derandomize=True,
                database=None,
                phases=[Phase.generate],
                report_multiple_bugs=False,
            ),
        )


def test_a_wal_file_that_is_kept_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """If a worker does not delete a log that it has merged, a removed task comes back (W5).

    This test chooses the steps itself, because Hypothesis did not find them in 1,000 examples.
    """

    def unlink_unless_wal(fs: NoSync, path: str) -> None:
        if not is_wal_name(PREFIX, Path(path).name):
            OsFs.unlink(fs, path)

    monkeypatch.setattr(NoSync, "unlink", unlink_unless_wal)
    machine = Processes()
    for step in (machine.start, machine.add, machine.kill, machine.start):
        step(0)
        machine.complete(0)
    (key,) = machine.own[0]
    machine.begin(0, "remove_task", [key], key)
    machine.complete(0)
    with pytest.raises(AssertionError, match=f"came back: .*{key}"):
        machine.teardown()


def test_a_lock_that_does_not_lock_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the lock, one worker can append between another worker's copy and its rename (D13).

    This test chooses the steps itself, because Hypothesis needs minutes to find that moment.
    """
    monkeypatch.setattr(NoSync, "try_lock", lambda fs, fd: True)
    machine = Processes()

    def add_dead(slot: int, key: str) -> None:
        machine.begin(slot, "add_dead_task", [key], key, None, "no", "Job", 1)
        machine.complete(slot)

    for slot in (0, 1):
        machine.start(slot)
        machine.complete(slot)
    add_dead(0, "old")
    machine.begin(0, "remove_dead_tasks", ["old"], ["old"])
    remover = machine.workers[0]
    assert remover is not None
    while remover.step(1).at != "fsync":
        pass
    add_dead(1, "new")
    machine.complete(0)
    with pytest.raises(AssertionError, match="^lost: .*new"):
        machine.teardown()
