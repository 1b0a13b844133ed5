"""Level 5 pauses a worker at the requested call, lets the others run, and finds races.

Each test here runs one or two schedules. The cases of level 5 try every position.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from lychgate_conformance import Options, Verdict, load_target, run
from lychgate_conformance.blackbox.pause import ANSWER, Tracer
from lychgate_conformance.blackbox.schedule import Schedule
from lychgate_conformance.blackbox.schedule_runner import ScheduleRunner
from lychgate_conformance.harness.target import Target, load_command
from lychgate_conformance.powercut import syscalls
from lychgate_conformance.verdict import NotMeasured
from mutants import LANGUAGES

DURABLE = "lychgate_conformance.mutants.stores.durable:Durable"
MUTANTS = "lychgate_conformance.mutants"

pytestmark = pytest.mark.skipif(not syscalls.numbers(), reason="needs x86-64, ARM64 or RISC-V")
Runners = Callable[[Target], ScheduleRunner]


@pytest.fixture
def runners() -> Iterator[Runners]:
    """Yield a function that creates runners, and end them all after the test."""
    ends: list[Callable[[], None]] = []

    def make(target: Target) -> ScheduleRunner:
        pool = target.new_pool()
        assert pool is not None
        runner = ScheduleRunner(target, pool, lambda: 30.0)
        ends.extend((runner.end, pool.end))
        return runner

    yield make
    for end in ends:
        end()


@pytest.mark.parametrize(
    "text",
    [
        "open 2/open dead:a | dead:b @7 | 2/drop:a",
        "open 2/open 3/open | dead:a @2,9 | 2/dead:b | 3/dead:c 3/list",
        "open task:a | close @3 | 2/open | kill",
        " | open @1,reply | 2/open | ",
    ],
)
def test_a_schedule_survives_a_round_trip_through_text(text: str) -> None:
    assert str(Schedule.of(text)) == text


@pytest.mark.parametrize(
    "text", ["", "open", "open | dead:a", "open | 2/dead:a @1 | ", "open | dead:a @1 | dead:b"]
)
def test_an_invalid_schedule_is_refused(text: str) -> None:
    with pytest.raises(ValueError):
        Schedule.of(text)


def test_a_worker_is_paused_before_the_requested_call(runners: Runners) -> None:
    """The other worker waits for the lock, and finishes after the paused one (D13)."""
    runner = runners(load_target(DURABLE))
    whole = runner.play(Schedule.of("open | dead:a @reply | "))
    assert whole.happened and not whole.problem
    (last,) = whole.stops
    assert last.calls[-1] == "the reply" and last.number == len(last.calls)
    locked = next(n for n, it in enumerate(last.calls, 1) if it.startswith("flock("))
    for place, waited in ((locked, 0), (locked + 1, 1)):
        played = runner.play(Schedule.of(f"open 2/open | dead:a @{place} | 2/dead:b"))
        assert played.happened and not played.problem and played.waited == waited
        assert len(played.stops[0].calls) == place
    order = [it for it in played.lines if it in ("dead:a", "2/dead:b", "2/dead:b   (waits)")]
    assert order == ["2/dead:b   (waits)", "dead:a", "2/dead:b"]


def test_a_pause_that_did_not_happen_is_reported(runners: Runners) -> None:
    played = runners(load_target(DURABLE)).play(Schedule.of("open 2/open | dead:a @99 | 2/dead:b"))
    assert not played.happened and not played.stops and not played.problem


def test_a_worker_killed_in_a_pause_may_have_done_its_operation(runners: Runners) -> None:
    """The record exists after the worker's last system call, and not before its first (D17)."""
    runner = runners(load_target(DURABLE))
    seen = {}
    for place in ("1", "reply"):
        played = runner.play(Schedule.of(f"open 2/open | dead:a @{place} | 2/list | kill"))
        assert played.happened and not played.problem
        seen[place] = next(it for it in played.lines if it.startswith("9/list"))
    assert seen == {"1": "9/list = []", "reply": "9/list = ['a']"}


def test_two_pauses_show_two_holders_of_one_lock(runners: Runners) -> None:
    """A store that unlinks its lock file fails this schedule, and one that keeps it passes.

    See requirement D24.
    """
    text = "open 2/open 3/open | dead:b @2,5 | 2/drop:a | 3/dead:c"
    played = runners(load_target(f"{MUTANTS}:lock-file-unlinked")).play(Schedule.of(text))
    assert "no order of the calls explains" in played.problem and played.crash_state is not None
    assert not runners(load_target(DURABLE)).play(Schedule.of(text)).problem


@pytest.mark.slow
def test_the_engine_and_the_control_are_not_blamed() -> None:
    """Both pass a sample of the real cases (D13, D12, W11, D9)."""
    cases = {"disk": ("L5-REM-001", "L5-WAL-002"), DURABLE: ("L5-INIT-001", "L5-KILL-001")}
    for spec, ids in cases.items():
        report = run(load_target(spec), Options(case_ids=ids))
        found = [(it.case.id, it.verdict, it.message) for it in report.results]
        assert [it for it in found if it[1] is not Verdict.PASS] == []
        assert all("schedules" in it.message for it in report.results)


def test_a_failure_names_the_schedule_that_shows_it() -> None:
    """The replay command runs only that schedule, and fails in the same way (D20)."""
    target = load_target(f"{MUTANTS}:locks-its-data")
    (failed,) = run(target, Options(case_ids=("L5-ADD-002",))).results
    assert failed.verdict is Verdict.FAIL and "schedule: open" in failed.message
    place = failed.replay.index("--schedule") + 1
    options = Options(case_ids=("L5-ADD-002",), schedule=failed.replay[place])
    (again,) = run(target, options).results
    assert again.verdict is Verdict.FAIL
    assert again.message.splitlines()[0] == failed.message.splitlines()[0]
    assert " | dead:c @" in failed.replay[place] and "files at the end:" in again.message


def test_a_correct_store_in_c_is_not_blamed(tmp_path: Path) -> None:
    """The example adapter passes.

    `mutants/languages.txt` adds bugs to it that level 5 finds (D13).
    """
    if shutil.which("cc") is None:
        pytest.skip("no C compiler is installed: apt install gcc")
    target = load_command(LANGUAGES["c"].command(tmp_path))
    ids = ("L5-ADD-001", "L5-TWICE-001", "L5-KILL-001")
    report = run(target, Options(case_ids=ids))
    assert [it.verdict for it in report.results] == [Verdict.PASS] * len(ids)


def test_two_workers_create_the_tables_of_sqlite_at_once(runners: Runners) -> None:
    """Both workers switch to WAL mode, and the one that SQLite refuses tries again (Q3, Q10)."""
    runner = runners(load_target("sqlite"))
    whole = runner.play(Schedule.of(" | open @reply | "))
    calls = whole.stops[0].calls
    first = next(n for n, it in enumerate(calls, 1) if "-wal" in it)
    for place in range(max(1, first - 12), first):
        played = runner.play(Schedule.of(f" | open @{place} | 2/open"))
        assert not played.problem, (place, played.lines)


def test_a_machine_whose_calls_are_not_known_measures_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(syscalls, "numbers", dict)
    with pytest.raises(NotMeasured, match="does not know the numbers of system calls"):
        Tracer()


def test_a_pause_that_cannot_happen_is_not_measured() -> None:
    """A case must not pass because its pause could not happen."""
    (found,) = run(
        load_target("lychgate_conformance.mutants.stores.durable:Durable", {"uses_path": True}),
        Options(case_ids=("L5-ADD-001",), schedule="open 2/open | dead:a @99 | 2/list"),
    ).results
    assert found.verdict is Verdict.NOT_MEASURED and "before the pause" in found.message


def test_the_two_tables_of_numbers_agree_on_names() -> None:
    known = {name for name, _ in syscalls.numbers("x86_64").values()}
    assert {name for name, _ in syscalls.numbers("aarch64").values()} <= known
    assert syscalls.numbers("vax") == {} and ANSWER < 1
    assert json.loads(json.dumps(syscalls.numbers("riscv64")))["32"][0] == "flock"
