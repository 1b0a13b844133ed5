"""A run goes broad before deep, and an interrupted one reports every run that it has made."""

from __future__ import annotations

from collections import Counter
from itertools import pairwise

import pytest

from lychgate_conformance import Kind, Options, Target, run
from lychgate_conformance.search.explore import Depth, Step, SweepResult
from lychgate_conformance.search.plan import FixedSweep
from lychgate_conformance.search.schedule import seconds_left
from lychgate_conformance.suite import Interrupted
from model_tests.harness.needs import needs_injector


@needs_injector
def test_plain_runs_come_first_and_then_a_few_faults_of_every_scenario() -> None:
    steps: list[str] = []
    options = Options(["calls", "kill", "error"], "add-dead,remove-dead")
    run(Target("disk"), options, lambda done, total, name, left_s: steps.append(name))

    assert steps[:2] == ["calls add-dead", "calls remove-dead"]
    # Each of the four sweeps has a run without a fault, and three with one.
    assert list(Counter(steps[2:18]).values()) == [4, 4, 4, 4]
    assert "error remove-dead" in steps[18:]


@pytest.mark.slow
@needs_injector
def test_the_search_for_compactions_takes_turns_with_the_faults() -> None:
    steps: list[str] = []

    def stop_after_two_workloads(done: int, total: int, name: str, left_s: float) -> None:
        steps.append(name)
        if steps.count("calls growth") == 2:
            raise KeyboardInterrupt

    with pytest.raises(Interrupted):
        run(Target("disk"), Options(["error"]), stop_after_two_workloads)
    assert set(steps[: steps.index("calls growth")]) == set(steps) - {"calls growth"}
    assert ("calls growth", "calls growth") not in pairwise(steps)


@needs_injector
def test_ctrl_c_keeps_the_runs_of_an_unfinished_sweep() -> None:
    def press_ctrl_c(done: int, total: int, name: str, left_s: float) -> None:
        if done == 6:
            raise KeyboardInterrupt

    with pytest.raises(Interrupted) as interrupt:
        run(Target("disk"), Options(["error"], "remove-dead"), press_ctrl_c)
    [error] = (guarantee for guarantee in interrupt.value.report.guarantees if guarantee.is_due)
    assert (error.verdict, error.reason) == ("not tested", "the run has ended early")
    assert error.tally.passed == 5  # The first run had no fault.
    assert error.tally.left_out > 0


def test_the_time_left_follows_the_speed_of_each_kind() -> None:
    step = Step(Depth.DEEP, print)
    quick = SweepResult(FixedSweep(Kind.CALLS, "a"), [], steps_taken=1, seconds=0.1)
    half_done = SweepResult(FixedSweep(Kind.PAUSE, "a"), [step] * 5, steps_taken=5, seconds=10.0)
    not_begun = SweepResult(FixedSweep(Kind.PAUSE, "b"), [step])
    assert seconds_left([quick] * 50 + [half_done, not_begun], jobs=2) == 15.0
