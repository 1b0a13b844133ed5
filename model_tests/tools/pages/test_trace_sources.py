"""The trace of a bug shows the bug."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest

from lychgate_tools.tlc.output import TlcVerdict, TraceState
from lychgate_tools.tlc.spec_dir import own_spec
from lychgate_tools.tlc.values import parse_state
from lychgate_tools.traces import from_tlc, terminal
from lychgate_tools.traces.trace import Difference
from model_tests.harness.programs import main

_SIGNS = {Difference.SAME: "", Difference.MISSING: "-", Difference.EXTRA: "+"}


def buttons(page: Path) -> str:
    """Return the steps that a reader sees. "-" marks a missing one, and "+" an extra one."""
    listed = re.findall(r'<li class="(\w+)([^"]*)">.*?"action">(\w+)', page.read_text("utf-8"))
    return " ".join(_SIGNS[Difference(a)] + name for a, b, name in listed if "minor" not in b)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("model", "steps"),
    [
        ("DeadLetterBrokenNoFsyncDir", "Rename -FsyncDir"),
        ("DeadLetterBrokenNoRepair", "-Repair Write"),
        ("QueueBrokenRemoveFirst", "+SkipAddDead"),
    ],
)
def test_a_rejected_design_is_drawn_as_its_difference_from_the_correct_one(
    model: str, steps: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    page = tmp_path / "p.html"
    assert main(["check", "--trace", model, "--full", "--page", str(page)]) == 0
    assert steps in buttons(page)
    html = page.read_text("utf-8")
    assert "Broken on purpose." in html and re.search("<del|Omit", html) and " is violated." in html
    out = capsys.readouterr().out
    assert out.splitlines()[-1] in re.sub("<.*?>", "", html), "the page has the text's verdict"
    printed = re.findall(r"(?m)^ {0,2}(\d+)  (?:[\w.]+: )?(\w+)", out)
    drawn = re.findall(r'<small>Step (\d+) of .*?"action">(\w+)', html)
    assert printed and printed == drawn, "the page numbers the steps as the text does"


def test_a_step_that_another_program_shares_is_not_called_extra(tmp_path: Path) -> None:
    """The broken `sync` only fsyncs the name, but so does the correct creation of a log."""
    page = tmp_path / "p.html"
    assert main(["check", "--trace", "WalBrokenNoFsync", "--page", str(page)]) == 0
    assert "FsyncCopy FsyncName" in buttons(page)
    assert "<del" in page.read_text("utf-8").partition('<ol class="steps">')[0]


@pytest.mark.slow
def test_the_threads_of_one_worker_have_names_of_their_own(tmp_path: Path) -> None:
    page = tmp_path / "p.html"
    assert main(["check", "--trace", "DeadLetterBrokenSharedDescriptor", "--page", str(page)]) == 0
    assert "locked by A1 and A2" in page.read_text("utf-8")


@pytest.mark.slow
def test_a_model_that_holds_says_that_it_has_no_page(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["check", "--trace", "AtomicReplace", "--page", str(tmp_path / "p.html")]) == 0
    assert "p.html was not written" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "has_pictures"),
    [
        (
            '"Unlock", "RemoveFromWal">>',
            '"Unlock", "RemoveFromWal">>  \\* Add has no "fsync" now.',
            True,
        ),
        ("fsyncFailed", "renamed", False),
    ],
)
def test_a_specification_that_a_reader_has_edited_gets_its_page(
    old: str, new: str, has_pictures: bool, tmp_path: Path
) -> None:
    spec = shutil.copytree(own_spec().root, tmp_path / "spec")
    page = tmp_path / "p.html"
    text = (spec / "DeadLetter.tla").read_text("utf-8")
    assert old in text
    (spec / "DeadLetter.tla").write_text(
        text.replace('"Fsync", ', "", 1).replace(old, new), "utf-8"
    )
    words = ["check", "--spec", str(spec), "--trace", "DeadLetterAlone"]
    assert main([*words, "--page", str(page)]) == 1
    html = page.read_text("utf-8")
    assert "Write SetFlag ClearFlag" in buttons(page) and " ".join(words) in html
    assert ('<svg class="files"' in html) == has_pictures


def _drawn(model: str, verdict: TlcVerdict) -> str:
    trace = from_tlc.trace_of(own_spec().model(model), verdict)
    return terminal.text(trace, 100, False)


def _state(action: str, variables: str) -> TraceState:
    return TraceState(action, "", parse_state(variables))


@pytest.mark.parametrize("model", ["AtomicReplace", "DeadLetterAlone"])
def test_a_trace_that_ends_in_an_error_names_no_violation(model: str) -> None:
    """TLC 2.19 prints a trace after a failed Assert. TLC 2.15 does not, so we write the verdict."""
    error = "The first argument of Assert evaluated to FALSE"
    states = (_state("Initial predicate", "n = 0"), _state("Count", "n = 1"))
    text = _drawn(model, TlcVerdict("error", kind="evaluation", detail=error, trace=states))
    assert error in text and "violated" not in text


def test_a_step_has_its_arguments_unless_they_only_repeat_its_actor() -> None:
    """Only a recent TLC prints them, so we write the verdict."""
    states = (
        _state("Initial predicate", "pc = [w1 |-> 0, w2 |-> 0]"),
        TraceState("Lock", "", parse_state("pc = [w1 |-> 1, w2 |-> 0]"), '("w1")'),
        TraceState("Claim", "", parse_state("pc = [w1 |-> 2, w2 |-> 0]"), '("w1",t2)'),
        TraceState("Expire", "", parse_state("pc = [w1 |-> 0, w2 |-> 1]"), "(t2)"),
    )
    verdict = TlcVerdict(
        "violates", "Ends", trace=states, loop_to=1, loop_action="Wake", loop_arguments="(\x1b)"
    )
    text = _drawn("AtomicReplace", verdict)
    for name in ("w1: Lock ", 'w1: Claim("w1",t2)', "Expire(t2)", r"Wake(\x1b) loops back"):
        assert name in text


def test_a_file_that_never_changes_is_drawn() -> None:
    """The index is deleted. Only the rows that stay behind explain why that is a bug."""
    empty = "[mem |-> <<>>, disk |-> {<< <<>> >>}]"
    both = "[index |-> 1, rows |-> 2]"
    rest = f"ino |-> <<{empty}, {empty}>>, dirs |-> {{{both}}}, fd |-> [f |-> 0], lk |-> {{}}"
    states = (
        _state("Initial predicate", f"fs = [dir |-> {both}, {rest}]"),
        _state("Delete", f"fs = [dir |-> [index |-> 0, rows |-> 2], {rest}]"),
    )
    assert "rows: [" in _drawn("AtomicReplace", TlcVerdict("violates", "Whole", trace=states))


@pytest.mark.parametrize(
    ("model", "cells", "is_damaged"),
    [
        ("AtomicReplace", '<<1, 7>>, 0, "0", "<p>"', False),
        ("AtomicReplace", '"NUL"', True),
        ("DeadLetterOnDisk", '"a>"', True),
    ],
)
def test_only_what_the_model_means_as_damage_is_called_so(
    model: str, cells: str, is_damaged: bool
) -> None:
    inode = f"[mem |-> <<{cells}>>, disk |-> {{<< <<{cells}>> >>}}]"
    rest = "dir |-> [log |-> 1], dirs |-> {[log |-> 1]}, fd |-> [f |-> 0], lk |-> {}"
    states = (_state("Initial predicate", f"fs = [ino |-> <<{inode}>>, {rest}]"),)
    text = _drawn(model, TlcVerdict("violates", "Whole", trace=states))
    assert ("damaged" in text) == is_damaged
