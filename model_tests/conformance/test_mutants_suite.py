"""Test the scores and exit codes of `./dev mutants suite`, and that every case has a mutant."""

from __future__ import annotations

import json
import shutil

import pytest

from dev.cli import main as dev
from dev.results.mutants import Score, plan
from lychgate_conformance.mutants import Mutant, every_mutant, registry
from lychgate_conformance.mutants.patch import Edit
from lychgate_tools.ui import ExitCode
from mutants import LANGUAGES
from mutants.trial import Trial, controls, idle_cases, try_mutant

DEAD = Trial("one", {"L0-ADD-001": 0}, (), (), "", 0.1)
ALIVE = Trial("two", {}, ("L0-ADD-002",), (), "", 0.1)
WANTED = {"one": ("L0-ADD-001",), "two": ("L0-ADD-002",)}


def test_there_are_enough_mutants_and_some_in_other_languages() -> None:
    mutants = every_mutant()
    assert len(mutants) >= 280 and sum(bool(it.program) for it in mutants) >= 11
    assert {it.path for it in mutants if it.program} == {it.path for it in LANGUAGES.values()}


@pytest.mark.parametrize("mutant", every_mutant(), ids=lambda it: it.name)
def test_every_patch_fits_its_source(mutant: Mutant) -> None:
    """If a store's source changes, each mutant's patch must still apply to it."""
    if mutant.program:
        assert mutant.source() != LANGUAGES[mutant.name.partition("-")[0]].source()
    else:
        assert callable(mutant.factory) and mutant.spec.endswith(f":{mutant.name}")


def test_every_case_has_a_mutant_or_a_reason() -> None:
    assert idle_cases(range(10)) == []


def test_a_survivor_a_false_alarm_and_an_idle_case_fall_short() -> None:
    assert Score((0,), {"one": WANTED["one"]}, [], [DEAD]).exit_code == ExitCode.OK
    assert Score((0,), WANTED, [], [DEAD]).exit_code == ExitCode.INCONCLUSIVE
    assert Score((0,), WANTED, [], [DEAD, ALIVE]).exit_code == ExitCode.SHORT
    alarm = Trial("disk", {"L0-ADD-001": 0}, (), (), "", 0.1)
    one = {"one": WANTED["one"]}
    assert Score((0,), one, [], [DEAD], [alarm]).exit_code == ExitCode.SHORT
    assert Score((0,), one, ["L0-ADD-002"], [DEAD]).exit_code == ExitCode.SHORT
    missing = Trial("one", {}, (), (), "needs ruby", 0.0)
    assert Score((0,), one, [], [missing]).exit_code == ExitCode.INCONCLUSIVE


def test_the_score_counts_mutants_and_cases_of_a_level() -> None:
    (row,) = Score((0,), WANTED, [], [DEAD, ALIVE]).rows()
    assert row[0] == "0 contract" and row[2:] == (1, 2, 1, "50%")


def test_the_plan_contains_only_the_requested_level() -> None:
    quick, whole = plan((1,), (), quick=True), plan((1,), (), quick=False)
    assert quick.wanted.keys() == whole.wanted.keys()
    assert all(len(ids) == 1 and ids[0][1] == "1" for ids in quick.wanted.values())
    assert all(it[1] == "1" for ids in controls((1,)).values() for it in ids)


@pytest.mark.skipif(not shutil.which("node"), reason="one of the mutants needs node")
def test_the_command_kills_a_mutant(capsys: pytest.CaptureFixture[str]) -> None:
    assert dev(["mutants", "suite", "first-wins", "node-oldest-found", "--json"]) == 0
    told = json.loads(capsys.readouterr().out)
    assert told["survivors"] == [] and told["not_tried"] == 0
    assert {it["name"] for it in told["mutants"]} == {"first-wins", "node-oldest-found"}
    assert dev(["mutants", "suite", "no-such-mutant"]) == 4
    assert dev(["mutants", "suite", "--level", "9"]) == 4


@pytest.mark.parametrize("body", ["return undefined", "return self.undefined", "return len()"])
def test_a_broken_patch_kills_nothing(body: str, monkeypatch: pytest.MonkeyPatch) -> None:
    edit = Edit("", "", f"def remove_task(self, task_id):\n    {body}")
    source = "lychgate_conformance/mutants/stores/control.py"
    broken = Mutant("broken-patch", "", ("L0-REM-001",), source, "Control", (edit,))
    monkeypatch.setattr(registry, "all_mutants", lambda: (broken,))
    trial = try_mutant(broken)
    assert not trial.killed and "the patch is broken" in trial.odd[0]
