"""Correct stores pass the crash explorer. For others it shows the crash state and the loss.

The bounds here are small. The cases of levels 2 and 3 do the same with larger ones.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from lychgate_conformance.adapter import HOME
from lychgate_conformance.adapter.session import Command
from lychgate_conformance.blackbox.causes import diagnose
from lychgate_conformance.blackbox.examination import Bounds, CrashFailure
from lychgate_conformance.blackbox.explain import crash_state_lines, explain
from lychgate_conformance.blackbox.explorer import Explorer
from lychgate_conformance.blackbox.kill_runner import KillRunner
from lychgate_conformance.blackbox.script import Script
from lychgate_conformance.blackbox.strace_adapter import need_strace
from lychgate_conformance.blackbox.successor import crashes_after_kills
from lychgate_conformance.harness.target import Target, load_command, load_target
from lychgate_conformance.powercut import strace
from lychgate_conformance.powercut.state import crash_state_of
from lychgate_conformance.powercut.strace import strace_path
from lychgate_conformance.verdict import Failed, NotMeasured

pytestmark = pytest.mark.skipif(
    strace_path() is None, reason="strace is not installed: apt install strace"
)

SMALL = Bounds(states_max=250)
DURABLE = "lychgate_conformance.mutants.stores.durable:Durable"
SQLITE = "lychgate_conformance.backends.sqlite_store"
Explorers = Callable[[Target], Explorer]


@pytest.fixture
def explorers(tmp_path: Path) -> Iterator[Explorers]:
    """Yield a function that creates explorers, and end them all after the test."""
    made: list[Explorer] = []

    def make(target: Target) -> Explorer:
        made.append(Explorer(target, tmp_path, SMALL))
        return made[-1]

    yield make
    for explorer in made:
        explorer.end()


@pytest.mark.parametrize(
    "spec",
    [
        "disk",
        DURABLE,
        pytest.param(f"{SQLITE}:Rollback", marks=pytest.mark.slow),
        pytest.param(f"{SQLITE}:Wal", marks=pytest.mark.slow),
    ],
)
def test_no_false_alarm(spec: str, explorers: Explorers) -> None:
    """The engine, a plain store and SQLite in both journal modes all pass (D17, U3)."""
    explorer = explorers(load_target(spec))
    script = Script.of("open task:a dead:a done:a dead:b drop:a")
    assert explorer.host_crashes(script, recoveries=2) is None
    assert explorer.process_kills(script) is None
    assert explorer.tally.states > 100 and explorer.tally.recoveries == 2


def test_sqlite_with_its_default_setting_loses_a_commit(explorers: Explorers) -> None:
    """`synchronous = FULL` does not make the deletion of the journal durable (D17)."""
    explorer = explorers(load_target(f"{SQLITE}:RollbackFull"))
    examples, _ = diagnosed(explorer, "open dead:a dead:b")
    ((cause, failure),) = examples.items()
    assert cause.startswith("a missing fsync of the directory store after an unlink")
    text = explain(failure)
    assert "power cut: dead 'a' lost" in text
    assert "the unlinking of deferred-db-journal: unlink(" in text
    assert "hit under: portable, ext4, xfs, btrfs" in text
    assert f"crash state {failure.state.digest()[:16]}:" in text


def diagnosed(explorer: Explorer, text: str) -> tuple[dict[str, CrashFailure], str]:
    return diagnose(next(explorer.examinations(Script.of(text), boot=1)), explorer.tally)


@pytest.mark.parametrize(
    ("name", "text", "cause", "fix"),
    [
        (
            "dead-not-fsynced",
            "open dead:a",
            "a missing fsync of a file in add_dead_task (deferred-dead)",
            "fsync(deferred-dead) before add_dead_task returns",
        ),
        (
            "rename-not-durable",
            "open dead:a drop:a",
            "a missing fsync of the directory store after a rename in remove_dead_tasks "
            "(deferred-dead)",
            "fsync of the directory store before remove_dead_tasks returns",
        ),
        (
            "rewrite-in-place",
            "open dead:a dead:b drop:a",
            "calls of remove_dead_tasks that are not atomic together",
            "",
        ),
        (
            "torn-tail-kept",
            "open dead:a",
            "an unfinished write that it does not repair in add_dead_task (deferred-dead)",
            "",
        ),
    ],
)
def test_one_bug_has_one_cause(
    name: str, text: str, cause: str, fix: str, explorers: Explorers
) -> None:
    """The suite suggests an fsync only if one is missing, and if no bad state remains with it."""
    explorer = explorers(load_target(f"lychgate_conformance.mutants:{name}"))
    examples, suggestion = diagnosed(explorer, text)
    assert list(examples) == [cause]
    assert suggestion.startswith(f"suggested fix: with {fix}, all ") if fix else not suggestion


def test_a_failure_is_found_over_stdio_as_well(explorers: Explorers) -> None:
    """The same store fails behind an adapter, which declares its own capabilities."""
    words = (sys.executable, str(HOME / "python_adapter.py"), f"{SQLITE}:RollbackFull")
    explorer = explorers(load_command(Command(words)))
    failure = explorer.host_crashes(Script.of("open dead:a dead:b"))
    assert failure is not None and "journal" in explain(failure)


@pytest.mark.slow
def test_a_successor_builds_on_a_name_that_is_not_durable(explorers: Explorers) -> None:
    """The first worker is killed between its rename and the fsync of the directory (D32)."""
    explorer = explorers(load_target("lychgate_conformance.mutants:trusts-the-name"))
    before, after = Script.of("open dead:a dead:b drop:a"), Script.of("2/open 2/dead:c 2/dead:d")
    kills = crashes_after_kills(explorer, before, after)
    examples, fix = next(it for it in (diagnose(one, explorer.tally) for one in kills) if it[0])
    ((cause, failure),) = examples.items()
    lines = [line.strip() for line in explain(failure).splitlines()]
    assert "power cut: dead 'c' lost" in lines[0]
    place = lines.index("exit")
    assert lines[place - 1].startswith("rename(") and lines[place + 1] == "2/open"
    lost = lines[lines.index("lost with the crash:") + 1]
    assert lost.startswith("the rename to deferred-dead: rename(")
    assert "after a rename in remove_dead_tasks that was killed" in cause
    assert "before add_dead_task returns" in fix


def test_a_worker_whose_threads_take_turns_is_killed(
    explorers: Explorers, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The calls of all threads are counted together, so every kill happens (F2)."""
    monkeypatch.syspath_prepend(str(Path(__file__).parent))
    explorer = explorers(load_target("threaded_store:Turns"))
    before, after = Script.of("open dead:a dead:b"), Script.of("2/open 2/dead:c")
    assert explorer.first_failure(crashes_after_kills(explorer, before, after)) is None
    assert explorer.tally.successions == 3


def test_without_strace_nothing_is_measured(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(strace, "strace_path", lambda: None)
    with pytest.raises(NotMeasured, match="strace is not installed"):
        need_strace()


def test_a_mapped_store_is_not_measured(tmp_path: Path, explorers: Explorers) -> None:
    """Writes through a mapping make no system call, so the suite cannot tell when they happen."""
    target = load_target("lychgate_conformance.mutants.stores.durable:Mapped")
    with pytest.raises(NotMeasured, match="mmap .* a writable shared mapping"):
        explorers(target).host_crashes(Script.of("open dead:a"))


def test_what_an_adapter_offers_is_asked_once() -> None:
    """The suite learns that this backend has `sync` but not `tick`."""
    words = (sys.executable, str(HOME / "python_adapter.py"), f"{SQLITE}:Wal")
    methods = load_command(Command(words)).methods
    assert "sync" in methods and "tick" not in methods


def test_a_call_that_raises_is_a_failure(explorers: Explorers) -> None:
    """No script contains a call that a correct backend would reject."""
    target = load_target("lychgate_conformance.mutants:unknown-is-an-error")
    with pytest.raises(Failed, match="done:nobody: remove_task raised"):
        explorers(target).run(Script.of("open done:nobody"))


def test_kills_happen_and_are_counted(explorers: Explorers) -> None:
    """A case must not pass because its kill never happened."""
    target = load_target(DURABLE)
    pool = target.new_pool()
    assert pool is not None
    try:
        killer = KillRunner(target, pool, lambda: 30.0)
        try:
            script = Script.of("open dead:a drop:a")
            calls = killer.points(script)
            names = {it.partition("(")[0] for it in calls}
            assert {"openat", "write", "fsync", "rename", "the reply"} <= names
            checker = explorers(target).checker(Script(()), 0)
            for number in range(1, len(calls) + 1, max(1, len(calls) // 6)):
                killed = killer.kill(script, number, checker)
                assert killed is not None and not killed.outcome.error
                assert killed.history.allows(killed.outcome.view, killed.acked, False)
            assert killer.kill(script, 999, checker) is None
            assert killer.missed == [999]
        finally:
            killer.end()
    finally:
        pool.end()


def test_a_crash_state_as_text() -> None:
    crash_state = crash_state_of({"s/a": b"one\n\xff\xfe\n" + bytes(5), "s/b": b""})
    assert crash_state_lines(crash_state) == [
        "s/",
        "s/a  12 bytes",
        "  'one\\n'",
        "  hex ff fe 0a",
        "  5 NULs",
        "s/b  0 bytes",
    ]
