"""The suite finds nothing in stores that are correct, however unusual their habits are.

Each store gets every kind of interruption, on the scenarios in which its habit matters.
`lychgate conform lychgate_selftest.stores.unusual:Header` runs all scenarios, which takes a minute
or two.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, ClassVar

import pytest

from lychgate_conformance import Options, Report, Target, run
from lychgate_conformance.contract.linearizability import Effect
from lychgate_conformance.mutants import Mutant
from lychgate_selftest.stores.log_queue import LogQueue
from model_tests.harness.needs import needs_strace

pytestmark = [
    pytest.mark.slow,
    needs_strace,
]


def assert_passed(report: Report) -> None:
    assert [(it.text, it.command) for it in report.findings] == []
    assert report.exit_code == 0


@pytest.mark.parametrize(
    ("store", "scenario"),
    [
        ("lychgate_selftest.stores.unusual:OwnIds", "add-task"),
        ("lychgate_selftest.stores.unusual:OwnIds", "random-1"),
        ("lychgate_selftest.stores.unusual:Header", "add-dead"),
        ("lychgate_selftest.stores.unusual:WriterThread", "add-dead"),
        pytest.param(
            "lychgate_selftest.stores.unusual:OneByOne", "remove-large", marks=pytest.mark.weekly
        ),
        ("lychgate_selftest.stores.unusual:TakesToRead", "dead:a | dead:b list | list"),
        ("lychgate_selftest.stores.remote:RemoteStore", "add-dead"),
        ("lychgate_selftest.stores.remote:RemoteStore", "task:a,task=opaque task:b"),
        ("lychgate_selftest.stores.log_queue:LogQueue", "claim-and-ack"),
        ("examples.sqlite_queue:SqliteQueue", "swarm-3"),
        ("examples.sqlite_queue:SqliteQueue", "put:a claim quarantine*5000"),
        pytest.param(
            "examples.sqlite_queue:SqliteQueue", "put:a | claim | claim", marks=pytest.mark.weekly
        ),
    ],
)
def test_a_correct_store_passes(store: str, scenario: str) -> None:
    with Mutant("correct", "", store).running() as backend:
        assert_passed(run(Target(backend), Options(scenario=scenario)))


class Opaque:
    """This queue cannot list its items or set its clock, and gives only even numbers."""

    capabilities: ClassVar[Mapping[str, object]] = {**LogQueue.capabilities, "dense_numbers": False}

    def __init__(self, path: str) -> None:
        self.queue = LogQueue(path)
        self.claim, self.ack, self.close = self.queue.claim, self.queue.ack, self.queue.close
        self.retry, self.quarantine = self.queue.retry, self.queue.quarantine

    def enqueue(self, payload: bytes) -> Any:
        self.queue.high += 1
        return self.queue.enqueue(payload)


class OpaqueWithoutFsync(Opaque):
    def __init__(self, path: str) -> None:
        super().__init__(path)
        setattr(self.queue, "sync_file", lambda fd: None)


@pytest.mark.parametrize("scenario", ["enqueue", "swarm-1"])
def test_a_queue_without_a_list_or_a_clock_passes(scenario: str) -> None:
    assert_passed(run(Target(Opaque), Options(scenario=scenario)))


def test_a_loss_shows_even_in_such_a_queue() -> None:
    options = Options(kinds=("power-cut",), scenario="enqueue", fail_fast=True, shrinks=False)
    assert Effect.LOST in [it.effect for it in run(Target(OpaqueWithoutFsync), options).findings]
