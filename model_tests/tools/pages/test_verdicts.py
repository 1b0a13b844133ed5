"""The verdicts of `./run` say what the run checked for each protocol, and never more.

Most tests begin with the reports of a run that has passed, and then change one entry.
The slow test reads reports that the real commands have written.
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lychgate_conformance import Kind
from lychgate_conformance.mutants import catalogue, planted
from lychgate_dev.run import judge, page
from lychgate_dev.run.judge import Reports
from lychgate_dev.run.outcomes import Outcome
from lychgate_dev.run.parts import main_parts
from lychgate_dev.run.protocols import MODEL, MODELS, PROTOCOLS, SCENARIOS
from lychgate_dev.run.result import Result
from lychgate_tools.tlc import cfg
from lychgate_tools.tlc.spec_dir import TlcModel, own_spec
from lychgate_tools.ui.terminal import Status
from model_tests.harness.browser import resize, tab, visit  # noqa: F401  # `tab` is a fixture.
from model_tests.harness.needs import needs_injector
from model_tests.harness.programs import main

if TYPE_CHECKING:
    from playwright.sync_api import Page

pytestmark = [pytest.mark.slow, pytest.mark.weekly]

TLC, MACHINE, SUITE = range(3)
SIGNS = {"passed": "+", "partly checked": "~", "not checked": "?", "FAILED": "F"}
ALL_PASSED = ["+++++"] * 3


def columns(reports: Reports) -> list[str]:
    """Return a sign for each verdict."""
    rows = judge.rows(reports)
    return ["".join(SIGNS[row.verdicts[n].status.value] for row in rows) for n in range(3)]


def evidence(reports: Reports, row: int, column: int) -> str:
    return " ".join(it.text for it in judge.rows(reports)[row].verdicts[column].evidence)


def _passed_model(model: TlcModel) -> dict[str, Any]:
    return {
        "name": model.name,
        "expect": model.expect,
        "verdict": model.expect,
        "detail": "",
        "distinct": 100,
        "problems": [],
        "trace": [],
        "conditions_not_judged": [],
        "conditions_reached": list(cfg.parse(model.config).checked),
    }


def _machine_report(**row: object) -> dict[str, Any]:
    return {"models": [{"model": "DeadLetter", "examples": 20, "minimal": True, **row}]}


def passing(has_strace: bool = True) -> Any:
    """Return reports in which every model and scenario that `./run` chooses has passed."""
    models = [_passed_model(own_spec().model(name)) for name in MODELS]
    tlc = {"models": models, "not_checked": [], "dead_actions": [], "dead_clauses": []}
    actions = ["PowerCut", *(action for protocol in PROTOCOLS for action in protocol.actions())]
    shares = {action: {"taken": 2, "edges": 10} for action in actions}
    machine = _machine_report(failure="", taken=36, edges=180, actions=shares)
    guarantees = [_guarantee(kind, has_strace or kind is not Kind.POWER_CUT) for kind in Kind]
    suite = {"guarantees": guarantees, "findings": []}
    return Reports(tlc | {"tlc": "TLC 2.19", "spec": str(own_spec().root)}, machine, suite)


def _guarantee(kind: str, is_due: bool) -> dict[str, Any]:
    return {
        "kind": kind,
        "verdict": "passed" if is_due else "not tested",
        "due": is_due,
        "reason": "" if is_due else "the options leave it out",
        "left_out": 0,
        "scenarios": {name: {"passed": 3, "failed": 0} for name in SCENARIOS if is_due},
    }


def with_model(name: str, **changes: object) -> Reports:
    reports: Reports = passing()
    assert reports.tlc
    next(it for it in reports.tlc["models"] if it["name"] == name).update(changes)
    return reports


def guarantee_of(reports: Reports, kind: str) -> Any:
    assert reports.suite
    return next(it for it in reports.suite["guarantees"] if it["kind"] == kind)


def with_runs(kind: str, name: str, passed: int, failed: int) -> Reports:
    reports: Reports = passing()
    guarantee_of(reports, kind)["scenarios"][name] = {"passed": passed, "failed": failed}
    return reports


def test_a_run_chooses_everything_that_the_verdicts_need() -> None:
    assert columns(passing()) == ALL_PASSED


def test_each_cell_counts_only_what_belongs_to_its_protocol() -> None:
    assert "4 of 20 transitions sampled, no mismatch" in evidence(passing(), 0, MACHINE)
    assert evidence(passing(), 0, SUITE).count("3 runs passed") == 2


@pytest.mark.parametrize(
    ("model", "verdict", "column"),
    [
        (MODEL, "violates MutualExclusion", "~~~F~"),
        (MODEL, "violates NoLoss", "FFFFF"),
        (MODEL, "violates RemovalIsDurable", "~~F~~"),
        (MODEL, "violates Deadlock", "FFFFF"),
        (MODEL, "ok", "FFFFF"),  # A property cannot fail.
        (MODEL, "error timeout", "~~~~~"),
        ("DeadLetterTasks", "violates NoLoss", "FFFFF"),
        ("DeadLetterBrokenNoRepair", "ok", "+F+++"),
        ("DeadLetterBrokenNoFsync", "violates MutualExclusion", "F++++"),
        ("DeadLetterBrokenNoLock", "error memory", "+++~+"),
    ],
)
def test_a_wrong_result_of_tlc_shows_in_the_rows_that_rest_on_it(
    model: str, verdict: str, column: str
) -> None:
    reports = with_model(model, verdict=verdict, problems=["it differs from its configuration"])
    assert columns(reports) == [column, *ALL_PASSED[1:]]


def test_a_guarantee_that_the_model_no_longer_checks_does_not_hold() -> None:
    reports = with_model(
        MODEL, conditions_reached=["MutualExclusion", "NoLoss", "TasksAreKept", "NoStealing"]
    )
    assert columns(reports)[TLC] == "++~++"
    assert "does not check `RemovalIsDurable`" in evidence(reports, 2, TLC)


def test_a_failure_of_the_machine_clears_no_protocol() -> None:
    reports = passing()._replace(machine=_machine_report(failure="live differs"))
    assert columns(reports)[MACHINE] == "FFFFF"
    assert "this or another protocol" in evidence(reports, 0, MACHINE)


def test_a_failure_of_disk_is_no_verdict_on_the_minimal_engine() -> None:
    reports = passing()
    reports.machine["models"] += _machine_report(minimal=False, failure="live differs")["models"]
    assert columns(reports) == ALL_PASSED
    assert "Disk differs" in rendered(reports, has_passed=False)


@needs_injector
@pytest.mark.parametrize(
    ("bug", "protocol"),
    [
        ("lock-file-of-each-process", "Lock"),
        ("close-deletes-the-lock", "Lock"),
        ("remove-first", "Handoff"),
    ],
)
def test_a_bug_in_the_minimal_engine_fails_the_cell_of_its_protocol(
    bug: str, protocol: str, capsys: pytest.CaptureFixture[str]
) -> None:
    mutant = catalogue()[bug]
    kind, _scenario, _effect = mutant.notes["suite"].split()
    _program, *arguments = main_parts(None)[SUITE].command
    with planted(mutant):
        main([*arguments, "--only", kind, "--json"])

    reports = passing()._replace(suite=json.loads(capsys.readouterr().out))
    [row] = (row for row in judge.rows(reports) if row.protocol.name == protocol)
    assert row.verdicts.suite.status is judge.Status.FAILED


def test_an_action_that_no_example_took_is_not_checked() -> None:
    reports = passing()
    reports.machine["models"][0]["actions"]["Fsync"]["taken"] = 0
    del reports.machine["models"][0]["actions"]["Repair"]
    assert columns(reports)[MACHINE] == "~?+++"
    assert "`Fsync`: never taken" in evidence(reports, 0, MACHINE)


@pytest.mark.parametrize(("passed", "failed", "sign"), [(2, 1, "F"), (0, 0, "~")])
@pytest.mark.parametrize("row", range(5))
def test_only_a_scenario_that_passed_counts_for_its_protocol(
    row: int, passed: int, failed: int, sign: str
) -> None:
    kind = PROTOCOLS[row].fault_kinds[-1]
    name = PROTOCOLS[row].scenarios[-1]
    reports = with_runs(kind, name, passed, failed)
    assert columns(reports)[SUITE] == "+" * row + sign + "+" * (4 - row)
    assert f"`{name}`, {kind}" in evidence(reports, row, SUITE)


def test_a_suite_that_stopped_early_has_not_passed() -> None:
    reports = passing()
    for guarantee in reports.suite["guarantees"]:
        guarantee.update(verdict="not tested", reason="the run has ended early", scenarios={})
    assert columns(reports)[SUITE] == "?????"


def test_without_strace_the_rows_with_power_cuts_are_incomplete() -> None:
    reports = passing(has_strace=False)
    assert columns(reports)[SUITE] == "~+~+~"
    assert all("power-cut: not tested" in evidence(reports, row, SUITE) for row in (0, 2, 4))

    pairs = zip(main_parts(None)[:3], reports, strict=True)
    outcomes = [Outcome(part, 0, 0, [], report) for part, report in pairs]
    assert "3 of 5 protocols only partly checked" in Result(outcomes, is_plain=True).scope


@pytest.mark.parametrize("check", ["tlc", "machine", "suite"])
def test_a_check_without_a_report_has_checked_nothing(check: str) -> None:
    expected = ["?????" if it == check else "+++++" for it in ("tlc", "machine", "suite")]
    assert columns(passing()._replace(**{check: None})) == expected


# --- the page ---------------------------------------------------------------------------------


def rendered(reports: Reports, has_passed: bool = True) -> str:
    status = Status.OK if has_passed else Status.FAILED
    part = page.Part("a part", status, "its summary", "its command", ["check.json"])
    return page.render(reports, [part], status, "the scope", ["much else"])


def test_the_page_is_green_only_if_every_verdict_is() -> None:
    assert "overall good" in rendered(passing())
    assert "overall note" in rendered(passing(has_strace=False))
    assert "overall bad" in rendered(passing(), has_passed=False)


def test_the_page_has_a_date_so_that_an_old_one_can_be_recognised() -> None:
    assert re.search(r"\d{4}-\d\d-\d\d \d\d:\d\d", rendered(passing()))


def test_the_page_says_what_was_left_out() -> None:
    reports = passing()
    guarantee_of(reports, "pause")["left_out"] = 9
    html = rendered(reports)
    for text in ("much else", "144 more transitions", "9 faults outside the sample"):
        assert text in html


def test_the_page_shows_the_evidence_of_failures_as_text() -> None:
    reports = passing()
    finding = {"name": "add-dead", "kind": "kill", "cause": "", "fix": [], "command": "<y>"}
    reports.suite["findings"] = [finding | {"text": "<w> is lost", "history": ["<x> too"]}]
    html = rendered(reports._replace(machine=_machine_report(failure="<z> differs")))
    for letter in "wxyz":
        assert f"&lt;{letter}&gt;" in html and f"<{letter}>" not in html


def test_the_page_links_only_to_the_reports_beside_it() -> None:
    assert re.findall(r'<a href="([^"]+)"', rendered(passing())) == [
        "check.json",
        "save-a-file.html",
    ]


def test_a_specification_with_other_variables_still_gets_its_page() -> None:
    trace = [{"action": "Initial predicate", "values": {"renamed": "1"}}]
    assert "no picture" in rendered(with_model("DeadLetterBrokenNoLock", trace=trace))


def test_real_reports_give_verdicts_and_a_counterexample(
    tab: Page, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def report(*words: str) -> Any:
        main([*words, "--json"])
        return json.loads(capsys.readouterr().out)

    reports = Reports(
        report("check", "DeadLetterBrokenNoRepair"),
        report("walk", "--minimal", "DeadLetterAlone"),
        report("conform", "--mutant", "no-repair", "--scenario=add-dead", "--only=kill"),
    )
    assert columns(reports)[TLC] == "?~???" and columns(reports)[SUITE] == "?F???"
    assert reports.machine and columns(reports)[MACHINE] == "+++++"
    for count in ("taken", "edges"):
        shares = reports.machine["models"][0]["actions"].values()
        assert 0 < sum(share[count] for share in shares) == reports.machine["models"][0][count]

    path = tmp_path / "index.html"
    path.write_text(rendered(reports, has_passed=False), encoding="utf-8")
    resize(tab, 390, 800)
    visit(tab, path)
    tab.click(".counterexample summary")
    shown = tab.inner_text(".counterexample")
    assert "Broken on purpose" in shown and "Missing step" in shown and "Repair" in shown
    assert tab.evaluate("document.documentElement.scrollWidth") <= 390
