"""Test running cases in parallel with `--jobs`, and the estimate of the remaining time."""

from __future__ import annotations

from pathlib import Path

import pytest

from lychgate_conformance import Options, Verdict, all_cases, load_target, run
from lychgate_conformance.harness.case import Case
from lychgate_conformance.runner.case_runner import CaseRunner
from lychgate_conformance.runner.run import Forecast
from lychgate_conformance.runner.workers import Parallel

FIRST_WINS = "lychgate_conformance.mutants:first-wins"
CASES = ("L0-ADD-001", "L0-ADD-005", "L0-ADD-006", "L0-FILE-001", "L1-KILL-001", "L1-OPEN-006")


@pytest.mark.slow
def test_cases_end_the_same_whatever_runs_beside_them() -> None:
    target = load_target(FIRST_WINS)
    begun: list[str] = []

    def note(done: int, share: float, case: Case) -> None:
        begun.append(case.id)

    alone, beside = (run(target, Options(case_ids=CASES, jobs=jobs), note) for jobs in (1, 3))
    assert begun == [*CASES, *CASES]
    ended = [
        [(it.case.id, it.verdict, it.message, it.signature, it.replay) for it in report.results]
        for report in (alone, beside)
    ]
    assert ended[0] == ended[1] and beside.exit_code == 1


def test_fail_fast_begins_no_case_after_a_failure() -> None:
    report = run(load_target(FIRST_WINS), Options(case_ids=CASES[:3], fail_fast=True))
    assert [it.untried for it in report.results] == [False, False, True] and report.exit_code == 1


def test_a_worker_that_dies_takes_one_case_with_it() -> None:
    target, options = load_target(FIRST_WINS), Options()
    cases = {it.id: it for it in all_cases()}
    workers = Parallel(CaseRunner(target, options), 1)
    try:
        workers.begin(cases["L1-KILL-001"], None)
        (worker,) = workers._busy.values()
        worker.process.kill()
        lost = workers.take()
        assert lost.verdict is Verdict.HARNESS_ERROR and "-9" in lost.message
        workers.begin(cases["L0-ADD-001"], None)
        assert workers.take().verdict is Verdict.PASS
    finally:
        workers.end()


def test_the_estimate_of_the_time_left_is_steady() -> None:
    """The backend is slower than usual, and slowest in the cases with injected errors."""
    target = load_target("disk")
    cases = [it for it in all_cases() if it.unmet(target.capabilities) is None]
    takes = [3 * one * (2 if level == 4 else 1) for level, one in enumerate(Forecast.USUAL_S)]
    whole = sum(takes[it.level] for it in cases)
    forecast, over, guesses = Forecast(target, cases), 0.0, []
    for case in cases:
        forecast.saw(case, takes[case.level])
        over += takes[case.level]
        if over > whole / 50:
            guesses.append(over / forecast.share() / whole)
    assert 0.6 < min(guesses) and max(guesses) < 1.2 and abs(guesses[-1] - 1) < 0.01


def test_a_backend_of_this_process_alone_is_run_here(tmp_path: Path) -> None:
    """The backend is a lambda, which no other process could import."""
    from lychgate_conformance.mutants.stores.control import Control

    target = load_target(lambda **options: Control(**options))
    report = run(target, Options(case_ids=CASES[:2], jobs=2, path=str(tmp_path)))
    assert [it.verdict for it in report.results] == [Verdict.PASS] * 2
