"""A store with `strict_after_failure` fails if a failed change goes out with the next one."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from copy import deepcopy
from typing import Any, ClassVar

import pytest

from lychgate_conformance import Options, Target, run
from lychgate_conformance.report.text import as_text
from lychgate_selftest.stores.log_queue import Event, StrictLogQueue
from lychgate_selftest.stores.remote import RemoteStore, State
from model_tests.harness.needs import needs_connection_faults, needs_injector

pytestmark = [needs_injector, pytest.mark.slow]


class StrictClient(RemoteStore):
    capabilities: ClassVar[Mapping[str, object]] = {
        **RemoteStore.capabilities,
        "strict_after_failure": True,
    }


class BufferedClient(StrictClient):
    """A client that keeps what it could not commit, and sends that with its next change."""

    unsent: State | None = None

    def transact(self, change: Callable[[State], Any]) -> Any:
        state = self.begin()
        before = deepcopy(state)
        result = change(state)
        if state == before:  # A read does not send the buffer.
            self.commit(state)
            return result

        if self.unsent is not None:
            state = self.unsent
            change(state)
        self.unsent = state
        self.commit(state)
        self.unsent = None
        return result


class BufferedRemovals(StrictClient):
    """A client that sends a failed removal only with its next removal."""

    unsent: tuple[str, ...] = ()

    def remove_task(self, task_id: str) -> None:
        self.unsent += (task_id,)
        for each in self.unsent:
            super().remove_task(each)
        self.unsent = ()


class BufferedAcks(StrictLogQueue):
    """An outbox that keeps an ack for which it could not open its log, until its next ack."""

    buffered_kind = "ack"
    unwritten: Event | None = None

    def append(self, event: Event) -> None:
        kind, number, *_ = event
        if kind == self.buffered_kind:
            earlier, self.unwritten = self.unwritten, event
            self.high = max(self.high, number)
            os.close(os.open(self.log, os.O_WRONLY))  # This can fail before anything is written.
            self.unwritten = None
            if earlier:
                super().append(earlier)
        super().append(event)


class BufferedItems(BufferedAcks):
    """An outbox that keeps an item in the same way."""

    buffered_kind = "item"


class WithoutList:
    """That outbox without the optional method `items`."""

    capabilities = BufferedItems.capabilities

    def __init__(self, path: str) -> None:
        queue = BufferedItems(path)
        self.enqueue, self.claim, self.ack = queue.enqueue, queue.claim, queue.ack
        self.retry, self.quarantine, self.close = queue.retry, queue.quarantine, queue.close


def effects(store: Any, scenario: str) -> set[str]:
    """Return the effects that errors have in a scenario. Without any, the run must pass."""
    report = run(Target(store), Options(["error"], scenario, shrinks=False))
    assert report.exit_code == (1 if report.findings else 0), as_text(report)
    return {finding.effect for finding in report.findings}


@needs_connection_faults
@pytest.mark.parametrize(
    ("scenario", "effect"),
    [
        ("add-task-and-read", "came-back"),
        ("remove-task-and-read", "lost"),
        ("add-dead-and-read", "came-back"),
        ("remove-dead-and-read", "lost"),
    ],
)
def test_the_client_of_a_server_fails_too(scenario: str, effect: str) -> None:
    with RemoteStore.serving():
        assert effects(BufferedClient, scenario) == {effect}
        assert effects(StrictClient, scenario) == set()


@needs_connection_faults
def test_a_removal_follows_the_read_too() -> None:
    with RemoteStore.serving():
        assert effects(BufferedRemovals, "remove-task-and-read") == {"lost"}


def test_an_outbox_fails_for_a_late_ack() -> None:
    assert effects(BufferedAcks, "ack-and-read") == {"lost"}
    assert effects(StrictLogQueue, "ack-and-read") == set()


def test_a_claim_is_the_read_of_an_outbox_without_a_list() -> None:
    assert effects(WithoutList, "enqueue-and-read") == {"came-back"}
