"""The chapters of "How it works" are current, their claims hold, and their switches work."""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
import sys
from argparse import Namespace
from dataclasses import replace
from pathlib import Path

import pytest

from lychgate_conformance.mutants import catalogue, planted
from lychgate_conformance.mutants.edits import Edit
from lychgate_dev.chapters import command, evidence, excerpts, markdown, traces
from lychgate_dev.chapters.chapter import CORE, ROOT, Chapter, Switch, chapters, operators, switches
from lychgate_tools.tlc.spec_dir import own_spec
from lychgate_tools.traces import sources
from lychgate_tools.traces.from_dead_letter import MODULE_PATH
from lychgate_tools.traces.trace import Difference
from lychgate_tools.ui.errors import ExitCode, UserError
from model_tests.derived.dead_letter.support.steps import step_names
from model_tests.harness.needs import needs_injector, needs_strace
from model_tests.harness.programs import main

FOLDER = ROOT / markdown.FOLDER
AGAIN = "This is out of date. Run ./dev chapters."
EVERY_SWITCH = pytest.mark.parametrize("switch", switches().values(), ids=switches())


def test_the_pages_and_pictures_are_current() -> None:
    on_disk = [*FOLDER.glob("[0-9]*.md"), *FOLDER.glob("pictures/*")]
    written = {it.relative_to(FOLDER).as_posix(): it.read_text(encoding="utf-8") for it in on_disk}
    assert written == markdown.files(), AGAIN


@pytest.mark.slow
def test_the_evidence_is_current() -> None:
    """TLC would get the same input today, and each shrunk example still ends with its error."""
    assert list(evidence.outdated(evidence.load())) == [], AGAIN


@pytest.mark.slow
def test_evidence_that_no_longer_fits_is_recorded_again() -> None:
    entries, recorded = evidence.load(), evidence.load()
    entries["2-tail-repair"]["digest"] = "of an older specification"
    entries["no-fsync"]["steps"].pop()
    outdated = evidence.outdated(entries)
    assert list(outdated) == ["2-tail-repair", "no-fsync"]
    entries |= {name: record() for name, record in outdated.items()}
    assert entries["2-tail-repair"] == recorded["2-tail-repair"]
    # The shrinker may end with other steps than last time, but they must fail in the same way.
    assert entries["no-fsync"]["error"] == recorded["no-fsync"]["error"]
    assert not evidence.outdated(entries)


@pytest.mark.slow
def test_a_story_that_the_specification_forbids_is_an_error() -> None:
    [chapter] = [it for it in chapters() if it.name.endswith("lock")]
    second = replace(chapter.steps[0], before=['GiveUp(B, "y")'], action="Lock(B)")
    both_lock = [chapter.steps[0], second]
    task = evidence.story(replace(chapter, steps=both_lock))
    with pytest.raises(UserError, match="TLC could not follow"):
        evidence.run_tlc("Story", task)


@pytest.mark.slow
def test_nothing_is_written_while_the_engine_disagrees_with_the_specification(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(command, "ROOT", tmp_path)
    monkeypatch.setattr(evidence, "FILE", tmp_path / "evidence.json")
    with planted(catalogue()["no-fsync-dir"]), pytest.raises(UserError, match="skips FsyncDir"):
        command.run(Namespace(all=False, json=False))
    assert not list(tmp_path.iterdir())


def test_indentation_makes_evidence_outdated_but_a_comment_does_not() -> None:
    """The column of a conjunct decides to which list it belongs."""

    def digest(module: str) -> str:
        return evidence._digest(replace(evidence.story(chapters()[0]), modules={"Story": module}))

    module = "A == \\/ /\\ x\n        /\\ y\n"
    assert digest(module) == digest(f"\\* A comment.\n{module}")
    assert digest(module) != digest(module.replace("\n   ", "\n"))


@pytest.mark.parametrize(
    ("entry", "reason"),
    [
        ("lock.py renamed", "0 functions named renamed"),
        ("dead_letters.py __init__", "2 functions named __init__"),
        ("dead_letters.py remove", "no line of remove belongs to Write"),
    ],
)
def test_an_excerpt_that_no_longer_fits_says_why(entry: str, reason: str) -> None:
    with pytest.raises(UserError, match=f"{entry}.*{reason}.*chapters/text"):
        excerpts.function(entry, "Write")


def test_a_patch_that_no_longer_fits_names_its_switch() -> None:
    switch = switches()["no-fsync"]
    mutant = replace(
        switch.mutant, edits=(Edit(switch.mutant.places[0], "", "a line that is gone", ""),)
    )
    with pytest.raises(UserError, match="mutant no-fsync no longer fits.*core.txt"):
        excerpts.gap(replace(switch, mutant=mutant))


@pytest.mark.parametrize("chapter", chapters(), ids=lambda it: it.name)
def test_the_sentences_use_only_names_that_exist(chapter: Chapter) -> None:
    """People write the sentences, so a rename in the core or in the model does not reach them."""
    paths = [
        *(ROOT / CORE).glob("*.py"),
        *own_spec().model("DeadLetterBrokenNoLock").paths().values(),
    ]
    source = " ".join(it.read_text("utf-8") for it in paths)
    source += " ".join(own_spec().configs())
    sentences = [chapter.before, chapter.after, chapter.exercise.task, chapter.exercise.solution]
    sentences += [step.sentence for step in chapter.steps]
    names = re.findall(r'`"?(\w+)"?`', " ".join(sentences))
    assert set(names) <= set(re.findall(r"\w+", source))


@pytest.mark.parametrize("chapter", chapters(), ids=lambda it: it.name)
def test_every_step_shows_its_action(chapter: Chapter) -> None:
    for step in traces.story(chapter).steps:
        assert step.excerpts[0].lines[0].startswith(f"{step.action}(")


def test_every_step_of_the_programs_is_shown_with_its_code_and_every_switch_once() -> None:
    shown = [step for chapter in chapters() for step in chapter.steps]
    names = step_names()
    assert all(step.code for step in shown if step.name in names)
    assert sorted(step.switch for step in shown if step.switch) == sorted(switches())


def test_the_overview_names_real_actions_and_functions() -> None:
    overview = (FOLDER / "README.md").read_text(encoding="utf-8")
    core = "".join(path.read_text(encoding="utf-8") for path in (ROOT / CORE).glob("*.py"))
    for chapter in chapters():
        [row] = re.findall(rf"(?m)^\|.*\({chapter.name}\.md\).*", overview)
        actions, functions = (re.findall(r"(\w+)`", cell) for cell in row.split(" | ")[2:])
        assert actions and set(actions) <= {step.name for step in chapter.steps}
        assert functions and all(f"def {name}(" in core for name in functions)


@EVERY_SWITCH
def test_a_counterexample_shows_where_it_differs(switch: Switch) -> None:
    """It also has the verdict that `lychgate check` expects of its model."""
    model = own_spec().model(switch.model)
    found = traces.consequences(switch)
    assert found.gap
    steps = found.counterexample.steps
    assert f"`{model.expect.removeprefix('violates ')}` is violated" in steps[-1].violation
    assert any(step.is_shown and step.difference is not Difference.SAME for step in steps)
    if model.expect in ("violates NoLoss", "violates RemovalIsDurable"):
        assert any(survivor.is_bad for survivor in steps[-1].files[0].disk)


@EVERY_SWITCH
def test_a_finding_is_about_the_task_and_the_harm_of_its_story(switch: Switch) -> None:
    violation = traces.broken_story(switch).steps[-1].violation
    harm = "is there" if "RemovalIsDurable" in violation else "is lost"
    named = re.search(r"Task (\w) has left", violation)
    task = named[1] if named else "x"  # The other violations name no task, and are about x.
    assert f"task '{task}' {harm}" in switch.finding


@pytest.mark.slow
@needs_injector
@needs_strace
@EVERY_SWITCH
def test_the_command_of_a_switch_shows_the_finding_that_its_chapter_quotes(
    switch: Switch, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """If a fault has moved, the top of switches.toml says how to find its new number."""
    monkeypatch.setenv("COLUMNS", "200")
    _program, *words = shlex.split(switch.command)
    code = main(words)

    report = capsys.readouterr().out
    assert code == ExitCode.FAILED, report
    assert re.findall(r"(?m)^FAILED  (.*)", report) == [switch.finding], report


@pytest.mark.parametrize(
    ("bug", "says"),
    [
        ("NoFsync", "This can happen on ext4, XFS and Btrfs."),
        ("NoFsyncCopy", "This can happen on ext4 and XFS. We did not find it on Btrfs."),
        ("NoRepair", "on every file system, even without a power cut."),
        # test_original_design.py finds these two results on real file systems.
        ("OriginalFailedFsync", "on ext4, XFS and Btrfs, but only if a record ends exactly"),
        ("Original", "POSIX allows this, but we did not find it on ext4, XFS or Btrfs."),
    ],
)
def test_a_counterexample_says_where_it_can_happen(bug: str, says: str) -> None:
    model = f"DeadLetterBroken{bug}"
    switch = next((switch for switch in switches().values() if switch.model == model), None)
    assert says in (traces.broken_story(switch) if switch else traces.counterexample(model)).verdict


def test_a_switch_loses_the_record_that_its_story_keeps() -> None:
    assert "Task y has left" in traces.broken_story(switches()["no-fsync-copy"]).steps[-1].violation


def test_a_missing_repair_shows_the_half_line_and_the_record_that_has_joined_it() -> None:
    file = traces.broken_story(switches()["no-repair"]).steps[-1].files[0]
    assert file.cache == (("torn", "tail"), ("damaged", "y"))
    assert file.disk == ((file.cache, True),)


def test_every_operator_in_the_steps_of_a_chapter_is_explained() -> None:
    defined = sources.definitions(MODULE_PATH, excerpts.source(MODULE_PATH))
    shown = {name for chapter in chapters() for name in traces.names_in_actions(chapter)}
    assert shown & defined.keys() == {operator.partition("(")[0] for operator in operators()}


@pytest.mark.parametrize("chapter", chapters(), ids=lambda it: it.name)
def test_a_correct_story_lacks_nothing_and_loses_nothing(chapter: Chapter) -> None:
    for step in traces.whole_story(chapter):
        assert step.difference is Difference.SAME
        assert not any(survivor.is_bad for file in step.files for survivor in file.disk)


@pytest.mark.slow
@pytest.mark.parametrize("chapter", chapters(), ids=lambda it: it.name)
def test_the_exercise_has_the_result_of_its_solution(chapter: Chapter, tmp_path: Path) -> None:
    exercise = chapter.exercise
    shutil.copytree(ROOT / "spec", tmp_path / "spec")
    (tmp_path / "spec" / exercise.module).write_text(exercise.solved(), encoding="utf-8")
    check = [sys.executable, "-m", "lychgate_tools.cli", "check", "--trace", exercise.model]
    done = subprocess.run(check, cwd=tmp_path, capture_output=True, text=True)
    violated = exercise.verdict.removeprefix("violates ")
    assert f"{violated} is violated" in done.stdout, done.stdout + done.stderr
