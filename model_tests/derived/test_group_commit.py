"""Check that real threads take every step of spec/dead-letters/GroupCommit.tla (D14, D41).

Each caller submits its own name to the real `GroupCommit`. The store is a list, and the calling
thread stops before each write and each fsync.
"""

from __future__ import annotations

import errno
import threading
from functools import partial
from unittest import mock

import pytest
from hypothesis.stateful import invariant

from derived.harness import Model, Twin, action, walk_every_edge
from lychgate import LychgateError, StorageError
from lychgate.disk import group_commit
from lychgate_tools.simulator.stepping import SteppedThread, SystemCall
from lychgate_tools.simulator.threads import SimThreads, must_wait


class GroupCommit(Twin):
    sets = {"caller": "Callers"}

    def __init__(self, model: Model) -> None:
        super().__init__(model)
        self.file: list[str] = []
        self.durable: set[str] = set()
        self.group = group_commit.GroupCommit(SimThreads(), self.store, wait_seconds=5)
        self.threads: dict[str, SteppedThread] = {}

    def store(self, items: list[str]) -> None:
        thread = threading.current_thread()
        assert isinstance(thread, SteppedThread)
        thread.reach(SystemCall("write", "", ()))
        self.file += items
        thread.reach(SystemCall("fsync", "", ()))
        self.durable = set(self.file)

    def stops_at(self, call: SystemCall) -> bool:
        """Stop at every call except those on the lock `_joining`.

        No thread stops while it holds that lock, so no thread ever has to wait for it.
        """
        return call.arguments[:1] != (self.group._joining,)

    def teardown(self) -> None:
        for thread in self.threads.values():
            thread.kill()

    def go_on(self, caller: str) -> None:
        call = self.threads[caller].next_call
        assert call is not None and not must_wait(call), f"{caller} cannot go on"
        self.threads[caller].step()

    @action
    def join(self, caller: str) -> None:
        if caller not in self.threads:
            submit = partial(self.group.submit, [caller])
            self.threads[caller] = SteppedThread(submit, self.stops_at)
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
        assert copies == dict(self.state["copies"]), "the file has other items"
        assert self.durable == set(self.state["durable"]), "other items are durable"

    @invariant()
    def every_caller_has_its_result_or_waits(self) -> None:
        pc = self.state["pc"]
        is_turn_taken = not {"write", "fsync"}.isdisjoint(pc.values())
        for caller, thread in self.threads.items():
            assert result_of(thread) == self.state["told"][caller], f"{caller} has another result"
            if thread.next_call is not None:
                is_led = pc[self.state["batch"][caller]] != "done"
                waits = {"begin": is_turn_taken, "follow": is_led}.get(pc[caller], False)
                assert must_wait(thread.next_call) == waits, f"{caller} waits at the wrong time"


def result_of(thread: SteppedThread) -> str:
    if thread.next_call is not None:
        return "nothing"
    if thread.error is None:
        return "durable"
    assert isinstance(thread.error, LychgateError | KeyboardInterrupt), repr(thread.error)
    return "absent" if getattr(thread.error, "definite", False) else "unknown"


@pytest.mark.slow
def test_the_code_takes_every_edge() -> None:
    assert walk_every_edge(GroupCommit, "GroupCommit").edges > 1000


def test_callers_that_share_no_write_are_noticed() -> None:
    def lead_alone(group: object, items: list[str], mine: group_commit.Batch[str]) -> object:
        mine.items += items
        return mine

    with (
        mock.patch.object(group_commit.GroupCommit, "_join", lead_alone),
        pytest.raises(AssertionError, match="waits at the wrong time"),
    ):
        walk_every_edge(GroupCommit, "GroupCommit")


def test_a_follower_whose_error_differs_from_its_leaders_is_noticed() -> None:
    with (
        mock.patch.object(group_commit, "copy", lambda error: LychgateError()),
        pytest.raises(AssertionError, match="has another result"),
    ):
        walk_every_edge(GroupCommit, "GroupCommit")
