"""Many failed calls in a row get a verdict or count as not judged, but they never stall a run."""

from __future__ import annotations

import time

import pytest

from lychgate_conformance import Options, Report, Target, run
from lychgate_conformance.contract.linearizability import CheckGivenUp, Effect, judge
from lychgate_conformance.report.text import as_text
from lychgate_selftest.stores.log_queue import LogQueue
from model_tests.conformance.contract.written_history import FAILED, History
from model_tests.harness.needs import needs_injector


def outbox_with_errors(operations: str) -> History:
    """Return the history of an outbox in which each of these operations has failed."""
    history = History(profile="delivery")
    history.add("open")
    for operation in operations.split():
        history.add(operation, reply=FAILED, is_faulted=True)
    return history


@pytest.mark.parametrize(
    ("attempts", "effect"), [(0, None), (7, None), (20, None), (21, Effect.CHANGED)]
)
def test_any_number_of_twenty_failed_retries_may_have_happened(
    attempts: int, effect: Effect | None
) -> None:
    history = History(profile="delivery", receipts=False)
    history.add("open")
    payload = history.add("put:a", {"result": "OK", "seq": 1})["payload"]
    for operation in ["claim", "retry,seq=1,delay_ms=0"] * 20:
        history.add(operation, reply=FAILED, is_faulted=True)

    item = {"seq": 1, "payload": payload, "state": "available", "until_ms": 0, "reason": None}
    history.add("items", [item | {"attempts": attempts}])
    assert history.effect() is effect


@pytest.mark.slow
def test_the_check_ends_at_its_deadline() -> None:
    history = outbox_with_errors(" ".join(f"put:{key}" for key in "abcdefg"))
    assert history.effect() is None
    with pytest.raises(CheckGivenUp):
        judge(history.model, history.calls, history.start, deadline=time.monotonic())


def test_a_short_check_still_ends_with_a_verdict_after_its_deadline() -> None:
    history = outbox_with_errors("put:a put:b")
    judge(history.model, history.calls, history.start, deadline=time.monotonic())


class PassesErrorsOn(LogQueue):
    """An outbox that goes on after an error, and does not say whether a call had any effect."""

    def sound(self) -> None:
        """Refuse no call."""


def on_a_full_disk(operations: str) -> Report:
    """Run operations of which every write fails. The first call opens the log, and then writes."""
    scenario = f"put:a put:b claim | {operations} @2:break |"
    return run(Target(PassesErrorsOn), Options(["error"], scenario))


@needs_injector
def test_an_outbox_passes_if_the_same_calls_fail_again_and_again() -> None:
    report = on_a_full_disk("claim retry,delay_ms=0 " * 10)
    assert report.exit_code == 0
    assert not any(guarantee.tally.given_up for guarantee in report.guarantees)


@pytest.mark.slow
@needs_injector
def test_a_run_with_too_many_orders_counts_as_not_judged() -> None:
    report = on_a_full_disk(" ".join(f"put:item{number}" for number in range(20)))
    assert report.exit_code == 2 and not report.findings
    assert "1 run, 1 not judged  (too many orders of calls" in as_text(report)


def test_the_limit_of_the_check_also_holds_within_one_step() -> None:
    history = History()
    for number in range(30):
        history.add(f"2/task:t{number}", f"t{number}")
    history.add("open", is_faulted=True)  # It may have adopted any subset of these orphans.
    with pytest.raises(CheckGivenUp):
        history.effect()
