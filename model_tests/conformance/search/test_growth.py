"""The suite finds the calls in which a growing store compacts, and says how far it has looked.

The mutants of `segments.txt`, and `rotation-deletes-first`, show that it finds bugs in those calls.
"""

from __future__ import annotations

import os
import re
import time
from itertools import islice
from pathlib import Path

import pytest

from lychgate_conformance import Kind, Options, Target, Verdict, run
from lychgate_conformance.contract.scenario import scenario
from lychgate_conformance.errors import UsageError
from lychgate_conformance.execution.injector import Action
from lychgate_conformance.execution.running import run_scenario
from lychgate_conformance.mutants import catalogue
from lychgate_conformance.report.data import as_json
from lychgate_conformance.report.result import guarantees
from lychgate_conformance.report.text import as_text
from lychgate_conformance.search.explore import begin, explore
from lychgate_conformance.suite import opened
from lychgate_conformance.sweeps.scenarios import ScenarioSweep
from lychgate_selftest.stores.segments import SEGMENT_BYTES, SEGMENTS_MAX, Segments
from model_tests.conformance import small_stores
from model_tests.harness.needs import needs_injector, needs_strace

pytestmark = needs_injector


def test_each_new_step_of_a_store_gets_a_scenario_at_its_size() -> None:
    report = run(Target(Segments), Options(["calls"], "growth-tasks"))
    assert report.exit_code == 0 and report.growth is not None
    rare_calls = report.growth.rare_calls
    segment, first, second, *_ = sorted((rare.call for rare in rare_calls), key=lambda s: s.number)
    assert segment.actions == [Action.CREATE, Action.WRITE, Action.SYNC]
    assert segment.stored_bytes == pytest.approx(SEGMENT_BYTES, rel=0.25)
    assert first.stored_bytes == pytest.approx(SEGMENT_BYTES * SEGMENTS_MAX, rel=0.25)
    assert Action.RENAME in first.actions and Action.REPLACE in second.actions
    assert "after 1.2 MB, add_task creates, writes, syncs, renames, deletes" in as_text(report)
    printed = [scenario(rare["scenario"]) for rare in as_json(report)["growth"]["rare_calls"]]
    assert printed == [rare.scenario for rare in rare_calls]


@pytest.mark.slow
def test_without_a_compaction_the_report_says_how_to_reach_one() -> None:
    report = run(Target(small_stores.Folder), Options(["kill"], "growth-tasks"))
    assert report.exit_code == 2
    assert "none in workloads of" in as_text(report) and "lower its limit" in as_text(report)


@pytest.mark.slow
def test_a_compaction_that_does_not_repeat_is_not_tested(tmp_path: Path) -> None:
    class CompactsOnce(Segments):
        def compact(self) -> None:
            if not (tmp_path / "compacted").exists():
                (tmp_path / "compacted").touch()
                super().compact()

    report = run(Target(CompactsOnce), Options(["kill"], "growth-tasks"))
    assert report.exit_code == 2
    assert any("could not interrupt the compaction" in one.reason for one in report.guarantees)


@pytest.mark.parametrize(("hits", "verdict"), [(0, Verdict.NOT_TESTED), (1, Verdict.PASSED)])
def test_a_kind_needs_one_sweep_that_meets_the_compaction(hits: int, verdict: Verdict) -> None:
    """The search has seen `done` delete a file, which now happens in none or one of two sweeps."""
    options = Options(["kill"])
    deletion = frozenset([frozenset([Action.DELETE]), frozenset([Action.SYNC])])
    texts = ["task:a | done:a |"] * hits + ["| task:a |"] * (2 - hits)

    results = []
    with opened(Target(small_stores.Folder)) as backend:
        for number, text in enumerate(texts):
            name = f"growth-tasks-{number}"
            sweep = ScenarioSweep(Kind.KILL, name, scenario(text), compaction=deletion)
            result = begin(backend, sweep, options)
            while not result.is_judged:
                result = explore(backend, result, lambda _: None, options)
            results.append(result)

    _, kill, *_ = guarantees(backend.capabilities, options, results, is_out_of_time=True)
    assert kill.verdict is verdict and len(kill.off_target) == 2 - hits
    assert ("could not interrupt the compaction" in kill.reason) == (hits == 0)


@needs_strace
@needs_injector
def test_a_bad_crash_state_does_not_show_that_a_sweep_has_met_its_compaction() -> None:
    """The finding may be a known one, and the kind would then pass."""
    deletion = frozenset([frozenset([Action.DELETE])])
    sweep = ScenarioSweep(Kind.POWER_CUT, "growth", scenario("| task:a |"), compaction=deletion)
    options = Options(["power-cut"])

    with opened(Target(small_stores.ForgetsTheDirectory)) as backend:
        result = explore(backend, begin(backend, sweep, options), lambda _: None, options)
    assert result.failures and result.has_missed


@pytest.mark.slow
def test_a_checkpoint_that_frees_nothing_need_not_repeat(tmp_path: Path) -> None:
    class CheckpointsOnce(Segments):
        def compact(self) -> None:
            if not (tmp_path / "done").exists():
                (tmp_path / "done").touch()
                newest = self.segment(self.newest)
                os.truncate(newest, newest.stat().st_size)

    report = run(Target(CheckpointsOnce), Options(["calls"], "growth-tasks"))
    assert report.exit_code == 0 and "it came at another call" in as_text(report)


@pytest.mark.slow
def test_a_store_that_waits_until_no_task_is_due_gets_to_compact() -> None:
    class Waits(Segments):
        def compact(self) -> None:
            due_times = [publish_at or 0 for _, _, publish_at in self.pending_tasks()]
            if all(due > time.time() for due in due_times):
                super().compact()

        def tick(self, now: float) -> None:
            if self.newest - self.first >= SEGMENTS_MAX:
                self.compact()

    report = run(Target(Waits), Options(["calls"], "growth-tasks"))
    assert report.exit_code == 0 and report.growth is not None
    assert any(Action.RENAME in rare.call.actions for rare in report.growth.rare_calls)


@pytest.mark.slow
def test_an_empty_outbox_gets_a_scenario_although_it_compacts_like_any_other() -> None:
    with catalogue()["queue-number-follows-snapshot"].running() as queue:
        report = run(Target(queue), Options(["calls"], "growth-items,growth-empty"))

    assert report.growth is not None
    shapes = {rare.call.workload: rare.call.shape for rare in report.growth.rare_calls}
    assert shapes["empty"] == shapes["items"]


@pytest.mark.slow
def test_each_name_in_a_list_is_run_or_reported() -> None:
    names = "growth-tasks,add-dead,growth-tasks-7,race-new"
    report = run(Target(Segments), Options(["calls"], names))

    assert report.growth is not None and report.growth.has_compaction
    assert re.search(r"not run: +growth-tasks-7, race-new \(", as_text(report))


@pytest.mark.parametrize("wrong", ["growth-none", "add-ded", "pending"])
def test_a_wrong_name_beside_growth_is_refused(wrong: str) -> None:
    with pytest.raises(UsageError, match=wrong):
        run(Target(Segments), Options(["calls"], f"growth,{wrong}"))


def test_a_workload_can_be_played_in_parts() -> None:
    with opened(Target(Segments)) as backend:
        history = run_scenario(backend, scenario("fill:dead*5 fill:dead*4,skip=5")).history
        whole = list(islice(backend.scenarios.workloads["dead"].operations(), 9))
    assert [call.operation for call in history[1:10]] == whole
