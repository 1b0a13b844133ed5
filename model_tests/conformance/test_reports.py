"""Test the HTML, JUnit and JSON reports, the list of known failures, and `lychgate replay`."""

from __future__ import annotations

import json
import re
import shlex
import sys
from dataclasses import replace
from html.parser import HTMLParser
from pathlib import Path
from xml.etree import ElementTree

import pytest

from conformance.languages import STORE, python_adapter
from lychgate_conformance import Options, Report, Verdict, load_target, run
from lychgate_conformance.adapter.schema import load
from lychgate_conformance.harness.target import load_command
from lychgate_conformance.runner.html import as_html
from lychgate_conformance.runner.junit import as_junit
from lychgate_conformance.runner.options import select
from lychgate_conformance.runner.report import as_json, as_text
from lychgate_conformance.runner.result import Known
from lychgate_conformance.runner.summary import bugs_of, guarantee_of, headline
from lychgate_conformance.verdict import signature_of
from lychgate_tools.cli import main

NEWEST_FIRST = "lychgate_conformance.mutants:newest-first"
CONTROL = "lychgate_conformance.mutants.stores.control:Control"
IDS = ("L0-ADD-001", "L0-DEAD-005", "L0-DMG-001")


@pytest.fixture(scope="module")
def report() -> Report:
    """Return a report with one passed, one failed and one unsupported case."""
    return run(load_target(NEWEST_FIRST), Options(case_ids=IDS))


class Page(HTMLParser):
    """This parser checks that tags are balanced, and collects ids, rows and links."""

    VOID = ("meta", "input", "br")

    def __init__(self, text: str) -> None:
        super().__init__()
        self.open: list[str] = []
        self.ids: list[str] = []
        self.rows: dict[str, str] = {}
        self.outside: list[str] = []
        self.feed(text)
        self.close()

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        named = dict(attrs)
        if tag not in self.VOID:
            self.open.append(tag)
        if named.get("id"):
            self.ids.append(str(named["id"]))
        if "data-verdict" in named:
            self.rows[str(named["id"])] = str(named["data-verdict"])
        self.outside += [str(named[it]) for it in ("src", "href") if named.get(it)]

    def handle_endtag(self, tag: str) -> None:
        assert self.open.pop() == tag


def test_the_page_is_complete_and_self_contained(report: Report) -> None:
    """One file contains every case, the digest, the capabilities and the data, and
    loads nothing.
    """
    text = as_html(report)
    page = Page(text)
    assert page.open == [] and len(set(page.ids)) == len(page.ids)
    assert page.rows == {it.case.id: it.verdict.value for it in report.results}
    assert all(it.startswith("#L") for it in page.outside)
    assert not re.search(r"https?://|@import|url\(", text)
    for said in (report.sentence, as_json(report)["suite"]["digest"], "pending_scope", "python"):
        assert said in text
    data = re.search(r'id="report">(.*?)</script>', text, re.DOTALL)
    assert data is not None and json.loads(data[1]) == as_json(report)


HOSTILE = """
from lychgate_conformance.mutants.stores.control import Control

class Hostile(Control):
    claims = {"pending_scope": "all"}

    def remove_task(self, task_id):
        raise ValueError("</script><script>alert(1)</script>\\x00\\ud83d & <b>")
"""


@pytest.fixture
def hostile(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    name = f"hostile_{tmp_path.name.replace('-', '_')}"
    (tmp_path / f"{name}.py").write_text(HOSTILE)
    monkeypatch.syspath_prepend(str(tmp_path))
    return f"{name}:Hostile"


def test_what_a_backend_says_cannot_change_a_report(hostile: str, tmp_path: Path) -> None:
    """An error message may contain markup, NUL and lone surrogates (F3)."""
    found = run(load_target(hostile), Options(case_ids=("L0-REM-002",)))
    assert Page(as_html(found)).rows == {"L0-REM-002": "fail"}
    assert "<script>alert" not in as_html(found)
    ElementTree.fromstring(as_junit(found).encode())
    as_json(found), as_text(found).encode("utf-8")


def test_junit(report: Report) -> None:
    root = ElementTree.fromstring(as_junit(report).encode())
    (suite,) = root
    counts = [suite.get(name) for name in ("tests", "failures", "errors", "skipped")]
    assert counts == ["3", "1", "0", "1"]
    cases = {str(it.get("name"))[:11].strip(): [inner.tag for inner in it] for it in suite[1:]}
    assert cases == {"L0-ADD-001": [], "L0-DEAD-005": ["failure"], "L0-DMG-001": ["skipped"]}


def test_json_follows_its_schema(report: Report) -> None:
    assert load("report-1").problem(json.loads(json.dumps(as_json(report)))) is None


# --- Commands ------------------------------------------------------------------------------------


@pytest.fixture
def saved(report: Report, tmp_path: Path) -> Path:
    path = tmp_path / "report.json"
    path.write_text(json.dumps(as_json(report)))
    return path


def test_recommendations_are_marked(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["conform", "--list", "--case", "L0-FILE-003"]) == 0
    assert "SHOULD" in capsys.readouterr().out
    assert main(["conform", "--list", "--case", "L0-ADD-001"]) == 0
    listed = capsys.readouterr().out
    assert "MUST" in listed and "SHOULD" not in listed


@pytest.mark.parametrize("text", ["", "[]", '{"schema": "other"}', "\0", "[" * 100_000])
def test_a_file_that_is_not_a_report_gives_one_line(
    text: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "r.json"
    path.write_text(text)
    for command in ("replay", "expect"):
        assert main([command, str(path)]) == 4
        assert capsys.readouterr().err.count("\n") == 1
    assert main(["replay", str(tmp_path / "absent.json")]) == 4


def test_replay_runs_what_failed(saved: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["replay", str(saved)]) == 0
    out = capsys.readouterr().out
    assert "FAIL  L0-DEAD-005" in out and "every case ended as in the report" in out


def test_replay_notices_a_different_verdict(
    saved: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    said = json.loads(saved.read_text())
    said["results"][0]["verdict"] = "fail"
    saved.write_text(json.dumps(said))
    assert main(["replay", str(saved), "--case", "L0-ADD-001"]) == 1
    assert "L0-ADD-001 was 'fail' and is 'pass'" in capsys.readouterr().out
    assert main(["replay", str(saved), "--case", "L1-KILL-001"]) == 4


def test_replay_of_an_adapter_uses_its_command(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    words = python_adapter(NEWEST_FIRST).words
    report = tmp_path / "r"
    case = ["--case", "L0-DEAD-005"]
    assert main(["conform", *case, "--report", str(report), "--", *words]) == 1
    (path,) = report.glob("*.json")
    capsys.readouterr()
    assert main(["replay", str(path), "--dry-run"]) == 0
    assert shlex.split(capsys.readouterr().out)[0] == sys.executable
    assert main(["replay", str(path), "--json"]) == 0
    assert json.loads(capsys.readouterr().out) == {"same": True, "cases": {"L0-DEAD-005": "fail"}}


@pytest.mark.slow
def test_expected_failures(saved: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """A known failure needs a reason, makes the run conformant, and must not go stale."""
    known = tmp_path / "known.json"
    assert main(["expect", str(saved)]) == 1
    assert main(["expect", str(saved), "--write", str(known)]) == 4
    assert "explain them with --reason" in capsys.readouterr().err
    assert main(["expect", str(saved), "--write", str(known), "--reason", "issue 12"]) == 0
    assert main(["expect", str(saved), "--old", str(known)]) == 0
    cases = ["--case", "L0-ADD-001", "--case", "L0-DEAD-005", "--expect", str(known)]
    capsys.readouterr()
    assert main(["conform", NEWEST_FIRST, *cases]) == 0
    out = capsys.readouterr().out
    assert "KNOWN FAIL  L0-DEAD-005" in out and "expected: issue 12" in out
    assert "violates a guarantee in 1 case, as expected" in out
    assert main(["conform", CONTROL, *cases, "--json"]) == 1
    said = json.loads(capsys.readouterr().out)
    assert said["stale"] == {"L0-DEAD-005": "pass"} and said["verdict"] == "not conformant"
    saved.write_text(json.dumps(said))
    assert main(["expect", str(saved), "--write", str(known)]) == 0
    assert json.loads(known.read_text())["failures"] == []


def test_another_bug_in_a_known_case_is_new() -> None:
    """A known failure covers one bug, and not every failure of its case."""
    target = load_target(NEWEST_FIRST)
    for signature, code in (("", 0), ("dead tasks: another fault", 1)):
        known = {"L0-DEAD-005": Known("issue 12", signature)}
        found = run(target, Options(case_ids=("L0-DEAD-005",), expected=known))
        assert (found.results[0].known, int(found.exit_code)) == (code == 0, code)


def test_each_bug_of_a_case_counts(report: Report) -> None:
    """Each bug is shown in full once.

    Knowing the first bug of a case does not excuse the second.
    """
    failed = next(it for it in report.results if it.signature)
    other = next(it.case for it in report.results if it.case.level == 0 and it is not failed)
    both = replace(failed, message="'a' lost\nanother bug: it died", signature="lost\ndied")
    again = replace(failed, case=other, message="'b' lost\nits history", signature="lost")
    found = [(it.effect, len(it.case_ids)) for it in bugs_of([both, again])]
    assert found == [("loses tasks", 2), ("dies", 1)]
    two = replace(report, results=(both, replace(again, message=again.message * 2)))
    assert "its history" not in as_text(two) and "bug 2, calls: it died" in as_text(two)
    assert Known("", both.signature).covers("died") and not Known("", "lost").covers(both.signature)


def test_a_signature_tells_bugs_apart_and_not_runs() -> None:
    lost = "process kill: killed before pwrite64(/tmp/world-{n}/log), call {n}: 'a' lost\nmore {n}"
    one, two = (signature_of(lost.format(n=it), exact=False) for it in (3, 41))
    assert one == two != signature_of(lost.replace("lost", "twice").format(n=3), exact=False)
    told = "the retried task: got ['first', {}], expected 2"
    assert signature_of(told.format(None), True) != signature_of(told.format(2), True)
    made = "a task: got '7f3b9c2d1e0a{}'"
    assert signature_of(made.format(4), True) == signature_of(made.format(5), True)


def test_the_report_opens_with_the_summary(report: Report) -> None:
    """Every form has the same summary, to which an unsupported case adds nothing."""
    (fault,) = bugs_of(report.results)
    assert (fault.guarantee, fault.case_ids) == ("calls", ("L0-DEAD-005",))
    answer = headline(report.results)
    assert answer == f"calls: {fault.effect}" == as_text(report).splitlines()[0]
    assert answer in as_html(report) and answer in as_junit(report)
    assert as_json(report)["summary"] == {"calls": fault.effect}


def test_every_form_shows_a_partial_pass(report: Report) -> None:
    cut = replace(report, results=(replace(report.results[0], partial="3 of 9 faults"),))
    for form in (as_text, as_html, as_junit, as_json):
        text = str(form(cut)).partition("<script")[0]
        assert "3 of 9 faults" in text and "safe in what was tried" in text


def test_quick_covers_each_guarantee() -> None:
    """`--quick` has a case for every guarantee in both profiles, and the report lists its cases."""
    for profile, more in (("tasks", {"races"}), ("delivery", set[str]())):
        ids = [it.id for it in select(Options(profile=profile, quick=True))]
        wanted = {"calls", "process kill", "power cut", "failed calls, full disk", "restarts"}
        assert {guarantee_of(it) for it in ids} == wanted | more and len(ids) < 15
    found = run(load_target(CONTROL), Options(levels=(0,), quick=True))
    assert found.case_ids == tuple(it.case.id for it in found.results) and found.exit_code == 0


BROKEN_LISTS = {
    "is listed twice": [{"id": "L0-ADD-001", "reason": "a"}, {"id": "L0-ADD-001", "reason": "b"}],
    "no case named": [{"id": "L0-ADD-999", "reason": "a"}],
    "reason: the length is 0": [{"id": "L0-ADD-001", "reason": ""}],
    'it has no "failures[0].reason" field': [{"id": "L0-ADD-001"}],
}


@pytest.mark.parametrize("said", BROKEN_LISTS)
def test_a_list_of_known_failures_that_is_wrong(
    said: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "known.json"
    failures = BROKEN_LISTS[said]
    head = {"schema": "lychgate-expectations/1", "backend": "x"}
    path.write_text(json.dumps({**head, "failures": failures}))
    assert main(["conform", CONTROL, "--case", "L0-ADD-001", "--expect", str(path)]) == 4
    assert said in capsys.readouterr().err


# --- Capabilities and budgets --------------------------------------------------------------------


def test_an_understated_capability_is_reported() -> None:
    """The store keeps the caller's ids, although it declares that it does not (D2, U2)."""
    target = load_command(python_adapter(STORE, "caller_ids=no", "list_order=any"))
    report = run(target, Options(case_ids=("L0-ADD-001",), probe=True))
    assert {"caller_ids", "list_order"} <= {it.capability for it in report.understated}
    # SQLite rejects lone surrogates.
    assert "any_text" not in {it.capability for it in report.understated}
    assert "The backend could declare caller_ids=yes" in as_text(report)
    assert report.exit_code == 0


def test_a_budget_ends_a_run(capsys: pytest.CaptureFixture[str]) -> None:
    """Cases that never began are inconclusive, and so is the run."""
    report = run(load_target(CONTROL), Options(levels=(0,), budget_s=1e-9))
    assert {it.verdict for it in report.results} == {Verdict.INCONCLUSIVE}
    assert report.exit_code == 2 and "the budget of" in as_text(report)
    assert main(["conform", CONTROL, "--budget", "0"]) == 4
