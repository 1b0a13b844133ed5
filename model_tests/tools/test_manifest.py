"""Test how the manifest of models is read, compared with TLC's results, and updated."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest

from lychgate_tools.check import manifest as manifests
from lychgate_tools.check.manifest import TlcModel, parse, rewritten
from lychgate_tools.check.models import ModelResult, compare, dead_actions, measurements
from lychgate_tools.check.spec_dir import Spec
from lychgate_tools.tlc.output import TlcVerdict, TraceState
from lychgate_tools.ui import ExitCode, UserError

TEXT = '''# What TLC must say.

[[model]]
name = "Lock"  # the lock alone
module = "MCLock"
config = "Lock.cfg"
expect = "ok"
class = "quick"
distinct = 10  # with two workers
depth = 7
about = """
Several lines, with a number = 3
inside."""

[[model]]
name = "Broken"
module = "MCLock"
config = "Broken.cfg"
expect = "violates Mutex"
class = "quick"
about = "new"

[[unmodelled]]
step = "MakeDir"
reason = "directories are made once"
'''
OK = TlcVerdict("ok", distinct=10, depth=7)
LOCK = parse(TEXT, "here").models[0]
BROKEN = parse(TEXT, "here").models[1]


def test_reads_everything() -> None:
    manifest = parse(TEXT, "here")
    assert [model.name for model in manifest.models] == ["Lock", "Broken"]
    assert (LOCK.distinct, LOCK.depth, LOCK.deadlock, LOCK.liveness) == (10, 7, True, False)
    assert manifest.unmodelled == {"MakeDir": "directories are made once"}


@pytest.mark.parametrize(
    ("old", "new", "hint"),
    [
        ("[[model]]", "[model", "not valid TOML"),
        ('class = "quick"', 'class = "fast"', "class must be quick or full"),
        ('expect = "ok"', 'expect = "passes"', "expect must be"),
        ("depth = 7", 'depth = "7"', "depth must be of type int"),
        ("depth = 7", "dephts = 7", "did you mean depth?"),
        ('module = "MCLock"\n', "", "lacks module"),
        ('name = "Broken"', 'name = "Lock"', "two models are named Lock"),
        ("reason =", "why =", "lacks step or reason"),
    ],
)
def test_mistakes_are_one_line(old: str, new: str, hint: str) -> None:
    with pytest.raises(UserError) as caught:
        parse(TEXT.replace(old, new, 1), "spec/manifest.toml")
    assert hint in caught.value.message
    assert caught.value.message.startswith("spec/manifest.toml")


def test_agreement_gives_no_problem() -> None:
    assert compare(LOCK, OK) == []


@pytest.mark.parametrize(
    ("model", "verdict", "says"),
    [
        (LOCK, replace(OK, distinct=9), "distinct is 9, but the manifest says 10"),
        (LOCK, replace(OK, depth=8), "depth is 8, but the manifest says 7"),
        (replace(LOCK, depth=None), OK, "depth is 7, but the manifest has no number"),
        (LOCK, TlcVerdict("violates", violated="Mutex"), "expected ok, got violates Mutex"),
        (BROKEN, OK, "expected violates Mutex, got ok"),
        (BROKEN, TlcVerdict("violates", violated="TypeOK"), "got violates TypeOK"),
        (
            BROKEN,
            TlcVerdict("error", kind="parse", detail="at line 3"),
            "got error parse (at line 3)",
        ),
    ],
)
def test_every_drift_is_named(model: TlcModel, verdict: TlcVerdict, says: str) -> None:
    """A specification may shrink unnoticed, or a broken model may fail for another reason."""
    assert any(says in problem for problem in compare(model, verdict))


def test_length_of_a_counterexample() -> None:
    trace = tuple(TraceState("A", "M", {}) for _ in range(5))
    verdict = TlcVerdict("violates", violated="Mutex", distinct=99, trace=trace)
    assert measurements(BROKEN, verdict) == {"trace_length": 5}
    assert compare(replace(BROKEN, trace_length=5), verdict) == []
    assert compare(replace(BROKEN, trace_length=4), verdict) == [
        "trace_length is 5, but the manifest says 4"
    ]


def test_another_tlc_may_find_another_loop_but_no_other_verdict() -> None:
    model, trace = replace(BROKEN, trace_length=4), (TraceState("A", "M", {}),)
    loop = TlcVerdict("violates", violated="Mutex", trace=trace, loop_to=1)
    assert not compare(model, loop)
    assert compare(model, replace(loop, loop_to=None))
    assert compare(model, replace(loop, violated="Other"))


def test_a_disjunct_over_an_empty_set_is_not_a_dead_action() -> None:
    verdict = replace(OK, coverage=Counter({("M", "Next"): 0, ("M", "Never"): 0}))
    assert dead_actions([ModelResult(LOCK, verdict, 0.0, ())]) == [("M", "Never")]


def test_recording_changes_numbers_only() -> None:
    """Comments, order and expected verdicts stay as they are, and a missing number is added."""
    text = rewritten(TEXT, {"Lock": {"distinct": 12, "depth": 8}, "Broken": {"trace_length": 5}})
    assert "distinct = 12  # with two workers\ndepth = 8\n" in text
    assert 'class = "quick"\ntrace_length = 5\n' in text
    assert 'name = "Lock"  # the lock alone' in text
    assert "with a number = 3\ninside." in text
    undone = text.replace("= 12", "= 10").replace("depth = 8", "depth = 7")
    assert undone.replace("trace_length = 5\n", "") == TEXT


def test_recording_removes_a_stale_number() -> None:
    text = rewritten(TEXT, {"Lock": {"distinct": 12}})
    assert "depth" not in text.split("[[model]]")[1]


def test_unknown_model_suggests_the_nearest() -> None:
    manifest = parse(TEXT, "here")
    with pytest.raises(UserError) as caught:
        manifest.chosen(["Lokc"], "quick")
    assert "did you mean Lock?" in caught.value.message
    assert caught.value.code == ExitCode.USAGE
    assert [model.name for model in manifest.chosen(["Broken", "Broken"], "full")] == ["Broken"]
    assert manifest.chosen([], "full") == []


def test_manifests_of_the_top_and_of_the_folders_are_joined(tmp_path: Path) -> None:
    """Recording changes only the file that has the model, and a name is unique in all files."""
    (tmp_path / "wal").mkdir()
    top, below = tmp_path / "manifest.toml", tmp_path / "wal" / "manifest.toml"
    top.write_text(TEXT)
    below.write_text(TEXT.replace('"Lock"', '"Wal"').replace("Broken", "Torn"))
    spec = Spec(tmp_path)
    manifests.record(spec, {"Torn": {"trace_length": 5}})
    assert top.read_text() == TEXT
    assert [(it.config, it.trace_length) for it in manifests.load(spec).models] == [
        ("Lock.cfg", None),
        ("Broken.cfg", None),
        ("wal/Lock.cfg", None),
        ("wal/Torn.cfg", 5),
    ]
    below.write_text(TEXT)
    with pytest.raises(UserError, match="wal/manifest.toml: two models are named Lock"):
        manifests.load(spec)
