"""A store may have a thread that Python waits for when its process exits."""

from __future__ import annotations

import sys

import pytest

from lychgate_conformance import Options, Target, run
from lychgate_conformance.adapter import python_adapter
from lychgate_conformance.adapter.replies import ProtocolError
from lychgate_conformance.contract.scenario import scenario
from lychgate_conformance.execution.launch import Program
from lychgate_conformance.execution.running import run_scenario
from lychgate_conformance.execution.worker import ThreadsRemain
from lychgate_conformance.suite import opened
from model_tests.conformance.thread_stores import (
    HangsInItsExitHandler,
    HasAThread,
    WritesAfterTheMainThread,
)

pytestmark = pytest.mark.timed


def ends_and_tasks(program: Program, text: str, **capabilities: bool) -> tuple[list[str], int]:
    """Return how each worker of a scenario has ended, and how many tasks its last call read."""
    with opened(Target(program, capabilities, call_limit_s=1)) as backend:
        history = run_scenario(backend, scenario(text)).history
    ends = [call.operation.verb for call in history if call.request["do"] == "end"]
    reads = [call for call in history if call.method == "pending_tasks"]
    return ends, len(reads[-1].result)


@pytest.mark.parametrize(
    "program",
    [HasAThread, (sys.executable, python_adapter.__file__, f"{HasAThread.__module__}:HasAThread")],
)
def test_the_suite_waits_only_once_for_a_thread_that_never_ends(program: Program) -> None:
    assert ends_and_tasks(program, "task:a exit task:b exit pending") == (["exit", "kill"], 2)


def test_a_pass_says_that_kills_have_stood_in_for_exits() -> None:
    options = Options(["calls"], "task:a exit task:b exit pending")
    report = run(Target(HasAThread, call_limit_s=1), options)
    assert report.exit_code == 0
    assert "an exit without close" in "; ".join(report.not_judged)


def test_a_store_that_would_not_survive_the_kill_is_refused() -> None:
    with pytest.raises(ThreadsRemain, match="survives_process_kill"):
        ends_and_tasks(HasAThread, "task:a exit pending", survives_process_kill=False)


def test_a_thread_that_ends_by_itself_finishes_its_work() -> None:
    assert ends_and_tasks(WritesAfterTheMainThread, "task:a exit pending") == (["exit"], 1)


def test_a_hang_in_an_exit_handler_is_still_an_error() -> None:
    with pytest.raises(ProtocolError, match="goes on after the end"):
        ends_and_tasks(HangsInItsExitHandler, "task:a exit pending")
