"""The suite reports each bug of a store once, with its cause, and with a fix if it tested one."""

from __future__ import annotations

from pathlib import Path

import pytest

from lychgate_conformance import Options, load_target, run
from lychgate_conformance.powercut.strace import strace_path
from lychgate_conformance.runner.report import as_text
from lychgate_conformance.runner.result import Result
from lychgate_conformance.runner.summary import bugs_of, summary_of
from lychgate_conformance.verdict import cause_at, effect_of, same_cause

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(strace_path() is None, reason="strace is not installed: apt install strace"),
]


@pytest.fixture(autouse=True)
def stores(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(str(Path(__file__).parent))


def results(store: str, *case_ids: str) -> tuple[Result, ...]:
    return run(load_target(f"faulty_store:{store}"), Options(case_ids=case_ids)).results


def test_two_missing_fsyncs_of_one_kind_are_two_bugs() -> None:
    (found,) = results("TwoRenames", "L3-WAL-001")
    lacks = "caused by a missing fsync of the directory deferred-store after a rename"
    assert found.signature.splitlines() == [
        f"loses tasks; {lacks} in add_task (*.job)",
        f"shows what is gone; {lacks} in remove_task (done)",
    ]
    fix = found.message.splitlines()[-1]
    assert fix.count("fsync") == 2 and fix.endswith("are good")
    assert "before add_task returns (one of 3 such places)" in fix


@pytest.mark.parametrize(
    ("store", "cause"),
    [
        ("Buffered", "a missing flush before the acknowledgement"),
        ("InPlace", "calls of add_task that are not atomic together"),
    ],
)
def test_one_cause_is_one_bug_at_every_level(store: str, cause: str) -> None:
    """Neither store lacks an fsync, so none is suggested."""
    case_ids = "L1-KILL-001", "L2-CUT-003", "L2-KILL-002", "L3-WAL-001", "L3-WAL-003"
    found = results(store, *case_ids)
    (fault,) = bugs_of(found)
    assert fault.cause == cause and set(fault.case_ids) >= set(case_ids[1:])
    assert not any("fsync" in it.signature or "suggested fix" in it.message for it in found)


def test_kills_continue_after_the_first_bug() -> None:
    """Real kills show the same two bugs as the recording."""
    both = {"L2-CUT-003", "L2-KILL-002"}
    found = bugs_of(results("HidesAll", *both))
    assert [(it.effect, it.cause, set(it.case_ids)) for it in found] == [
        ("cannot be opened afterwards", "calls of add_task that are not atomic together", both),
        ("loses tasks", "calls of remove_task that are not atomic together", both),
    ]


def test_a_bug_names_its_file_systems_and_a_model_leaves_the_others_out() -> None:
    """On every real file system, the fsync of a file also makes its new directory durable."""
    target = load_target("faulty_store:ForgetsItsParent")
    portable, ext4 = (
        run(target, Options(case_ids=("L3-WAL-001",), model=it)) for it in ("portable", "ext4")
    )
    assert [it.file_systems for it in bugs_of(portable.results)] == [("portable",)]
    assert ext4.exit_code == 0 and "Only the power cuts that ext4 allows" in as_text(ext4)
    first, _ = bugs_of(results("TwoRenames", "L3-WAL-001"))
    assert "ext4" in first.file_systems


@pytest.mark.parametrize(
    "case_id", ["L1-KILL-001", "L2-CUT-003", "L2-KILL-002", "L3-WAL-001", "L4-TASK-001"]
)
def test_an_interruption_is_not_blamed_for_what_happens_without_it(case_id: str) -> None:
    found = summary_of(results("HidesOne", case_id))
    assert found.pop("calls") == "loses tasks"
    assert list(found.values()) == ["not judged: another bug comes first"]


def test_injected_errors_continue_after_the_first_bug() -> None:
    """The report speaks of a loss only if a task is missing from a list (F2)."""
    faults = {it.cause: it.example for it in bugs_of(results("Careless", "L4-TASK-001"))}
    lost = {cause: text.endswith(": a task is lost") for cause, text in faults.items()}
    by_call = {cause.partition(" in ")[0]: is_lost for cause, is_lost in lost.items()}
    assert len(lost) == 2 and by_call == {"a failed rename": True, "a failed unlink": False}


def test_a_failed_call_is_not_blamed_for_a_missing_fsync() -> None:
    (found,) = results("TwoRenames", "L4-SYNC-002")
    assert [(it.guarantee, it.cause) for it in bugs_of([found])] == [("power cut", "")]


def test_a_loss_that_only_posix_allows_names_no_real_file_system() -> None:
    (found,) = results("TrustsItsDirectory", "L4-SYNC-002")
    assert found.message.endswith("hit under: portable")


def test_schedules_continue_after_the_first_bug() -> None:
    (found,) = results("SharedName", "L5-WAL-005")
    assert set(map(effect_of, found.signature.splitlines())) == {"raises errors", "wrong results"}


def test_a_store_without_dead_tasks_does_not_claim_to_list_them() -> None:
    assert results("Spool", "L4-DEAD-003")[0].verdict.value == "not supported"


@pytest.mark.parametrize(("rebuilds", "verdict"), [("", "NOT MEASURED"), ("readers", "pass")])
def test_files_that_a_store_rebuilds_can_be_named(rebuilds: str, verdict: str) -> None:
    target = load_target("faulty_store:MapsItsLock", {"rebuilds": rebuilds})
    assert run(target, Options(case_ids=("L3-WAL-001",))).results[0].verdict.value == verdict


@pytest.mark.parametrize(("power_cut", "are_one"), [(False, True), (True, False)])
def test_a_failed_fsync_is_a_bug_of_its_own_only_before_a_power_cut(
    power_cut: bool, are_one: bool
) -> None:
    causes = [cause_at(f"a failed {call}", "tick", "log-*") for call in ("write", "fsync")]
    assert same_cause(causes[0], causes[1], power_cut) is are_one
