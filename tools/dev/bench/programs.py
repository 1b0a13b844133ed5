"""Measures the speed of `lychgate crash` on ordinary programs (`./dev bench crash`).

    measured                                            compared with
    the first finding for a program of five lines       the goal of 3 s
    a crash state, with a new checker for each          starting that checker alone
    a crash state, with a checker that keeps running    the same start
    recording a program                                 the same program under plain strace

Two checkers run at a time. The rate for each second of processor time depends less on other load.
"""

from __future__ import annotations

import os
import resource
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import chdir
from itertools import cycle, islice
from pathlib import Path

from dev.bench.measure import Figure, compare, timed
from dev.bench.peers import PeerMissing
from dev.bench.store import Plan
from lychgate_conformance.blackbox.strace import strace_path
from lychgate_conformance.crash.listing import Listing
from lychgate_conformance.crash.models import PORTABLE
from lychgate_conformance.crash.timeline import Timeline
from lychgate_conformance.program.checker import CommandChecker, Question
from lychgate_conformance.program.record import run_command

_SAVE = """import json, os
with open("settings.json.tmp", "w") as file:
    json.dump({"colour": "blue"}, file)
os.replace("settings.json.tmp", "settings.json")
print("saved")
"""
_INSERT = """import sqlite3
base = sqlite3.connect("shop.db")
base.execute("create table if not exists orders (id)")
for order in range(50):
    base.execute("insert into orders values (?)", (order,))
    base.commit()
"""
_ANEW = ("/bin/sh", "-c", "test -d .")
_STAYS = (sys.executable, "-S", "-c", "import sys\nfor _ in sys.stdin: print('ok', flush=True)")
_ROUNDS = 7
_STATES = 300
_FIRST_S = 3.0


def crash(plan: Plan) -> list[Figure]:
    """Make all four measurements."""
    if strace_path() is None:
        raise PeerMissing(
            "strace is not installed; install it, for example with apt install strace"
        )
    rounds = min(_ROUNDS, plan.count)
    files = plan.directory / "files"
    files.mkdir()
    (files / "settings.json").write_text('{"colour": "red"}')
    with chdir(files):
        plan.note("the first finding")
        found = [_first(rounds)]
        done = run_command([sys.executable, "-S", "-c", _INSERT], files, len)
        listing = Listing(Timeline(done.replay, PORTABLE), _STATES)
        some = [Question(state, done.reports(cut.at)) for cut, state in listing]
        for name, words, goal in (("started anew", _ANEW, 300), ("kept running", _STAYS, 1000)):
            plan.note(f"a checker {name}")
            found.append(_checked(name, words, goal, some, rounds))
        plan.note("a recording")
        found.append(_recorded(files, rounds))
    return found


def _first(rounds: int) -> Figure:
    words = [sys.executable, "-m", "lychgate_tools.cli", "crash", "--", sys.executable, "-c", _SAVE]

    def find() -> None:
        Path("settings.json").write_text('{"colour": "red"}')
        done = subprocess.run(words, capture_output=True, text=True)
        assert done.returncode == 1 and "may be EMPTY" in done.stdout, done.stderr

    before = _cpu_s()
    taken = compare(timed(find), lambda: _FIRST_S, rounds)
    note = f"{(_cpu_s() - before) / rounds:.1f} s of processor time"
    return Figure(
        "the first finding",
        taken.first,
        "the goal",
        _FIRST_S,
        taken.ratio,
        goal=1,
        note=note,
    )


def _checked(
    name: str, words: Sequence[str], goal: int, some: Sequence[Question], rounds: int
) -> Figure:
    busy = 0.0
    crash_states = cycle(some)

    def check() -> float:
        nonlocal busy
        before = _cpu_s()
        with CommandChecker(words, Path(), stays=words is _STAYS) as checker:
            checker.problem(some[0])  # This waits until the checker has started.
            begun = time.perf_counter()
            for _, answer in checker.answers(enumerate(islice(crash_states, _STATES))):
                assert not answer.problem, answer.problem
            taken = time.perf_counter() - begun
        busy += _cpu_s() - before
        return taken / _STATES

    bare = timed(lambda: subprocess.run(_ANEW, check=True))
    found = compare(check, lambda: sum(bare() for _ in range(50)) / 50, rounds)
    note = (
        f"{1 / found.first:,.0f} crash states a second, {rounds * _STATES / busy:,.0f} a second of "
        f"processor time; the goal is {goal:,}"
    )
    return Figure(
        f"a crash state, a checker {name}",
        found.first,
        "a bare start of sh",
        found.second,
        found.ratio,
        note=note,
    )


def _recorded(files: Path, rounds: int) -> Figure:
    words = [sys.executable, "-S", "-c", _INSERT]
    plain = ["strace", "-f", "-o", os.devnull, *words]
    found = compare(
        _afresh(lambda: run_command(words, files, len)),
        _afresh(lambda: subprocess.run(plain, check=True)),
        rounds,
    )
    return Figure(
        "50 commits of SQLite recorded",
        found.first,
        "plain strace",
        found.second,
        found.ratio,
        goal=2,
    )


def _afresh(action: Callable[[], object]) -> Callable[[], float]:
    """Return a side that first deletes the database of the last round."""

    def side() -> float:
        Path("shop.db").unlink(missing_ok=True)
        return timed(action)()

    return side


def _cpu_s() -> float:
    """Return the processor time of this process and of its finished children."""
    used = [resource.getrusage(it) for it in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)]
    return sum(it.ru_utime + it.ru_stime for it in used)
