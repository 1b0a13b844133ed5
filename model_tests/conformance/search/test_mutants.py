"""The suite catches each mutant for the right reason, and a trial that goes wrong says so."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Collection, Iterable
from dataclasses import replace

import pytest

from lychgate_conformance import Options, Target
from lychgate_conformance.mutants import Mutant, catalogue
from lychgate_conformance.search.schedule import Schedule
from lychgate_conformance.suite import opened
from lychgate_dev.cli import main as dev
from lychgate_selftest import trial
from lychgate_tools.sql_server import missing_server, server_for
from lychgate_tools.tlc.spec_dir import Spec
from lychgate_tools.ui.errors import ExitCode
from model_tests.harness.needs import needs_strace
from model_tests.harness.paths import ROOT

MUTANTS = trial.suite_mutants()
FIRST_WINS = MUTANTS["first-wins"]
_TARGETS = re.compile(r"-halfway|^damage|second-instance|byte-limits|enqueue-large")
_TARGETED = [name for name, mutant in MUTANTS.items() if _TARGETS.search(mutant.notes["suite"])]
_OTHERS = [name for name in MUTANTS if name not in _TARGETED]
_LATE_EFFECTS = ("failed-record-goes-out-later", "queue-failed-item-goes-out-later")
SAMPLE = {*_LATE_EFFECTS, *_TARGETED[::3], *_OTHERS[::10]}
"""The quick profile tries the late effects, and a tenth of the others.

It tries a third of those for a second victim and for an outbox's files, as few others reach there.
"""

DEAD_LETTERS = ROOT / "spec" / "dead-letters"
BROKEN_DESIGNS = re.findall(
    r"(?m)`(\w+)` \| `(\w+)` \| `?([\w-]+)`? \|$", (DEAD_LETTERS / "README.md").read_text("utf-8")
)
"""The rows of the specification's table: a model, the guarantee that it violates, and a mutant."""
BUGS_OF_RAGE = ("trusts-the-renamer", "trusts-a-failed-fsync")
BUGS_OF_A_RECOVERY = ("repair-ignores-its-error", "repairs-without-the-lock")
"""They need a second error and a pause, which must not share one group of the schedule."""
BUGS_OF_A_LOCK = ("locks-the-data-file", "close-deletes-the-lock")
FOUND_EARLY = sorted(
    {name for _, _, name in BROKEN_DESIGNS} - {"none"} | {*BUGS_OF_A_RECOVERY, *BUGS_OF_A_LOCK}
)
WORK_OF_A_MINUTE = 130_000
"""The work, in the unit of `budget.WORK_OF`, that took about 45 processor seconds on `Disk`."""


class Found(Exception):
    """The signal that ends a run at the expected finding."""


def weekly_except(quick: Collection[str], names: Iterable[str]) -> list[object]:
    """Return the parameters of a test, of which the quick profile takes only some."""
    return [pytest.param(name, marks=() if name in quick else pytest.mark.weekly) for name in names]


@pytest.mark.slow
@pytest.mark.parametrize("name", weekly_except(SAMPLE, MUTANTS))
def test_the_suite_catches_a_mutant(name: str) -> None:
    """If a scenario has changed, `./dev mutants --search NAME` finds the new note."""
    mutant = MUTANTS[name]
    if why := trial.missing_program(mutant) or missing_server(mutant.backend):
        pytest.skip(why)
    with server_for(mutant.backend):
        assert trial.problem(mutant) == ""


def test_every_mutant_names_a_check() -> None:
    assert [name for name, mutant in catalogue().items() if not mutant.notes] == []


def test_each_rule_of_the_reference_names_caught_mutants_or_is_not_tested() -> None:
    page = (ROOT / "docs/reference/conformance.md").read_text("utf-8")
    table = page.partition("| design | rule |")[2].partition("\n\n")[0]
    cells = [row.split("|")[3].strip() for row in table.splitlines()[2:]]

    names = {name.strip("`") for cell in cells for name in cell.split(", ")}
    assert names - MUTANTS.keys() == {"not tested"}


def test_each_design_that_tlc_rejects_has_a_mutant_unless_no_backend_can_have_it() -> None:
    models = [model for model in Spec(ROOT / "spec").models() if model.path.parent == DEAD_LETTERS]

    rejected = {model.name: model.expect for model in models if not model.holds}
    assert {name: f"violates {guarantee}" for name, guarantee, _ in BROKEN_DESIGNS} == rejected
    assert {name for name, _, mutant in BROKEN_DESIGNS if mutant not in MUTANTS} == {
        "DeadLetterOnDiskRenameNotAtomic",
        "DeadLetterOnDiskFsyncLies",
    }


@pytest.mark.slow
@needs_strace
@pytest.mark.parametrize("name", weekly_except(BUGS_OF_RAGE, FOUND_EARLY))
def test_the_first_minute_of_a_default_run_finds_a_broken_design(name: str) -> None:
    """We advise a minute for each change. The test counts work, so it needs no clock."""
    catch = trial.catch_of(MUTANTS[name])
    with MUTANTS[name].running() as program, opened(Target(program)) as backend:
        schedule = Schedule(backend, Options())

        def after_step(*_: object) -> None:
            results = schedule.results()
            assert sum(result.work_done for result in results) <= WORK_OF_A_MINUTE

            # The bug may have several effects, but its own kind of test must show one.
            if any(failure.kind == catch.kind for result in results for failure in result.failures):
                raise Found

        with pytest.raises(Found):
            schedule.run(after_step, lambda _: None, deadline=math.inf)


@pytest.mark.slow
def test_a_mutant_without_its_bug_is_missed() -> None:
    assert "the suite must report" in trial.problem(replace(FIRST_WINS, edits=()))


@pytest.mark.slow
def test_another_effect_does_not_count() -> None:
    note = str(trial.catch_of(FIRST_WINS)._replace(effect="hangs"))
    assert "must report hangs" in trial.problem(replace(FIRST_WINS, notes={"suite": note}))


@pytest.mark.slow
def test_a_broken_edit_does_not_count() -> None:
    edit = FIRST_WINS.edits[0]._replace(old="", new="def add_task(self, *_, **__):\n    undefined")
    assert "its edit is broken" in trial.problem(replace(FIRST_WINS, edits=(edit,)))


@pytest.mark.slow
def test_a_backend_that_fails_without_the_bug_does_not_count() -> None:
    note = {"suite": "power-cut first-use lost"}
    original = Mutant(
        "original", "", "lychgate_selftest.stores.original_disk:OriginalDisk", notes=note
    )
    if why := trial.missing_program(original):
        pytest.skip(why)
    assert trial.problem(original).startswith("without the bug, it reports lost")


@pytest.mark.slow
def test_the_command_tries_a_mutant(capsys: pytest.CaptureFixture[str]) -> None:
    assert dev(["mutants", "first-wins", "--json"]) == ExitCode.OK
    assert json.loads(capsys.readouterr().out)["counts"] == {"caught": 1}
    assert dev(["mutants", "--search", "first-wins"]) == ExitCode.OK
    assert "first-wins  caught" in capsys.readouterr().out
    assert dev(["mutants", "no-such-mutant"]) == ExitCode.USAGE
