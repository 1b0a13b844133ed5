"""The trace of a bug shows the bug, whether it comes from the simulator, TLC or the suite."""

from __future__ import annotations

import re
import shutil
from dataclasses import replace
from functools import cache
from pathlib import Path

import pytest

from lychgate_conformance.blackbox.strace_adapter import need_strace
from lychgate_conformance.verdict import NotMeasured
from lychgate_tools.check.spec_dir import own_spec
from lychgate_tools.page import draw, from_simulator
from lychgate_tools.page.trace import Difference, Trace
from lychgate_tools.simulator.mutant import find_mutant
from lychgate_tools.simulator.mutant_search import led
from lychgate_tools.simulator.plan import RunPhase, RunPlan
from lychgate_tools.simulator.run import SimulatedRun
from lychgate_tools.simulator.workload import parse_workload
from tools.programs import main

_COMPACTION = "Return CreateCopy Copy FsyncCopy Rename"
_SIGNS = {Difference.SAME: "", Difference.MISSING: "-", Difference.EXTRA: "+"}


@cache
def plan_of(mutant: str) -> RunPlan:
    finding = led(find_mutant(mutant)).finding
    assert finding is not None
    return finding.plan


def story(trace: Trace) -> str:
    """Return the steps that a reader sees. "-" marks a missing one, and "+" an extra one."""
    return " ".join(_SIGNS[step.difference] + step.action for step in trace.steps if step.is_shown)


def buttons(page: Path) -> str:
    """Return the same from a page."""
    listed = re.findall(r'<li class="(\w+)([^"]*)">.*?"action">(\w+)', page.read_text("utf-8"))
    return " ".join(_SIGNS[Difference(a)] + name for a, b, name in listed if "minor" not in b)


@pytest.mark.parametrize(
    ("mutant", "steps", "line"),
    [
        ("no-fsync-data", "Return Write -Fsync Return PowerCut", "fsync(live)"),
        ("no-tail-repair", "Return -Repair Write Fsync", "_repair_tail(live)"),
        ("no-dir-fsync", f"{_COMPACTION} -FsyncDir Return", "fsync_dir("),
        ("fdatasync-after-rename", f"{_COMPACTION} -FsyncDir +OpenLive +Fsync", "fsync_dir("),
    ],
)
def test_a_mutant_is_drawn_as_its_difference_from_the_engine(
    mutant: str, steps: str, line: str
) -> None:
    trace = from_simulator.trace_of(plan_of(mutant))
    assert story(trace).startswith(steps)
    assert find_mutant(mutant).about in trace.broken and trace.steps[-1].violation
    shown = {file.name for step in trace.steps for file in step.files if file.matters}
    assert shown and all("dead_tasks-" in name for name in shown)
    change = trace.changes[0]
    gaps = {n for n, text in enumerate(change.lines, change.first) if line in text} & change.removed
    excerpts = [it for step in trace.steps for it in step.excerpts if it.path == change.path]
    around = [(n, it) for n in gaps for it in excerpts if it.first <= n < it.first + len(it.lines)]
    assert around, "some step shows the place of the line that the mutant lacks"
    assert all(n in it.removed for n, it in around), "no step shows that line as if it had run"


def test_the_marked_line_of_a_changed_function_makes_the_call() -> None:
    """This mutant adds lines, so the numbers of the lines that ran are not those of the file."""
    steps = from_simulator.trace_of(plan_of("in-place")).steps
    (code,) = next(step for step in steps if step.action == "Copy" and step.is_shown).excerpts
    assert "write_all(" in code.lines[min(code.marked) - code.first]


def test_an_injected_error_is_no_difference() -> None:
    trace = from_simulator.trace_of(plan_of("flag-not-set-by-add"))
    assert set(re.findall(r"[-+]\w+", story(trace))) == {"-SetFlag"}
    assert [step.action for step in trace.steps if "injects" in step.sentence] == ["Fsync"]


def test_the_correct_engine_has_no_bad_crash_state_and_no_difference() -> None:
    plan = RunPlan(parse_workload("two;0;add:a,task:t,giveup:t,remove:p"))
    with plan.engine().constants():
        run, moves = SimulatedRun(plan.engine(), plan), 0
        while run.enabled():
            run.take(0)
            moves += 1
    trace = from_simulator.trace_of(plan.then(RunPhase((0,) * moves, None, "kill")))
    assert not trace.broken and trace.verdict == "Every guarantee holds in this run."
    assert len(trace.steps) == len(run.trace) + 1
    assert not re.search("✗|MISSING|EXTRA", draw.text(trace, full=True))


def test_replay_prints_the_trace_and_writes_its_page(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    plan = plan_of("no-fsync-data")
    assert main(["replay", str(plan), "--page", str(tmp_path / "p.html")]) == 1
    short = capsys.readouterr().out
    assert "MISSING: A Fsync" in short and "Unlock." not in short
    assert buttons(tmp_path / "p.html") == "Return Write -Fsync Return PowerCut"
    assert main(["replay", str(plan), "--full"]) == 1
    assert "A Unlock." in capsys.readouterr().out
    early = replace(plan, phases=(RunPhase((0,) * 12, None, "kill"),))
    assert main(["replay", str(early)]) == 0
    assert "Every guarantee holds" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("model", "steps"),
    [
        ("DeadTasksNoFsyncDir", "Rename -FsyncDir"),
        ("DeadLetterNoRepair", "-Repair Write"),
        ("LockUnlinkedOnRelease", "+UnlinkLock"),
        ("QueueRemoveFirst", "+SkipAddDead"),
    ],
)
def test_a_rejected_design_is_drawn_as_its_difference_from_the_correct_one(
    model: str, steps: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    page = tmp_path / "p.html"
    assert main(["check", "--trace", model, "--page", str(page)]) == 0
    assert steps in buttons(page)
    html = page.read_text("utf-8")
    assert "Broken on purpose." in html and re.search("<del|Omit", html) and " is violated." in html
    printed = re.findall(r"(?m)^ *(\d+)  (\w+)$", capsys.readouterr().out)
    drawn = re.findall(r'<small>Step (\d+) of .*?"action">(\w+)', html)
    assert printed and printed == drawn[1:], "the page numbers the steps as the text does"


def test_a_step_that_another_program_shares_is_not_called_extra(tmp_path: Path) -> None:
    """The broken `sync` only fsyncs the name, but so does the correct creation of a log."""
    page = tmp_path / "p.html"
    assert main(["check", "--trace", "WalNoFsync", "--page", str(page)]) == 0
    assert "FsyncCopy FsyncName" in buttons(page)
    assert "<del" in page.read_text("utf-8").partition('<ol class="steps">')[0]


def test_the_threads_of_one_worker_have_names_of_their_own(tmp_path: Path) -> None:
    page = tmp_path / "p.html"
    assert main(["check", "--trace", "DeadLetterSharedDescriptor", "--page", str(page)]) == 0
    assert "locked by A1 and A2" in page.read_text("utf-8")


def test_a_model_that_holds_says_that_it_has_no_page(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["check", "--trace", "Lock", "--page", str(tmp_path / "p.html")]) == 0
    assert "p.html was not written" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "has_pictures"),
    [
        ('"Unlock", "Release">>', '"Unlock", "Release">>  \\* Add has no "fsync" now.', True),
        ("spoiled", "renamed", False),
    ],
)
def test_a_specification_that_a_reader_has_edited_gets_its_page(
    old: str, new: str, has_pictures: bool, tmp_path: Path
) -> None:
    spec = shutil.copytree(own_spec().root, tmp_path / "spec", symlinks=True)
    page = tmp_path / "p.html"
    text = (spec / "DeadLetter.tla").read_text("utf-8")
    assert old in text
    (spec / "DeadLetter.tla").write_text(text.replace('"Fsync", ', "").replace(old, new), "utf-8")
    words = ["check", "--trace", "DeadLetterAlone", "--spec", str(spec)]
    assert main([*words, "--page", str(page)]) == 1
    html = page.read_text("utf-8")
    assert "Write SetFlag ClearFlag" in buttons(page) and " ".join(words) in html
    assert ('<svg class="files"' in html) == has_pictures


@pytest.mark.slow
def test_a_failed_case_becomes_a_page(tmp_path: Path) -> None:
    try:
        need_strace()
    except NotMeasured as reason:
        pytest.skip(str(reason))
    backend = "lychgate_conformance.mutants:temp-file-not-fsynced"
    main(["conform", backend, "--case", "L3-DLQ-002", "--report", str(tmp_path)])
    (report,) = tmp_path.glob("*.json")
    page = tmp_path / "p.html"
    assert main(["replay", str(report), "--page", str(page)]) == 0
    assert re.search(r"rename\w* .*PowerCut$", buttons(page))
    html = page.read_text("utf-8")
    assert "Broken on purpose." in html and re.search('"violated">.*lost', html)
    assert "acknowledges <code>dead:a</code>" in html
