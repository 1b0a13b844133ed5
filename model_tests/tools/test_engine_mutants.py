"""The simulator catches every mutant of the engine, and the real engine passes the same runs.

Each mutant's entry gives a hint: the workload, and the steps at which the run is preempted, killed
or made to fail. `./dev mutants engine --search 60` searches without that hint.
"""

from __future__ import annotations

import math
from dataclasses import replace
from pathlib import Path
from unittest import mock

import pytest

from lychgate.core import dead_letters, lines
from lychgate_conformance.mutants.patch import Edit
from lychgate_tools.check import manifest
from lychgate_tools.check.spec_dir import Spec
from lychgate_tools.simulator.mutant import MUTANTS, EngineMutant, codes_of, find_mutant, injected
from lychgate_tools.simulator.mutant_search import control, free, led, shrunk
from lychgate_tools.simulator.plan import parse_plan
from lychgate_tools.simulator.replay import command, replay
from lychgate_tools.simulator.starts import DATA, find_start
from lychgate_tools.ui import UserError

ROOT = Path(__file__).resolve().parents[2]

RUNS = {(m.part, m.workload, m.focus): m for m in MUTANTS}
"""This has one mutant for each distinct hint. The real engine is tested with the same hints."""

NOT_HERE = {
    "LockDeletedWhileHeld": "no bug of the engine: the race that no check closes (D24)",
    "LockForkLeaks": "the real port closes descriptors in a child, and test_os_fs checks that",
    "DeadTasksGhostInode": "the design without a lock file; cached-data has its kept descriptor",
    "DeadTasksGhostRename": "the same design, with another way to lose",
    "DeadTasksNameNotDurable": "no-dir-fsync: one line fsyncs the directory for both",
    "DeadTasksRepairOnly": "flag-ignored: the same bug, with another way to lose",
    "DeadTasksAlwaysPublishes": "it loses nothing, so test_dead_letter_bugs.py plants it",
    "DeadTasksLockRestored": "no bug of the engine: somebody restores an old lock file (D24)",
    "DeadTasksRemountStale": "no bug of the engine, but a limit (D29)",
    "DeadTasksReaderBelieves": "no bug of the engine: a caller believes too much (D34)",
    "DeadTasksRenameNotAtomic": "an assumption is gone (F1), as in the model posix-min",
    "DeadTasksFsyncLies": "an assumption is gone (F1), as with the knob +lying",
    "WalNeverAdopted": "recovers-nothing: the same bug, as a lack of progress",
    "WalTwins": "no bug of the engine, but a limit (W12)",
}
"""These broken models of the stores have no mutant, for the given reasons."""


@pytest.mark.slow
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_every_mutant_is_killed(mutant: EngineMutant) -> None:
    """Each deliberate bug shows in some crash state, result or lock (D20)."""
    kill = led(mutant)
    assert kill.finding is not None, f"{mutant.name} survives {mutant.workload}"
    assert kill.is_killed, f"expected {mutant.finds}, and found {kill.finding.text}"
    assert kill.tool and kill.runs > 0


@pytest.mark.parametrize(
    ("new", "said"),
    [
        ("no_such_name", "NameError"),
        ("write_all(self._fs)", "TypeError"),
        ("self.no_such_method()", "AttributeError"),
    ],
)
def test_a_broken_patch_kills_nothing(new: str, said: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its exception is a finding, but does not show that the simulator notices a missing fsync."""
    edit = Edit("core.dead_letters:DeadLetters.add", "self._fs.fsync(live)", new)
    broken = replace(find_mutant("no-fsync-data"), edits=(edit,))
    monkeypatch.setattr("lychgate_tools.simulator.target.find_mutant", lambda name: broken)
    kill = led(broken)
    assert kill.finding is not None and said in kill.finding.text
    assert not kill.is_killed and not replace(kill, led=False).is_killed


def test_a_finding_of_another_kind_kills_nothing() -> None:
    kill = led(replace(find_mutant("no-fsync-data"), finds="lock-left-taken"))
    assert kill.finding is not None and kill.finding.kind == "acknowledged-add-lost"
    assert not kill.is_killed


@pytest.mark.slow
@pytest.mark.parametrize("mutant", RUNS.values(), ids=lambda mutant: mutant.name)
def test_the_engine_survives_the_same_run(mutant: EngineMutant) -> None:
    """The runs that catch the mutants raise no false alarm on the real engine."""
    assert not control(mutant)


def test_every_mutant_says_what_it_breaks() -> None:
    """There are at least 60 mutants. Each has a unique name, and cites a requirement."""
    names = [mutant.name for mutant in MUTANTS]
    assert len(names) >= 60 and len(set(names)) == len(names)
    for mutant in MUTANTS:
        assert "(" in mutant.about and mutant.about.endswith(")"), mutant.name


def test_every_negative_model_of_a_store_has_its_mutant() -> None:
    """Each bug that a broken model has is also put into the engine, unless NOT_HERE says why not.

    derived/test_queue_bugs.py contains the deliberate bugs of the queue.
    """
    broken = {
        model.name: model.module
        for model in manifest.load(Spec(ROOT / "spec")).models
        if not model.positive
    }
    embodied = {mutant.like for mutant in MUTANTS if mutant.like}
    assert embodied <= set(broken)
    stores = ("LockBroken", "DeadTasksBroken", "WalBroken")
    wanted = {name for name, module in broken.items() if module in stores}
    assert wanted - embodied == set(NOT_HERE)


def test_no_mutant_writes_the_initial_files() -> None:
    """Initial files are cached, so a later run would blame the real engine for the mutant's loss.

    See requirement D20.
    """
    find_start.cache_clear()
    with injected(find_mutant("repair-too-far")):
        data = find_start("old").state.files()[DATA]
    assert isinstance(data, bytes) and data.count(b"\n") == 2


def test_a_mutant_is_put_in_and_taken_out() -> None:
    """The function's code is replaced only inside the `with` block."""
    mutant = find_mutant("repair-too-far")
    fs = mock.Mock(read=lambda fd, offset, size: b"a\nb\n")
    before = lines.end_of_last_line.__code__
    with injected(mutant):
        assert lines.end_of_last_line(fs, 0, 4) == 2
        # A module that has imported the function sees the mutant, too.
        assert getattr(dead_letters, "end_of_last_line")(fs, 0, 4) == 2
    assert lines.end_of_last_line.__code__ is before
    assert lines.end_of_last_line(fs, 0, 4) == 4


@pytest.mark.parametrize(
    "edit, text",
    [
        (Edit("core.dead_letters:DeadLetters.add", "no such text", ""), "occurs 0 times"),
        (
            Edit("core.dead_letters:DeadLetters.add", "self", ""),
            "times in core.dead_letters:DeadLetters.add, not once",
        ),
        (
            Edit("core.dead_letters:DeadLetters.gone", "self", ""),
            "there is no core.dead_letters:DeadLetters.gone any more",
        ),
    ],
)
def test_an_outdated_mutant_is_an_error(edit: Edit, text: str) -> None:
    """If a mutant's patch no longer fits the engine, that is an error."""
    with pytest.raises(LookupError, match=text):
        codes_of(EngineMutant("stale", "(D1)", (edit,), "dead", "new;0;list"))
    with pytest.raises(UserError, match="no mutant named"):
        find_mutant("nobody")


def test_the_run_that_catches_a_mutant_is_shrunk_and_replayed() -> None:
    """The finding shrinks to the smallest run, and one command replays it."""
    kill = shrunk(led(find_mutant("no-fsync-data")))
    assert kill.finding is not None
    plan = parse_plan(str(kill.finding.plan))
    assert str(plan.workload) == "new;0;add:a"
    said: list[str] = []
    target = plan.engine()
    assert replay(plan, target, said.append) == kill.finding.text
    assert command(plan).startswith("lychgate replay ") and said


def test_a_search_needs_no_hint() -> None:
    """The search tries all parts in order, and the first one reveals this simple bug."""
    kill = free(find_mutant("repair-cuts-newline"), math.inf)
    assert kill.is_killed and not kill.led and kill.part == "dead"
