"""Each fault of a store is named once, with its cause, and with its cure if there is one."""

from __future__ import annotations

from pathlib import Path

import pytest

from lychgate_conformance import Options, load_target, run
from lychgate_conformance.blackbox.strace import strace_path
from lychgate_conformance.runner.answer import faults_of
from lychgate_conformance.runner.result import Result
from lychgate_conformance.verdict import effect_of

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(strace_path() is None, reason="needs strace: install that package"),
]


@pytest.fixture(autouse=True)
def stores(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(str(Path(__file__).parent))


def results(store: str, *case_ids: str) -> tuple[Result, ...]:
    return run(load_target(f"faulty_store:{store}"), Options(case_ids=case_ids)).results


def test_two_missing_fsyncs_of_one_kind_are_two_faults() -> None:
    (found,) = results("TwoRenames", "L3-WAL-001")
    lacks = "through a missing fsync of the directory after a rename"
    assert found.signature.splitlines() == [
        f"loses tasks; {lacks} in add_task",
        f"shows what is gone; {lacks} in remove_task",
    ]
    cure = found.message.splitlines()[-1]
    assert cure.count("fsync") == 2 and cure.endswith("crash states are good")
    assert "in add_task (one of 3 such places)" in cure


@pytest.mark.parametrize("case_id", ["L2-CUT-003", "L3-WAL-001"])
@pytest.mark.parametrize(
    ("store", "cure"),
    [
        ("Buffered", "a flush before add_task returns (tried: close and open), all"),
        ("InPlace", "61.job written to a temporary file, then"),
        ("ReadsEveryFile", "61.job written to a temporary file (open must delete a leftover one)"),
    ],
)
def test_cures_other_than_an_fsync(store: str, cure: str, case_id: str) -> None:
    (found,) = results(store, case_id)
    assert f"\ncure: with {cure}" in found.message and found.message.endswith("are good")
    assert len(faults_of([found])) == 1


def test_a_temporary_file_that_replaces_a_file_adds_no_fault() -> None:
    (found,) = results("InPlace", "L3-WAL-003")
    assert [it.cause for it in faults_of([found])] == ["a missing temporary file in add_task"]


def test_kills_go_on_behind_the_first_fault() -> None:
    """Real kills show the same two faults as the recording. The cure says what it leaves."""
    both = "L2-CUT-003", "L2-KILL-002"
    found = results("HidesAll", *both)
    assert [(it.effect, it.cause, it.case_ids) for it in faults_of(found)] == [
        ("cannot be opened afterwards", "a missing temporary file in add_task", both),
        ("loses tasks", "its recovery or the order of its calls", both),
    ]
    assert found[0].message.endswith("are good, apart from another fault (loses tasks)")


def test_failed_calls_go_on_behind_the_first_fault() -> None:
    """F2. Only a list that is too short is called a loss."""
    faults = {it.cause: it.example for it in faults_of(results("Careless", "L4-TASK-001"))}
    lost = {cause: text.endswith(": a task is lost") for cause, text in faults.items()}
    assert lost == {"a failed rename": True, "a failed unlink": False}


def test_a_failed_call_is_not_blamed_for_a_missing_fsync() -> None:
    (found,) = results("TwoRenames", "L4-SYNC-002")
    assert "loses tasks even if no call fails" in found.signature
    assert "through" not in found.signature


def test_a_loss_that_only_posix_allows_names_no_real_file_system() -> None:
    (found,) = results("TrustsItsDirectory", "L4-SYNC-002")
    assert found.message.endswith("hit under: portable, posix-min")


def test_schedules_go_on_behind_the_first_fault() -> None:
    (found,) = results("SharedName", "L5-WAL-005")
    assert set(map(effect_of, found.signature.splitlines())) == {"raises errors", "wrong results"}


def test_a_store_without_dead_tasks_does_not_claim_to_list_them() -> None:
    assert results("Spool", "L4-DEAD-003")[0].verdict.value == "not claimed"


@pytest.mark.parametrize(("rebuilds", "verdict"), [("", "NOT MEASURED"), ("readers", "pass")])
def test_files_that_a_store_rebuilds_can_be_named(rebuilds: str, verdict: str) -> None:
    target = load_target("faulty_store:MapsItsLock", {"rebuilds": rebuilds})
    assert run(target, Options(case_ids=("L3-WAL-001",))).results[0].verdict.value == verdict
