"""Run `lychgate check` with the real TLC on a tiny specification, also when it drifts or breaks."""

from __future__ import annotations

import _thread
import json
import os
import re
import shutil
import signal
import subprocess
import time
from pathlib import Path

import pytest

from lychgate_tools.cli import main
from lychgate_tools.tlc import java, toolchain
from lychgate_tools.tlc.runner import Runner, TlcRun, TlcTask
from lychgate_tools.ui import ExitCode
from tools import tiny


def _lychgate(capsys: pytest.CaptureFixture[str], *words: str) -> tuple[int, str, str]:
    code = main(words)
    out, err = capsys.readouterr()
    assert "Traceback" not in err
    return code, out, err


def test_everything_as_expected(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The verdicts, counterexamples and counts agree with the manifest.

    Only a broken model takes the action Barge. Its steps are not counted, because that would hide
    that no correct model takes it. The directory's name contains a space on purpose.
    """
    spec = tiny.write(tmp_path / "a spec")
    code, out, _ = _lychgate(
        capsys, "check", "--spec", str(spec), "--json", "--report", str(tmp_path / "reports")
    )
    report = json.loads(out)
    assert report["exit_code"] == code == ExitCode.OK
    assert {m["name"]: m["verdict"] for m in report["models"]} == {
        "Good": "ok",
        "Barged": "violates Mutex",
        "Lazy": "violates Ends",
    }
    assert (report["tlc"], report["spec"]) == (toolchain.find().name, str(spec))
    taken = {action["action"] for action in report["actions"]}
    assert {"LockTry", "Unlock", "Done"} <= taken and "Barge" not in taken
    assert json.loads((tmp_path / "reports" / "check.json").read_text()) == report


def test_drift_is_named_and_recorded(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    spec = tiny.write(tmp_path / "spec", numbers={"Good": {"distinct": 70, "depth": 5}})
    manifest = spec / "manifest.toml"
    code, out, _ = _lychgate(capsys, "check", "--spec", str(spec), "Good", "Barged")
    assert code == ExitCode.SHORT
    assert "Good: distinct is 7, but the manifest says 70" in out
    assert "Barged: trace_length is 3, but the manifest has no number" in out
    code, out, _ = _lychgate(capsys, "check", "--spec", str(spec), "--record")
    assert code == ExitCode.OK
    assert "distinct = 7\n" in manifest.read_text()
    again = tiny.write(tmp_path / "other")
    assert manifest.read_text().split() == (again / "manifest.toml").read_text().split()


def test_dead_action_is_a_failure(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    never = "Never == n > Max /\\ UNCHANGED vars\nNext == Never \\/"
    module = tiny.MODULE.replace("Next ==", never)
    spec = tiny.write(tmp_path / "spec", module)
    code, out, _ = _lychgate(capsys, "check", "--spec", str(spec))
    assert code == ExitCode.SHORT
    assert "Tiny.Never: no quick model ever takes this action" in out


def test_the_verdict_names_its_subject_and_what_was_left_out(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The model at the top uses a module of a folder, and --main runs it alone."""
    spec = tmp_path / "spec"
    tiny.write(spec / "subject")
    (spec / "Tiny.tla").symlink_to("subject/Tiny.tla")
    (spec / "Top.tla").write_text("---- MODULE Top ----\nEXTENDS Tiny\n====\n")
    shutil.copy(spec / "subject" / "Barged.cfg", spec / "Top.cfg")
    entry = '[[model]]\nmodule = "Top"\nconfig = "Top.cfg"\nexpect = "violates Mutex"\n'
    (spec / "manifest.toml").write_text(
        f'{entry}name = "Top"\nclass = "quick"\nmain = true\ntrace_length = 3\n'
        f'{entry}name = "Large"\nclass = "full"\n'
    )
    monkeypatch.chdir(tmp_path)
    code, out, _ = _lychgate(capsys, "check", "--main")
    assert code == ExitCode.OK
    summary, subject, left_out = out.splitlines()[-3:]
    assert summary.startswith("1 model, ")
    assert re.search(rf"TLC \d.* in {re.escape(str(spec))}\.", subject)
    assert left_out == (
        "Left out: 3 quick models (lychgate check), "
        "1 large model (lychgate check --time-class full), "
        "the search for actions and clauses that no model reaches."
    )


@pytest.mark.slow
def test_steps_are_counted_until_every_action_was_taken(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Only the second model takes `Late`, which is therefore not dead. The third adds no steps."""
    module = tiny.MODULE.replace("Next ==", "Late == n = 2 /\\ UNCHANGED vars\nNext == Late \\/")
    (tmp_path / "Tiny.tla").write_text(module)
    entries = ""
    for most, distinct, depth in (1, 4, 3), (2, 7, 5), (3, 10, 7):
        config = f"SPECIFICATION Spec\nCONSTANTS Workers = {{a, b}} Max = {most}\n"
        (tmp_path / f"M{most}.cfg").write_text(config)
        entries += f'[[model]]\nname = "M{most}"\nmodule = "Tiny"\nconfig = "M{most}.cfg"\n'
        entries += f'expect = "ok"\nclass = "quick"\ndistinct = {distinct}\ndepth = {depth}\n'
    (tmp_path / "manifest.toml").write_text(entries)
    code, out, _ = _lychgate(capsys, "check", "--spec", str(tmp_path), "--json", "--jobs", "1")
    steps = {it["action"]: it["generated"] for it in json.loads(out)["actions"]}
    assert code == ExitCode.OK, out
    assert steps["Late"] > 0 and steps["LockTry"] == 2 + 4


def test_negative_model_that_passes_is_a_failure(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    module = tiny.MODULE.replace('/\\ pc[w] = "idle" /\\ n < Max', "/\\ FALSE")
    spec = tiny.write(tmp_path / "spec", module)
    code, out, _ = _lychgate(capsys, "check", "--spec", str(spec), "Barged")
    assert code == ExitCode.SHORT
    assert "Barged: expected violates Mutex, got ok" in out


def test_spec_that_does_not_parse(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    spec = tiny.write(tmp_path / "spec", tiny.MODULE.replace("Init ==", "Init == /\\ /\\ ("))
    code, out, _ = _lychgate(capsys, "check", "--spec", str(spec), "Good")
    assert code == ExitCode.SHORT
    assert "Good: expected ok, got error parse" in out
    assert "module Tiny" in out


def test_unknown_operator_is_one_line(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    spec = tiny.write(tmp_path / "spec", tiny.MODULE.replace("Vacuous == n", "Vacuous == m"))
    code, out, _ = _lychgate(capsys, "check", "--spec", str(spec), "Good")
    assert code == ExitCode.SHORT
    assert "Unknown operator: `m'" in out


def test_time_out_is_inconclusive(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    spec = tiny.write(tmp_path / "spec")
    code, out, _ = _lychgate(capsys, "check", "--spec", str(spec), "Good", "--timeout", "0.01s")
    assert code == ExitCode.INCONCLUSIVE
    assert "got error timeout" in out


def test_trace_shows_steps_and_changes(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    spec = tiny.write(tmp_path / "spec")
    code, out, _ = _lychgate(capsys, "check", "--spec", str(spec), "--trace", "Barged")
    assert code == ExitCode.OK
    assert "  1  Initial predicate\n       held = {}\n       n = 0\n" in out
    assert "Barge\n       held: " in out
    assert '"idle" -> "in"' in out


def test_liveness_with_a_constraint_is_refused(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """We have seen a CONSTRAINT make a false liveness property pass."""
    spec = tiny.write(tmp_path / "spec")
    with (spec / "Good.cfg").open("a") as file:
        file.write("CONSTRAINT Vacuous\n")
    code, _, err = _lychgate(capsys, "check", "--spec", str(spec), "Good")
    assert code == ExitCode.SHORT
    assert "CONSTRAINTS with a liveness property can hide a violation" in err


@pytest.mark.parametrize(
    ("words", "hint"),
    [
        (["Goood"], "did you mean Good?"),
        (["--time-class", "full"], "has no full model"),
        (["--time-class", "fast"], "invalid choice"),
        (["--jobs", "0"], "not a whole number of at least 1"),
        (["--timeout", "soon"], "not a duration such as"),
        (["--memory", "lots"], "not a size such as"),
    ],
)
def test_usage_errors(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], words: list[str], hint: str
) -> None:
    spec = tiny.write(tmp_path / "spec")
    code, _, err = _lychgate(capsys, "check", "--spec", str(spec), *words)
    assert code == ExitCode.USAGE
    assert hint in err
    assert len(err.splitlines()) == 1


def test_spec_that_is_not_there(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    code, _, err = _lychgate(capsys, "check", "--spec", str(tmp_path))
    assert code == ExitCode.USAGE
    assert "has no manifest.toml" in err


def test_list_needs_no_tlc(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TLA2TOOLS_JAR", str(tmp_path / "none.jar"))
    spec = tiny.write(tmp_path / "spec")
    code, out, _ = _lychgate(capsys, "check", "--spec", str(spec), "--list")
    assert code == ExitCode.OK
    assert "Barged" in out
    assert "violates Mutex" in out
    for choice in (["Good"], ["--time-class", "full"]):
        assert "Barged" not in _lychgate(capsys, "check", "--spec", str(spec), "--list", *choice)[1]


def test_an_interrupt_keeps_the_results_so_far(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The interrupted model gets no verdict, and is not reported as a drift."""
    run, begun = Runner.run, list[TlcTask]()

    def interrupt_second(runner: Runner, task: TlcTask, progress: object) -> TlcRun:
        begun.append(task)
        if len(begun) == 2:
            _thread.interrupt_main()
            while not runner.is_stopped:
                time.sleep(0.01)
        return run(runner, task)

    monkeypatch.setattr(Runner, "run", interrupt_second)
    options = "--spec", str(tiny.write(tmp_path / "spec")), "--report", str(tmp_path)
    # A shell may have set SIGINT to be ignored.
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        code, out, _ = _lychgate(capsys, "check", *options, "--jobs", "1")
    finally:
        signal.signal(signal.SIGINT, handler)
    report = json.loads((tmp_path / "check.json").read_text())
    assert code == report["exit_code"] == ExitCode.INTERRUPTED
    assert [model["name"] for model in report["models"]] == ["Barged"]
    assert "not checked before the interrupt: Good Lazy" in out and "UNEXPECTED" not in out


ROOT = Path(__file__).resolve().parents[2]


@pytest.mark.slow
def test_plain_tlc_runs_what_the_tour_begins_with(tmp_path: Path) -> None:
    """The commands of the spec tour need no tool of ours, and git ignores what TLC leaves."""
    tour = (ROOT / "docs" / "spec-tour.md").read_text(encoding="utf-8")
    commands = re.findall(r"(?m)^    (.*)", tour)[:3]
    assert [command.split()[0] for command in commands] == ["cd", "java", "java"]
    shutil.copytree(ROOT / "spec", tmp_path / "spec")
    shutil.copy(ROOT / ".gitignore", tmp_path)
    tools = toolchain.find()
    (tmp_path / "spec" / "wal" / "tla2tools.jar").symlink_to(tools.jar)
    subprocess.run("git init -q && git add -A", cwd=tmp_path, shell=True, check=True)
    env = {"PATH": f"{tools.java.parent}:{os.environ['PATH']}", "HOME": str(tmp_path)}

    def said(command: str) -> str:
        done = subprocess.run(
            f"{commands[0]} && {command}",
            cwd=tmp_path,
            shell=True,
            env=env,
            check=False,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        return done.stdout

    assert "Model checking completed. No error has been found." in said(commands[1])
    assert "Error: Invariant SyncedSurvivesPowerCut is violated." in said(commands[2])
    status = ["git", "status", "--porcelain", "--untracked-files=all"]
    left = subprocess.run(status, cwd=tmp_path, check=True, capture_output=True, text=True).stdout
    assert [line for line in left.splitlines() if not line.startswith("A ")] == []


@pytest.mark.slow
def test_the_example_folder_needs_nothing_else(tmp_path: Path) -> None:
    """In a copy of the folder, plain TLC gives each verdict that the folder's README states."""
    folder = Path(shutil.copytree(ROOT / "docs" / "file-system", tmp_path / "copy"))
    rows = re.findall(r"(?m)^\| `(\S+)` \| (.*?) \|", (folder / "README.md").read_text("utf-8"))
    assert {name for name, _ in rows} == {it.name for it in ROOT.glob("spec/**/AtomicReplace*.cfg")}
    tools = toolchain.find()
    for name, verdict in rows:
        words = ["tlc2.TLC", "-metadir", f"states/{name}", "-config", name, "AtomicReplace.tla"]
        done = java.run([str(tools.java)], tools.jar, folder, words, toolchain.environment(), 120)
        assert verdict in done.stdout.decode(), name
