"""Each lesson has computed answers, hides them at first, and holds on real files."""

from __future__ import annotations

import io
import json
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from lychgate_conformance.powercut.state import crash_state_of
from lychgate_dev.site.guarantees import describe_state
from lychgate_tools.lessons import real_files, render
from lychgate_tools.lessons.lesson import LESSONS, Lesson
from lychgate_tools.lessons.simulate import endings, possible, trace_of
from lychgate_tools.tlc.spec_dir import own_spec
from lychgate_tools.traces.trace import Difference
from model_tests.harness.programs import main

EVERY_LESSON = pytest.mark.parametrize("lesson", LESSONS.values(), ids=list(LESSONS))


@EVERY_LESSON
def test_a_mistake_can_end_badly_and_its_correction_cannot(lesson: Lesson) -> None:
    broken, corrected = (
        {answer.is_good for answers in possible(lesson, it).values() for answer in answers}
        for it in (False, True)
    )
    has_mistake = lesson.name != "journal-with-recovery"
    assert corrected == {True}
    assert (False in broken) is has_mistake
    trace = trace_of(lesson)
    assert bool(trace.broken) is has_mistake
    assert any(step.violation for step in trace.steps) is has_mistake
    assert any(step.difference is not Difference.SAME for step in trace.steps) is has_mistake


@pytest.mark.slow
@EVERY_LESSON
def test_the_question_is_the_same_whatever_the_correction_is(lesson: Lesson) -> None:
    """What comes before the guess does not depend on the missing calls, or on what is wrong."""
    calls = tuple(call._replace(difference=Difference.SAME, why="") for call in lesson.program())
    innocent = replace(lesson, calls=calls, rule="")
    assert render.question(innocent, 80) == render.question(lesson, 80)
    before, _, _ = render.as_html(lesson).partition("<details")
    assert before == render.as_html(innocent).partition("<details")[0]


@EVERY_LESSON
def test_real_files_end_as_the_simulator_says(lesson: Lesson, tmp_path: Path) -> None:
    calls = list(real_files.run(lesson, tmp_path))
    assert len(calls) == len(lesson.program())
    files = {it.name: it.read_bytes() for it in tmp_path.iterdir()}
    if lesson.name != "fsync-failure":  # No power cut leaves what its page cache shows.
        assert crash_state_of(files) in [state for state, _ in endings(lesson)]
    if "lock" in files:
        assert [it.endswith("(granted)") for it in calls if ": lock" in it][-2:] == [True, True]


def test_a_real_lock_is_refused_to_the_corrected_program(tmp_path: Path) -> None:
    lesson = LESSONS["fork-with-a-lock"]
    calls = tuple(it._replace(difference=Difference.SAME) for it in lesson.program(True))
    corrected = replace(lesson, calls=calls)
    assert list(real_files.run(corrected, tmp_path))[-1] == "B: lock (refused)"


def test_the_commands_name_models_and_mutants_that_exist() -> None:
    known = {f"lychgate check --trace {name}" for name in own_spec().configs()}
    assert {it for lesson in LESSONS.values() for it in lesson.commands} - known == set()


def test_the_missing_call_appears_in_its_place_after_the_question(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["explain", "no-fsync-dir"]) == 0
    question, _, answer = capsys.readouterr().out.partition("Step by step:")
    assert "directory" not in question and "✗" not in question
    assert "2  the old version (any POSIX, ext4, XFS, Btrfs)" in answer
    marks = ("4  rename", "fsync the directory", "<- MISSING", "5  power cut", "Answer:")
    places = [answer.index(it) for it in marks]
    assert places == sorted(places)


@pytest.mark.parametrize(
    ("guess", "judgement"),
    [("2\n", "You are right."), ("1 3\n", "You missed: both. This cannot happen: one of them;")],
)
def test_a_terminal_waits_for_the_guess(
    guess: str, judgement: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Terminal(io.StringIO):
        def isatty(self) -> bool:
            return True

        def readline(self, size: int = -1, /) -> str:  # type: ignore[override]  # It reads text.
            assert "Question:" in screen.getvalue() and "Answer:" not in screen.getvalue()
            return guess

    screen = Terminal()
    monkeypatch.setattr(sys, "stdin", Terminal())
    monkeypatch.setattr(sys, "stdout", screen)
    assert main(["explain", "fork-with-a-lock"]) == 0
    assert judgement in screen.getvalue().splitlines()[-1]
    assert "✗" not in screen.getvalue()


def test_file_systems_differ(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["explain", "in-place-rewrite", "--json"]) == 0
    found = json.loads(capsys.readouterr().out)["possible"]
    assert "a damaged version" in found["ext4"] and "a damaged version" not in found["XFS"]


def test_a_state_is_put_into_words() -> None:
    assert describe_state("f=10a+1. g=f") == "f: 10 old bytes, 1 NUL byte; g: another name of f"
    assert describe_state("") == "no file" and describe_state("f=") == "f: empty"
