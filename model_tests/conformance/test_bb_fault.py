"""Test how the suite plans injected errors, confirms that they happened, and judges the result.

The plans here are small. The cases of level 4 do the same with larger ones.
"""

from __future__ import annotations

import os
import resource
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from lychgate_conformance.adapter.host import HostPool
from lychgate_conformance.blackbox.dialect import parse_words
from lychgate_conformance.blackbox.errnos import FAILING, STAYING, errnos_of
from lychgate_conformance.blackbox.examination import Bounds
from lychgate_conformance.blackbox.explorer import Explorer
from lychgate_conformance.blackbox.fault_runner import FaultRunner
from lychgate_conformance.blackbox.fault_verdict import FaultFailure, judge
from lychgate_conformance.blackbox.faults import Fault, Limit, Site, failing, ordered, short_writes
from lychgate_conformance.blackbox.injector import Strike
from lychgate_conformance.blackbox.scope import blind
from lychgate_conformance.blackbox.script import Answered, Script, TaskScriptHistory
from lychgate_conformance.capabilities import Capabilities
from lychgate_conformance.harness.context import CaseClock
from lychgate_conformance.harness.target import load_target
from lychgate_conformance.powercut.strace import Syscall, strace_path
from lychgate_conformance.powercut.strace_attach import family
from lychgate_conformance.runner.run import StopRule
from mutants.stores.remote import RemoteStore

needs_strace = pytest.mark.skipif(
    strace_path() is None, reason="strace is not installed: apt install strace"
)

SMALL = Bounds(states_max=60, further_max=1)
DURABLE = "lychgate_conformance.mutants.stores.durable:Durable"
MUTANTS = "lychgate_conformance.mutants"
Faulters = Callable[..., FaultRunner]


@pytest.fixture
def faulters(tmp_path: Path) -> Iterator[Faulters]:
    """Yield a function that creates runners, and end them all after the test."""
    made: list[tuple[FaultRunner, HostPool]] = []

    def make(spec: str, records: bool = False, other: bool = False) -> FaultRunner:
        target = load_target(spec)
        pool = target.new_pool()
        assert pool is not None
        explorer = Explorer(target, tmp_path, SMALL)
        made.append((FaultRunner(explorer, pool, records=records, other=other), pool))
        return made[-1][0]

    yield make
    for faulter, pool in made:
        faulter.end()
        faulter.explorer.end()
        pool.end()


def fault_of(faulter: FaultRunner, script: Script, call: str, role: str, errno: str) -> Fault:
    """Return the first planned error with this system call, file role and errno."""
    found, _ = faulter.study(script)
    wanted = (it for it in failing(found) if it.kind[1:] == (call, role, errno))
    return next(wanted)


def broken(faulter: FaultRunner, script: Script, fault: Fault) -> FaultFailure | None:
    found = faulter.run(script, fault)
    assert found is not None, faulter.missed
    return judge(faulter.explorer, faulter.setup, found)


# --- The table of errors, and the plan -----------------------------------------------------------


def call(name: str, *args: str) -> Syscall:
    return Syscall(1, name, args, 0, "", 0, 0, 1)


def names(it: Syscall) -> list[str]:
    return [errno.name for errno in errnos_of(it)]


def test_errors_depend_on_the_arguments() -> None:
    """The suite injects only errors that the call could really return (F2)."""
    assert "ENOSPC" in names(call("openat", "AT_FDCWD", '"a"', "O_RDWR|O_CREAT", "0600"))
    assert "ENOSPC" not in names(call("openat", "AT_FDCWD", '"a"', "O_RDONLY"))
    assert names(call("flock", "3", "LOCK_UN")) == []
    assert names(call("flock", "3", "LOCK_EX|LOCK_NB"))[0] == "EAGAIN"
    assert "EAGAIN" not in names(call("flock", "3", "LOCK_EX"))
    assert names(call("fcntl", "3", "F_GETFD")) == []
    assert "ENOLCK" in names(call("fcntl", "3", "F_SETLK", "{l_type=F_WRLCK}"))
    assert names(call("close", "3")) == [], "strace would leave it open"


def test_every_lasting_error_is_in_the_table() -> None:
    assert set(FAILING) >= STAYING


def test_the_first_of_every_kind_comes_first() -> None:
    """If the plan is cut short, it has still tried one error of every kind."""
    found = [
        Site(call("fsync", "3"), when, when - 1, "dead", "dead" if when < 4 else "drop")
        for when in range(1, 6)
    ]
    plan = ordered(failing(found), 7)
    first = [it for it in plan[:2] if it.kind[-1] == "EIO"]
    assert {it.kind[0] for it in first} == {"dead", "drop"}
    assert plan == ordered(failing(found), 7) and len(plan) == 5 * 4


def test_a_budget_is_shared_out_among_the_cases_that_are_left() -> None:
    """Later cases may use the time that a case leaves. Without a budget, none gets extra time."""
    assert StopRule(None).share_s(3) is None and not CaseClock(60.0).has_share()
    share_s = StopRule(3600.0).share_s(3)
    assert share_s is not None and 0 < share_s <= 1200
    clock = CaseClock(0.0, share_s=share_s)
    assert clock.has_share() and clock.left() > 0, "and the case's own time grows with it"


# --- Operations that raise -----------------------------------------------------------------------


def answered(text: str, answers: list[object]) -> list[Answered]:
    found = []
    for place, word in enumerate(parse_words(text)):
        asked, _ = Script(()).request(word, place, Path("/nowhere"))
        found.append(Answered(word, asked, answers[place]))
    return found


OK: object = {"ok": None}


def raised(definite: bool | None) -> object:
    return {
        "error": {
            "type": "E",
            "bases": [],
            "text": "",
            "definite": definite,
            "errno": 5,
            "trace": "",
        }
    }


@pytest.mark.parametrize(("definite", "counts"), [(True, {0}), (False, {0, 1}), (None, {0, 1})])
def test_the_suite_checks_what_an_error_says(definite: bool | None, counts: set[int]) -> None:
    """A definite error means that nothing happened.

    After any other, the call may have happened (F2, D17).
    """
    history = TaskScriptHistory(
        answered("open dead:a", [OK, raised(definite)]), Capabilities(), 0.0
    )
    assert {len(it.dead) for it in history.views(2, True)} == counts


def test_an_open_that_could_not_read_takes_over_a_part() -> None:
    """One unreadable file does not block the others, and the next open finds it (W14)."""
    words = answered("open task:a close open pending", [OK, {"ok": "a"}, OK, OK, {"ok": []}])
    assert TaskScriptHistory(words, Capabilities(), 0.0).contradiction() is not None
    words[3] = Answered(words[3].word, None, OK, alone=False)
    history = TaskScriptHistory(words, Capabilities(), 0.0)
    assert history.contradiction() is None
    assert {len(it.pending) for it in history.views(5, False)} == {1}


# --- Runs ----------------------------------------------------------------------------------------


@needs_strace
def test_a_failed_write_raises_and_the_store_goes_on(faulters: Faulters) -> None:
    """The error is definite, and the store works afterwards (F2, D10)."""
    faulter, script = faulters("disk"), Script.of("open dead:a dead:b")
    fault = fault_of(faulter, script, "write", "deferred-dead_tasks-*", "ENOSPC")
    found = faulter.run(script, fault)
    assert found is not None and found.struck == 1
    errors = [it.error for it in found.answered if it.error is not None]
    assert [it["definite"] for it in errors] == [True] and errors[0]["errno"] == 28
    assert {it.word.kind for it in found.answered[found.over :]} >= {"list", "dead", "task"}
    assert judge(faulter.explorer, faulter.setup, found) is None


@needs_strace
def test_an_injection_that_does_not_happen_does_not_count(faulters: Faulters) -> None:
    faulter, script = faulters(DURABLE), Script.of("open dead:a")
    faulter.study(script)
    fault = Fault("none", ("",), 0, strikes=(Strike("rename", 99, "EIO"),))
    assert faulter.run(script, fault) is None
    assert faulter.missed == ["none"] and faulter.happened == 0


@needs_strace
@pytest.mark.parametrize("records", [False, True])
def test_calls_of_all_threads_are_counted_together(
    records: bool, faulters: Faulters, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The second fsync fails in whichever thread makes it.

    A lasting error also hits later ones (F2).
    """
    monkeypatch.syspath_prepend(str(Path(__file__).parent))
    faulter = faulters("threaded_store:Turns", records)
    script = Script.of("open dead:a dead:b dead:c")
    found, _ = faulter.study(script)
    syncs = [it for it in found if it.call.name == "fsync"]
    assert [it.when for it in syncs] == list(range(1, len(syncs) + 1)) and len(syncs) > 3
    once = (fault for fault in failing(syncs[-3:]) if fault.kind[-1] == "EIO")
    plan = [*once, next(failing((it for it in syncs if it.word == 2), stays=True))]
    runs = [faulter.run(script, fault) for fault in plan]
    assert [it and it.struck for it in runs] == [fault.word for fault in plan] == [2, 3, 3, 2]
    assert runs[-1] is not None and (runs[-1].recorded is not None) == records
    assert [it.error is not None for it in runs[-1].answered[1:4]] == [False, True, True]


@needs_strace
@pytest.mark.skipif(blind() != "", reason=blind())
def test_calls_on_a_connection_are_counted_for_all_threads(
    faulters: Faulters, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each send fails in the operation for which it was planned, in whichever thread (F2, Q9)."""
    monkeypatch.syspath_prepend(str(Path(__file__).parent))
    with RemoteStore.serving():
        faulter, script = faulters("threaded_store:RemoteTurns"), Script.of("open dead:a dead:b")
        sends = [it for it in faulter.study(script)[0] if it.call.name == "sendto"]
        assert [it.when for it in sends] == [1, 2, 3, 4, 5, 6]
        runs = [faulter.run(script, it) for it in failing(sends) if it.kind[-1] == "EPIPE"]
    assert [it and it.struck for it in runs] == [0, 0, 1, 1, 2, 2]


@needs_strace
def test_a_short_write_is_a_real_one(faulters: Faulters) -> None:
    """The kernel really cuts the write short, and the size limit is lifted afterwards."""
    faulter, script = faulters(DURABLE), Script.of("open dead:a")
    found, recording = faulter.study(script)
    fault = next(it for it in short_writes(found, recording) if "-dead" in it.kind[2])
    result = faulter.run(script, fault)
    assert result is not None and result.answered[1].error is not None
    assert judge(faulter.explorer, faulter.setup, result) is None
    assert faulter._host is not None
    soft, hard = resource.prlimit(faulter._host.pid, resource.RLIMIT_FSIZE)
    assert soft == hard


@needs_strace
def test_a_short_write_whose_rest_is_written(faulters: Faulters) -> None:
    """As after a signal, the next write succeeds, because the suite lifts the limit in between.

    See requirement W8.
    """
    faulter = faulters(f"{MUTANTS}:short-write-begun-anew")
    script = Script.of("open dead:a")
    found, recording = faulter.study(script)
    plan = short_writes(found, recording, resumes=True)
    problem = broken(faulter, script, next(it for it in plan if "-dead" in it.kind[2]))
    assert problem is not None and "dead:a   ok   <- the injected error" in str(problem)


@needs_strace
def test_what_a_failed_fsync_loses_is_lost_though_the_next_one_works(faulters: Faulters) -> None:
    """The data is in the cache but not on the disk, and the report shows both facts (W9, F2)."""
    faulter = faulters(f"{MUTANTS}:fsync-tried-again", records=True)
    script = Script.of("open dead:a dead:b")
    problem = broken(faulter, script, fault_of(faulter, script, "fsync", "deferred-dead", "EIO"))
    assert problem is not None
    text = str(problem)
    assert "fails with EIO" in text.splitlines()[0] and "power cut: dead 'a' lost" in text
    assert "fsync(/store/deferred-dead) = EIO" in text and "crash state " in text


@needs_strace
def test_a_lock_that_is_left_taken_is_seen_by_another_process(faulters: Faulters) -> None:
    """A second process detects a lock that an error has left held (D10, F2)."""
    faulter = faulters(f"{MUTANTS}:lock-kept-after-an-error", other=True)
    script = Script.of("open dead:a")
    problem = broken(faulter, script, fault_of(faulter, script, "fsync", "deferred-dead", "EIO"))
    assert problem is not None and "then another process could not go on" in str(problem)


@needs_strace
def test_an_adapter_that_dies_has_failed(faulters: Faulters) -> None:
    """A crash never counts as the refusal that a case expects."""
    faulter = faulters(f"{MUTANTS}:dies-of-errors")
    script = Script.of("open dead:a dead:b dead:c")
    limit = Limit(resource.RLIMIT_FSIZE, 0)
    fault = Fault("full", ("full",), 1, limit=limit, stays=True, error="EFBIG")
    problem = broken(faulter, script, fault)
    assert problem is not None and "the adapter ended after the error" in str(problem)
    assert "dead:c   died" in str(problem)


def test_a_family_is_the_process_and_what_it_started() -> None:
    assert family(os.getpid())[0] == os.getpid()
