"""Model-based tests in which real threads take every step of spec/wal/GroupCommit.tla.

Each caller submits its own name to the real `GroupCommit`. The store is a list, and the calling
thread stops before each write and each fsync. The other machines run this class inside `Disk`.
"""

from __future__ import annotations

import errno
from functools import partial

import pytest
from hypothesis.stateful import invariant

from lychgate import LychgateError, StorageError
from lychgate.disk import group_commit
from model_tests.harness.profiles import scaled
from model_tests.harness.scheduler import Process, Scheduler, SystemCall
from model_tests.harness.spec_machine import SpecMachine, action, expect
from model_tests.harness.stepping import SteppedCall
from model_tests.harness.walk import run_examples, walk_every_edge


class GroupCommit(SpecMachine):
    sets = {"caller": "Callers"}

    def set_up(self) -> None:
        self.process = Process(Scheduler(), 1)
        self.clean_up.callback(self.process.scheduler.shut_down)
        self.file: list[str] = []
        self.durable: set[str] = set()
        self.group = group_commit.GroupCommit(self.process, self.store, wait_seconds=5)
        self.threads: dict[str, SteppedCall] = {}

    def store(self, items: list[str]) -> None:
        self.process.scheduler.reach(SystemCall("write", "", ()))
        self.file += items
        self.process.scheduler.reach(SystemCall("fsync", "", ()))
        self.durable = set(self.file)

    def stops_at(self, call: SystemCall) -> bool:
        """Stop at every call except those on the lock `_joining`.

        No thread stops while it holds that lock, so no thread ever has to wait for it.
        """
        return call.arguments[:1] != (self.group._joining,)

    def go_on(self, caller: str) -> None:
        call = self.threads[caller].next_call
        assert call is not None and not must_wait(call), f"{caller} cannot go on"
        self.threads[caller].step()

    @action
    def join(self, caller: str) -> None:
        if caller not in self.threads:
            submit = partial(self.group.submit, [caller])
            self.threads[caller] = SteppedCall(self.process, submit, self.stops_at)
        self.go_on(caller)

    @action
    def begin(self, caller: str) -> None:
        self.go_on(caller)

    @action
    def write(self, caller: str) -> None:
        self.go_on(caller)

    @action
    def fsync(self, caller: str) -> None:
        self.go_on(caller)

    @action
    def wake(self, caller: str) -> None:
        self.go_on(caller)

    @action
    def fail(self, caller: str) -> None:
        is_definite = self.before["pc"][caller] == "write"
        cause = OSError(errno.EIO, "injected")
        self.threads[caller].step(StorageError("the store", cause, "", is_definite))

    @action
    def time_out(self, caller: str) -> None:
        self.threads[caller].step()

    @action
    def interrupt(self, caller: str) -> None:
        self.threads[caller].step(KeyboardInterrupt())

    @action
    def done(self) -> None:
        """Do nothing, because every caller has returned."""

    @invariant()
    def the_file_matches(self) -> None:
        copies = {caller: self.file.count(caller) for caller in self.state["copies"]}
        expect(copies, dict(self.state["copies"]), "the file has other items")
        expect(self.durable, set(self.state["durable"]), "other items are durable")

    @invariant()
    def every_caller_has_its_result_or_waits(self) -> None:
        pc = self.state["pc"]
        is_turn_taken = not {"write", "fsync"}.isdisjoint(pc.values())
        for caller, thread in self.threads.items():
            expect(result_of(thread), self.state["told"][caller], f"{caller} has another result")
            if thread.next_call is not None:
                is_led = pc[self.state["batch"][caller]] != "done"
                waits = {"begin": is_turn_taken, "follow": is_led}.get(pc[caller], False)
                expect(must_wait(thread.next_call), waits, f"{caller} waits at the wrong time")


def must_wait(call: SystemCall) -> bool:
    return call.name == "acquire" and call.arguments[0].is_held


def result_of(thread: SteppedCall) -> str:
    """Return what a caller has learnt about its item, in the terms of the specification."""
    if thread.next_call is not None:
        return "nothing"
    if thread.error is None:
        return "durable"
    assert isinstance(thread.error, LychgateError | KeyboardInterrupt), repr(thread.error)
    return "absent" if getattr(thread.error, "definite", False) else "unknown"


def test_every_edge() -> None:
    walk_every_edge(GroupCommit, "GroupCommit")


@pytest.mark.hypothesis
def test_random_behaviours() -> None:
    run_examples(GroupCommit, "GroupCommit", examples=scaled(50))
