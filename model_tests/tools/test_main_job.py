"""`./run`: its parts are valid commands, its verdict is true, and Ctrl-C leaves nothing behind."""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest

from conformance.languages import survivors
from dev import main_job
from dev.cli import main as dev
from dev.main_job import JobPart, PartOutcome
from lychgate_tools.ui import ExitCode
from tools.programs import main, parse

pytestmark = pytest.mark.slow

PLACE = Path("/nowhere")
PARTS = [
    *main_job.all_parts(PLACE),
    *main_job.main_parts(PLACE),
]


@pytest.mark.parametrize("part", [it for it in PARTS if it.prints_json], ids=lambda part: part.key)
def test_every_part_is_a_valid_command_line(part: JobPart) -> None:
    assert parse([*part.command, "--json"]).json


@pytest.mark.parametrize(
    "part", [part for part in PARTS if part.command[1] == "check"], ids=lambda part: part.report
)
def test_every_part_with_tlc_selects_models(
    part: JobPart,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """The part selects our own models, even if the current directory has another specification."""
    (tmp_path / "spec").mkdir()
    (tmp_path / "spec" / "Other.tla").write_text("---- MODULE Other ----\n====\n")
    (tmp_path / "spec" / "Other.cfg").write_text("\\* This model holds.\n")
    monkeypatch.chdir(tmp_path)
    assert main([*part.command[1:], "--list"]) == ExitCode.OK
    assert "DeadLetter" in capsys.readouterr().out


def test_a_run_goes_from_the_specification_to_the_suite() -> None:
    commands = [part.command[1] for part in main_job.main_parts(PLACE)]
    assert commands == ["check", "walk", "conform"]


def test_no_part_overwrites_the_report_of_another() -> None:
    reports = [part.report.lower() for part in main_job.all_parts(PLACE)]
    assert len(set(reports)) == len(reports)


@pytest.mark.parametrize("program", ["lychgate", "./dev"])
@pytest.mark.parametrize("inside", [True, False], ids=["in the checkout", "elsewhere"])
def test_a_suggested_command_needs_no_activated_environment(
    program: str, inside: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(Path(__file__).parents[2] if inside else tmp_path)
    path, *words = shlex.split(main_job.as_typed([program, "a b"]))
    assert "/" in path and os.access(path, os.X_OK) and words == ["a b"]


def test_a_failed_check_outweighs_one_that_could_not_run() -> None:
    assert main_job.worst([0, 0, 0]) == ExitCode.OK
    assert main_job.worst([0, 2, 3]) == ExitCode.FAULT
    assert main_job.worst([2, 3, 1]) == ExitCode.FAILED
    assert main_job.worst([0, 77, 0]) == 77


@pytest.mark.parametrize("code", [1, 2, 3, 4, 77])
def test_the_verdict_names_each_part_that_did_not_pass(code: int) -> None:
    passed, other = PartOutcome(PARTS[0], 0, "", 0), PartOutcome(PARTS[1], code, "", 0)
    assert main_job.verdict([passed, passed], []) == "All 2 parts passed."
    assert main_job.verdict([passed, other], []) == f"1 of 2 parts did not pass: {PARTS[1].name}."


def test_without_strace_the_suite_passes_and_names_what_it_has_left_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    suite = main_job.main_parts(None)[-1]
    suite = replace(suite, command=(*suite.command, "--only=calls", "--only=power-cut"))
    monkeypatch.setenv("PATH", str(tmp_path))
    [outcome] = main_job._run([suite], tmp_path)
    assert outcome.code == ExitCode.OK
    assert re.match(
        "Not tested here: power-cut, because .*strace", main_job.left_out(outcome.report)
    )


def test_the_directory_must_be_writable(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "file").write_text("")
    (tmp_path / "index.html").write_text("the verdicts of an earlier run")
    code = dev(["run", "--report", str(tmp_path), str(tmp_path / "file")])
    assert not (tmp_path / "index.html").exists()
    assert code == ExitCode.FAULT
    assert "name another directory" in capsys.readouterr().err


def test_a_summary_counts_only_what_went_as_expected() -> None:
    models: list[dict[str, object]] = [
        {"problems": [], "expect": "ok"},
        {"problems": [], "expect": "violates Kept"},
        {"problems": [], "expect": "violates Told"},
    ]
    report = {"models": models, "tlc": "TLC 2.19", "spec": "/my/spec"}
    report |= {"dead_actions": [], "dead_clauses": []}
    said = main_job.summarise(report)
    assert said.startswith("1 model held, and 2 broken designs") and "TLC 2.19 in /my/spec" in said
    models[0]["problems"] = ["it violates an invariant"]
    said = main_job.summarise(report)
    assert said.startswith("0 models held") and "1 model did NOT give" in said
    walked = {"model": "M", "examples": 0, "failure": "", "taken": 90, "edges": 90}
    sampled = {"model": "N", "examples": 5, "failure": "", "taken": 30, "edges": 1000}
    said = main_job.summarise({"models": [walked, sampled], "not_walked": {}})
    assert "all 90 edges of M, and on 30 of the 1,000 edges of N" in said
    failed = {"models": [walked, sampled | {"failure": "live differs"}], "not_walked": {}}
    assert "differs from N: live differs" in main_job.summarise(failed)


@pytest.mark.parametrize("everything", [[], ["--all"]])
def test_a_run_whose_parts_crash_ends_with_a_page_that_has_checked_nothing(
    everything: list[str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Each part ends with Python's exit code 1, which must not count as a failed check."""
    crashing = (sys.executable, "-m", "no_such_module")
    monkeypatch.setattr(main_job, "_PROGRAMS", dict.fromkeys(main_job._PROGRAMS, crashing))
    monkeypatch.setattr("lychgate_tools.tlc.toolchain.find", lambda: None)
    monkeypatch.delenv("COLUMNS", raising=False)
    (tmp_path / "index.html").write_text("the verdicts of an earlier run")
    assert dev(["run", "--report", str(tmp_path), *everything]) == ExitCode.FAULT
    *_, handoff, _, last = capsys.readouterr().out.splitlines()
    assert handoff.startswith("Handoff") and handoff.count("not checked") == 3
    assert last.endswith(str(tmp_path / "index.html"))
    html = (tmp_path / "index.html").read_text(encoding="utf-8")
    assert html.count("? not checked") == 15 and "No module named no_such_module" in html


@pytest.mark.parametrize(
    ("printed", "its_code", "code"),
    [
        ("3 passed", 0, 0),
        ("1 failed, 2 passed", 1, 1),
        ("3 passed", 1, 1),
        ("2 passed, 1 skipped", 0, 2),
    ],
)
def test_one_part_runs_alone_and_names_the_others(
    printed: str,
    its_code: int,
    code: int,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    tests = ("sh", "-c", f"echo '{printed} in 0.5s'; exit {its_code}")
    monkeypatch.setattr(main_job, "_PROGRAMS", {"./test": tests})
    assert dev(["run", "--report", str(tmp_path), "--part", "tests"]) == code
    out, err = capsys.readouterr()
    assert err.startswith("This run takes about")
    assert f"the tests: {printed}" in out
    assert ("failed" in out) == bool(its_code)
    assert (str(tmp_path / "tests.txt") in out) == bool(code)
    assert "Left out: the other parts (check, machine, disk," in " ".join(out.split())


def test_ctrl_c_ends_the_run_and_all_that_it_has_started(tmp_path: Path) -> None:
    """No process is left, whatever sessions the children have made."""
    reports = tmp_path / "reports"
    reports.mkdir()
    (reports / "index.html").write_text("the verdicts of an earlier run")
    job = subprocess.Popen(
        [sys.executable, "-m", "dev.cli", "run", "--report", str(reports)],
        env={**os.environ, "MARK": str(tmp_path), "PYTHONPATH": os.pathsep.join(sys.path)},
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
    )
    while not (reports / "check.json").exists() and job.poll() is None:
        time.sleep(0.05)
    time.sleep(0.5)  # This lets the children begin their work, and any moment of it must do.
    job.send_signal(signal.SIGINT)
    _, err = job.communicate(timeout=120)
    assert (job.returncode, err.splitlines()[-1]) == (130, b"./dev: interrupted")
    assert b"Traceback" not in err
    assert survivors(tmp_path) == []
    assert not (reports / "index.html").exists()
