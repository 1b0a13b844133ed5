"""The engine's delivery queue and the suite's correct queues pass the delivery cases."""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path

import pytest

from conformance.languages import python_adapter
from examples import EXAMPLES
from lychgate_conformance import Options, Report, Verdict, all_cases, load_target, run
from lychgate_conformance.adapter.session import Command
from lychgate_conformance.harness.target import load_command
from lychgate_conformance.mutants import find_mutant
from lychgate_conformance.powercut.strace import strace_path
from lychgate_conformance.runner.result import Result
from lychgate_conformance.runner.smoke import smoke
from lychgate_tools.cli import main
from mutants import QUEUES

ENGINE = "lychgate_conformance.backends.delivery_queue:Engine"
QUIET = (Verdict.PASS, Verdict.NOT_SUPPORTED)
FEW = (
    *("L0-QPUT-001", "L0-QCLAIM-003", "L0-QEND-005", "L0-QEND-007", "L0-QSEQ-002"),
    *("L1-QOPEN-001", "L1-QLOCK-001", "L1-QLOCK-002", "L1-QLOCK-003", "L1-QKILL-002"),
)
"""These are cases of every kind, for adapters whose queue is fully tested elsewhere."""
ROOM = ("L0-QROOM-001", "L0-QROOM-002", "L0-QROOM-003", "L0-QROOM-006", "L0-QROOM-009")
FEW_INTERRUPTIONS = ("L2-QCUT-003", "L3-QCRASH-004", "L4-QOPEN-105", "L4-QPUT-106", "L5-QCLOSE-107")
MORE = int(os.environ.get("LYCHGATE_EXAMPLES", "100")) > 100
"""If this is set, every queue runs every case. Otherwise the queues share the cases."""


def ids_of(*levels: int) -> tuple[str, ...]:
    return tuple(it.id for it in all_cases() if it.profile == "delivery" and it.level in levels)


def trouble(report: Report) -> list[str]:
    return [f"{it.case.id}: {it.message}" for it in report.results if it.verdict not in QUIET]


def is_well(result: Result) -> bool:
    return result.verdict is Verdict.PASS or result.message.startswith("nothing to try")


def need_strace() -> None:
    if strace_path() is None:
        pytest.skip("strace is not installed: apt install strace")


@pytest.mark.parametrize("level", [0, pytest.param(1, marks=pytest.mark.slow)])
def test_the_engine_has_every_capability_that_it_declares(level: int) -> None:
    """The engine passes every case of levels 0 and 1 that applies to it."""
    report = run(load_target("delivery", in_process=True), Options(levels=(level,)))
    assert [it.case.id for it in report.results] == list(ids_of(level))
    others = [it.case.id for it in report.results if it.verdict is not Verdict.PASS]
    assert others == (["L0-QCLAIM-011"] if level == 0 else []), trouble(report)


@pytest.mark.slow
@pytest.mark.parametrize("case_id", ids_of(2, 3, 4, 5) if MORE else FEW_INTERRUPTIONS)
def test_the_engine_survives_kills_crashes_and_errors(case_id: str) -> None:
    """The engine passes a sample of the cases of levels 2 to 5 (L2, L4, L5, L7, L10, L11, L12)."""
    need_strace()
    report = run(load_target("delivery"), Options(case_ids=(case_id,)))
    assert all(map(is_well, report.results)), trouble(report)


@pytest.mark.parametrize("spec", QUEUES)
def test_other_queues_have_the_capabilities_that_they_declare(spec: str) -> None:
    """The suite asks for no more than the contract says (L1, L3, L6, L7, L9)."""
    ids = ids_of(0, 1) if MORE else FEW + ROOM
    report = run(load_target(spec, in_process=True), Options(case_ids=ids))
    assert trouble(report) == []
    assert sum(it.verdict is Verdict.PASS for it in report.results) >= len(FEW)


@pytest.mark.slow
@pytest.mark.parametrize("spec", QUEUES if MORE else QUEUES[1:])
def test_other_queues_survive_kills_crashes_and_errors(spec: str) -> None:
    """The suite raises no false alarm on a correct queue with another design (L2, L4, L11)."""
    need_strace()
    few = ("L3-QCRASH-002", "L4-QSHORT-001", "L4-QPUT-106")
    report = run(load_target(spec), Options(case_ids=ids_of(2, 3, 4) if MORE else few))
    assert all(map(is_well, report.results)), trouble(report)


def node_queue() -> Command:
    node = shutil.which("node")
    if node is None:
        pytest.skip("Node.js is not installed: apt install nodejs")
    return Command((node, str(EXAMPLES / "node_queue.mjs")))


def test_a_queue_in_another_language() -> None:
    """A queue and its adapter in Node.js pass (L1, L3, L5, L8)."""
    report = run(load_command(node_queue()), Options(case_ids=FEW))
    assert [it.verdict for it in report.results] == [Verdict.PASS] * len(FEW), trouble(report)


def test_the_engine_over_stdio() -> None:
    """The engine passes the same cases through the Python adapter (L1, L3, L5, L8)."""
    ids = ids_of(0, 1) if MORE else FEW[2:7]
    report = run(load_command(python_adapter(ENGINE)), Options(case_ids=ids))
    assert [it.verdict for it in report.results] == [Verdict.PASS] * len(ids), trouble(report)


def test_a_clock_that_cannot_be_set_is_waited_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The suite also tests a queue that uses the system's clock (L5)."""
    text = f"from {ENGINE.replace(':', ' import ')}\nclass Plain(Engine):\n    clock = None\n"
    (tmp_path / "plain_queue.py").write_text(text)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    report = run(load_command(python_adapter("plain_queue:Plain")), Options(case_ids=FEW[:2]))
    assert [it.verdict for it in report.results] == [Verdict.PASS] * 2, trouble(report)


def test_smoke_knows_queues() -> None:
    """`smoke` tests a queue's adapter with the calls of a queue."""
    for command in (python_adapter(ENGINE), node_queue()):
        result = smoke(command)
        assert [it.message for it in result.outcomes if it.verdict not in ("ok", "left out")] == []
        assert sum(it.verdict == "ok" for it in result.outcomes) >= 7


def test_a_mutant_shows_over_stdio_as_well() -> None:
    """The same case fails, and the message shows the wrong value (L8)."""
    mutant = find_mutant("queue-last-reason")
    assert mutant is not None
    report = run(load_command(python_adapter(mutant.spec)), Options(case_ids=("L0-QEND-005",)))
    (result,) = report.results
    assert result.verdict is Verdict.FAIL and "'second'" in result.message


def test_a_task_store_is_not_asked_for_a_queue() -> None:
    """A run omits the cases of the other profile. If one is requested, it is not supported."""
    report = run(load_target("nil"), Options(levels=(0,)))
    assert {it.case.profile for it in report.results} == {"tasks"}
    report = run(load_target("nil"), Options(case_ids=("L0-QPUT-001",)))
    assert [it.message for it in report.results] == ["not supported: profile=delivery"]


def test_the_commands_take_a_queue(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """`conform`, `replay` and `expect` work for a queue as they do for a task store."""
    case, reports, known = "L0-QEND-005", tmp_path / "reports", str(tmp_path / "known.json")
    how = ("--case", case, "--report", str(reports))
    assert main(("conform", "delivery", *how)) == 0
    assert {it.suffix for it in reports.iterdir()} == {".json", ".txt", ".xml", ".html"}
    report = reports / "conform-delivery.json"
    capabilities = json.loads(report.read_text())["backend"]["capabilities"]
    assert capabilities["profile"] == "delivery" and "pending_scope" not in capabilities
    assert main(("replay", str(report), "--case", case)) == 0
    mutant = ("conform", "--mutant", "queue-last-reason", *how)
    assert main(mutant) == 1
    failed = next(reports.glob("*last-reason.json"))
    assert main(("expect", str(failed), "--write", known, "--reason", "a mutant")) == 0
    assert main((*mutant, "--expect", known)) == 0
    capsys.readouterr()
    assert main(("conform", "--list", "--profile", "delivery", "--json")) == 0
    listed = json.loads(capsys.readouterr().out)
    assert {it["profile"] for it in listed["cases"]} == {"delivery"}
    assert list(listed["capabilities"])[0] == "profile" and len(listed["mutants"]) >= 55
