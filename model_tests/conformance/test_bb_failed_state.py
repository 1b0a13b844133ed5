"""A report contains the failing crash state, and `lychgate replay` gives it to the
backend again.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from lychgate_conformance import Options, Verdict, load_target, run
from lychgate_conformance.adapter.schema import load
from lychgate_conformance.blackbox.failed_state import crash_state_from
from lychgate_conformance.powercut.state import DIRECTORY, Symlink, crash_state_of
from lychgate_conformance.powercut.strace import strace_path
from lychgate_conformance.runner.report import as_json
from lychgate_tools.cli import main

MUTANT = "lychgate_conformance.mutants:dead-not-fsynced"


@pytest.fixture(scope="module")
def report(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the path of a report in which an acknowledged dead task is lost."""
    if strace_path() is None:
        pytest.skip("strace is not installed: apt install strace")
    found = run(load_target(MUTANT), Options(case_ids=("L3-DLQ-001",)))
    assert found.results[0].verdict is Verdict.FAIL
    path = tmp_path_factory.mktemp("report") / "report.json"
    path.write_text(json.dumps(as_json(found)))
    return path


Captured = pytest.CaptureFixture[str]


def test_the_crash_state_is_given_to_the_adapter_again(
    report: Path, tmp_path: Path, capsys: Captured
) -> None:
    """The replay uses the same bytes and sees the same result, and `--keep` saves the files.

    See requirement D17.
    """
    (result,) = json.loads(report.read_text())["results"]
    digest = result["image"]["digest"]
    assert f"crash state {digest}:" in result["message"]
    place = tmp_path / "image"
    words = ["replay", str(report), "--image", digest[:6], "--keep", str(place), "--json"]
    assert main(words) == 0
    said = json.loads(capsys.readouterr().out)
    assert said["same"] and said["digest"] == digest and said["case"] == "L3-DLQ-001"
    assert (place / "store" / "deferred-dead").read_bytes().strip(b"\0") == b""
    assert main(words) == 4 and "is not empty" in capsys.readouterr().err


def test_a_different_result_is_reported(report: Path, tmp_path: Path, capsys: Captured) -> None:
    changed = json.loads(report.read_text())
    crash_state = changed["results"][0]["image"]
    crash_state["seen"] = "dead=['a'] waiting=[]"
    other = tmp_path / "other.json"
    other.write_text(json.dumps(changed))
    assert main(["replay", str(other), "--image", crash_state["digest"]]) == 1
    shown = capsys.readouterr().out
    assert "then: dead=['a'] waiting=[]\nnow:  dead=[] waiting=[]\nnot as in the report" in shown


@pytest.mark.slow
def test_the_crash_state_of_a_delivery_queue_is_replayed(report: Path, capsys: Captured) -> None:
    target = load_target("lychgate_conformance.mutants:queue-acks-not-fsynced")
    said = as_json(run(target, Options(case_ids=("L3-QCRASH-002",))))
    path = report.with_name("queue.json")
    path.write_text(json.dumps(said))
    assert main(["replay", str(path), "--image", said["results"][0]["image"]["digest"]]) == 0
    assert "seq=1" in capsys.readouterr().out


def test_an_unknown_digest_is_refused(report: Path, capsys: Captured) -> None:
    assert main(["replay", str(report), "--image", "zz"]) == 4
    assert "there are: " in capsys.readouterr().err


def test_a_report_with_an_invalid_crash_state_is_rejected(report: Path) -> None:
    changed = json.loads(report.read_text())
    assert load("report-1").problem(changed) is None
    del changed["results"][0]["image"]["seen"]
    assert load("report-1").problem(changed) is not None


def test_every_kind_of_file_is_kept() -> None:
    entry: Callable[..., dict[str, str]] = dict
    found = {
        "entries": [
            entry(path="s"),
            entry(path="s/a", bytes="AP8="),
            entry(path="s/l", target="a"),
        ],
        "links": [],
    }
    assert crash_state_from(found) == crash_state_of(
        {"s": DIRECTORY, "s/a": b"\0\xff", "s/l": Symlink("a")}
    )
