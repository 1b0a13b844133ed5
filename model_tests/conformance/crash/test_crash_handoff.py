"""Without a checker, `lychgate crash` finds a line that is lost on its way between two files."""

from __future__ import annotations

import json
import random
import tempfile
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from lychgate_conformance.crash_tester.findings import CrashVerdict
from lychgate_conformance.crash_tester.handoff import judge_handoffs
from lychgate_conformance.crash_tester.record import Ignored, ProgramRun
from lychgate_conformance.crash_tester.rule import changed_files
from lychgate_conformance.crash_tester.without_checker import judge
from lychgate_conformance.powercut.cuts import Cut
from lychgate_conformance.powercut.micro_ops import ROOT, Recorder, Scope
from lychgate_conformance.powercut.models import PORTABLE, VERDICT_MODELS
from lychgate_conformance.powercut.moment import Moment
from lychgate_conformance.powercut.state import crash_state_of
from lychgate_conformance.recorder.recording import Recording
from lychgate_tools.cli import main
from model_tests.harness.needs import needs_strace
from model_tests.harness.profiles import scaled

TOOLS = """
put() { printf "$2" > $1.tmp; sync $1.tmp; mv $1.tmp $1; }
save() { put "$@"; sync $(dirname $1); }
"""
REMOVE = r"save waiting 'job 2\n'; "
ADD = r"save dead 'job 0\njob 1\n'; "


@pytest.fixture
def place(tmp_path, monkeypatch):
    files = tmp_path / "files"
    (files / "done").mkdir(parents=True)
    (files / "waiting").write_text("job 1\njob 2\n")
    (files / "dead").write_text("job 0\n")
    monkeypatch.chdir(files)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return files


def crash(script, *options):
    return main(["crash", *options, "--", "sh", "-c", TOOLS + script])


@needs_strace
@pytest.mark.parametrize(
    ("script", "options", "kill_is_enough"),
    [
        (REMOVE + ADD, [], True),
        (REMOVE + ADD, ["--model", "ext4"], True),
        (REMOVE + "echo job 1 >> dead; sync dead", [], True),
        (REMOVE + "save done/1 'job 1'", [], True),
        (r"rm waiting; sync .; save next 'job 1\njob 2\n'", [], True),
        (REMOVE + r"save dead '[\r\n  job 1,\r\n  job 0\r\n]'", [], True),
        ("echo job 1 > log; sync log .; " + REMOVE + ADD, ["--ignore", "log"], True),
        ("save other 1; echo ok; " + REMOVE + ADD + "echo ok; save other 2", [], True),
        # The order of the calls is right, but nothing keeps it on the disk.
        (ADD.replace("save", "put") + REMOVE, [], False),
        ("echo job 1 >> dead; " + REMOVE + "sync dead", [], False),
        ("mkdir new; echo ok; ln waiting new; sync new; rm waiting; sync .", [], False),
        # A journal protects the line only if it is durable, and only until it is removed.
        ("echo job 1 > j; " + REMOVE + ADD + "rm j; sync .", [], False),
        ("save j 'job 1'; " + REMOVE + "rm j; " + ADD, [], True),
    ],
)
def test_a_lost_line_is_shown(script, options, kill_is_enough, place, capfd):
    assert crash(script, "--json", *options) == 2
    undecided = json.loads(capfd.readouterr().out)["undecided"]
    [finding] = [it for it in undecided if it["problem"].startswith("A line that seems to move")]

    assert finding["outcomes"][0]["text"] == "'job 1' is in no file"
    assert finding["kill_is_enough"] is kill_is_enough
    kept = [path for path in Path(finding["kept"]).rglob("*") if path.is_file()]
    assert [path.name for path in kept if b"job 1" in path.read_bytes()] in ([], ["log"])


@needs_strace
def test_the_finding_names_the_files_and_the_order_for_a_real_move(place, capfd):
    assert crash(REMOVE + ADD) == 2
    out = " ".join(capfd.readouterr().out.split())
    assert "A line that seems to move from waiting to dead may be lost" in out
    assert "'job 1' is in no file (on ext4, xfs, btrfs)" in out
    assert "rename waiting.tmp -> waiting" in out
    assert "fix: This is only a suspicion" in out
    assert "If the program does move it, add it to dead, and fsync" in out


@needs_strace
def test_a_file_that_a_hard_link_replaces_is_not_taken_for_an_older_backup(place, capfd):
    """The worker takes its next batch before it has recorded the finished one."""
    (place / "working").write_text("job 9\n")
    take_next = "ln waiting working.tmp; mv working.tmp working; sync .; " + REMOVE
    assert crash(take_next + "save finished 'job 9'") == 2
    out = " ".join(capfd.readouterr().out.split())
    assert "seems to move from working to finished" in out and "'job 9' is in no file" in out


@needs_strace
@pytest.mark.parametrize(
    ("before", "script"),
    [
        ({}, ADD + REMOVE),
        ({}, "save j 'job 1'; " + REMOVE + ADD + "rm j; sync ."),
        ({}, REMOVE + "echo dropped; " + ADD),
        ({}, "mv waiting done; sync done ."),
        ({}, "mv waiting claimed; sync .; mv claimed done; sync done ."),
        ({}, "ln waiting done; sync done; rm waiting; sync ."),
        # A backup by a hard link needs no sync of its own, also if it replaces an older one.
        ({}, "ln waiting old; " + REMOVE),
        ({"old": "job 9\n"}, "ln waiting old.tmp; mv old.tmp old; " + REMOVE),
        ({}, "ln waiting done; " + REMOVE + "sync done"),
        # This loses a job, but not a whole line.
        ({"a": "[1, 2]", "b": "[0]"}, "save a [2]; save b '[0, 1]'"),
        ({"all": "job 1\n"}, REMOVE + ADD),
        ({"a": "[]\n\n", "b": "[1]\n"}, r"save a '[2]\n'; save b '[]\n\n'"),
        (
            {f"g{n}": f"x\nold {n}" for n in range(9)},
            r'for g in g?; do put $g "x\n$g"; done; sync .',
        ),
    ],
)
def test_a_pass_says_what_was_judged(before, script, place, capfd):
    for name, text in before.items():
        (place / name).write_text(text)
    assert crash(script) == 0
    out = " ".join(capfd.readouterr().out.split())
    assert "needs --check: data that moves between files (only whole, unchanged lines were" in out
    assert "changed files, each alone (" in out


def _run(disk: Recorder) -> ProgramRun:
    return ProgramRun(Recording(disk), Path("/files"), Ignored(Path("/files")))


def _save(disk: Recorder, name: str, data: bytes, syncs_directory: bool = True) -> None:
    inode = disk.create(ROOT, f"{name}.tmp").number
    disk.write(inode, 0, data)
    disk.sync(Scope.FILE, inode)
    disk.rename(ROOT, f"{name}.tmp", ROOT, name)
    if syncs_directory:
        disk.sync(Scope.DIR, ROOT)


def test_unrelated_binary_files_share_no_line():
    noise = random.Random(0).randbytes
    disk = crash_state_of({"a": noise(1 << 20), "b": noise(1 << 20)}).mount()
    _save(disk, "a", noise(1 << 20))
    _save(disk, "b", noise(1 << 20))
    assert judge(_run(disk)).not_judged == []


def test_two_files_may_be_exchanged_between_directories():
    disk = crash_state_of({"a": b"first", "d/b": b"second"}).mount()
    disk.exchange(ROOT, "a", disk.nodes[ROOT].entries["d"], "b")
    disk.sync(Scope.ALL)
    assert judge(_run(disk)).not_judged == []


def test_a_binary_file_may_be_lost_on_its_way():
    data = random.Random(0).randbytes(5000)
    disk = crash_state_of({"a": data, "b": b"old"}).mount()
    _save(disk, "a", b"new")
    _save(disk, "b", data)
    assert [finding.paths for finding in judge(_run(disk)).undecided] == [["a", "b"]]


def test_a_correct_handoff_to_a_large_log_builds_no_version_of_that_log():
    log = b"an old job\n" * 100_000
    disk = crash_state_of({"waiting": b"job 0\n", "dead": log}).mount()
    dead = disk.nodes[disk.nodes[ROOT].entries["dead"]]
    for number in range(50):
        disk.write(dead.number, len(dead.data), b"job %d\n" % number)
        disk.sync(Scope.FILE, dead.number)
        _save(disk, "waiting", b"job %d\n" % (number + 1))
        disk.ack("moved")

    run, verdict = _run(disk), CrashVerdict()
    judge_handoffs(verdict, run, PORTABLE, changed_files(run.replay), databases=())
    assert verdict == CrashVerdict()
    assert run.replay.bytes_built < len(log)


NAMES = st.sampled_from(["a", "b", "c"])
CONTENTS = st.lists(st.sampled_from([b"x\n", b"y\n", b"z\n"]), max_size=2).map(b"".join)
STEPS = st.tuples(
    st.sampled_from(["save", "save", "save", "append", "unlink", "rename", "report"]),
    NAMES,
    NAMES,
    CONTENTS,
    st.booleans(),
)


def _play(disk: Recorder, kind: str, name: str, other: str, data: bytes, syncs: bool) -> None:
    entries = disk.nodes[ROOT].entries
    if kind == "save":
        _save(disk, name, data, syncs_directory=False)
    elif kind == "report":
        disk.sync(Scope.ALL)
        disk.ack("saved")
    elif name not in entries:
        return
    elif kind == "append":
        disk.write(entries[name], len(disk.nodes[entries[name]].data), data)
        disk.sync(Scope.FILE, entries[name])
    elif kind == "unlink":
        disk.unlink(ROOT, name)
    else:
        disk.rename(ROOT, name, ROOT, other)
    if syncs:
        disk.sync(Scope.DIR, ROOT)


def _lines_by_path(state):
    return {path: set(content.split()) for path, content in state.files().items()}


@pytest.mark.slow
@settings(max_examples=scaled(300))
@given(
    st.dictionaries(NAMES, CONTENTS, min_size=1),
    st.lists(STEPS, min_size=2, max_size=4),
    st.sampled_from(sorted(VERDICT_MODELS)),
)
@example(
    {"a": b"x\n"}, [("rename", "a", "b", b"", False), ("save", "a", "a", b"", False)], "portable"
)
def test_the_handoff_rule_equals_brute_force(start, steps, model_name):
    model = VERDICT_MODELS[model_name]
    disk = crash_state_of(start).mount()
    for step in steps:
        _play(disk, *step)
    disk.sync(Scope.ALL)
    disk.ack("exit")

    run = _run(disk)
    reports = [Cut(at) for at in (0, *run.replay.reports)]
    reported = [_lines_by_path(run.replay.files(cut)) for cut in reports]
    inodes = [{path: it.inode for path, it in run.replay.tree(cut).items()} for cut in reports]

    def lost(at, state):
        """Return the lines that a state loses, and those of them that move."""
        count = run.replay.reported(at)
        before, after = reported[count], reported[count + 1]
        needed = set().union(*before.values()) & set().union(*after.values())
        missing = needed.difference(*_lines_by_path(state).values())

        moving = set(missing)
        staying = before.keys() & after.keys()
        for path in staying:
            is_backed_up = inodes[count][path] in inodes[count + 1].values()
            moving -= before[path] if is_backed_up else before[path] & after[path]
        return missing, moving

    atomic = replace(model, split_cross_rename=False)
    losses = [
        lost(at, state)
        for at in run.replay.moments[:-1]
        for state in Moment(disk, atomic, at).states()
    ]
    verdict = judge(run, model)
    handoffs = [
        it for it in verdict.undecided if it.problem.startswith("A line that seems to move")
    ]

    if any(missing for missing, _ in losses):
        assert verdict.findings or verdict.not_judged
    if any(moving for _, moving in losses):
        assert handoffs
    for finding in handoffs:
        missing, _ = lost(finding.cut.at, run.replay.files(finding.cut))
        assert missing
        assert run.replay.files(finding.cut).files() in [
            state.files() for state in Moment(disk, atomic, finding.cut.at).states()
        ]
