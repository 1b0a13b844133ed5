"""Measures the speed of the conformance suite itself (`./dev bench suite`).

    measured                                     compared with
    killing a worker and checking its store      starting it, making the calls, and a bare SIGKILL
    checking a crash state in a running adapter  checking an empty store in the same adapter
    recording a script under strace              the same script without strace
    a level 5 schedule that pauses a worker      the same calls, one after the other

Each is measured for the disk backend. If there is a C compiler, each is also measured for the
example adapter in C, which is so fast that nearly all of its time is the suite's own.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from functools import partial
from itertools import cycle, islice
from pathlib import Path

from dev.bench.measure import Figure, compare, timed
from dev.bench.store import Plan
from examples import EXAMPLES
from lychgate_conformance import load_target
from lychgate_conformance.blackbox.checker import Checker
from lychgate_conformance.blackbox.dialect import call_of
from lychgate_conformance.blackbox.examination import Bounds
from lychgate_conformance.blackbox.explorer import Explorer
from lychgate_conformance.blackbox.kill_runner import KillRunner
from lychgate_conformance.blackbox.schedule import Schedule
from lychgate_conformance.blackbox.schedule_runner import ScheduleRunner
from lychgate_conformance.blackbox.script import Script
from lychgate_conformance.blackbox.strace import strace_path
from lychgate_conformance.crash.listing import Listing
from lychgate_conformance.crash.state import CrashState, crash_state_of
from lychgate_conformance.harness.target import Target, load_command
from lychgate_conformance.protocol.host import HostPool
from lychgate_conformance.protocol.session import Command

SCRIPT = Script.of("open dead:a dead:b drop:a dead:c")
_STOPPED = Schedule.of("open 2/open dead:a | dead:b @3 | 2/dead:c")
_UNSTOPPED = Schedule.of("open 2/open dead:a dead:b 2/dead:c | list @reply | ")
_ROUNDS = 15
_IMAGES = 200
_LIMIT_S = 60.0


def suite(plan: Plan) -> list[Figure]:
    """Make all four measurements for each adapter."""
    rounds = min(_ROUNDS, plan.count)
    found: list[Figure] = []
    for name, target in _targets(plan.directory):
        plan.note(name)
        pool = target.new_pool()
        assert pool is not None
        with ExitStack() as stack:
            stack.callback(pool.end)
            found.append(_kill(name, target, pool, rounds, stack))
            if strace_path() is not None:
                explorer = Explorer(target, plan.directory, Bounds())
                stack.callback(explorer.end)
                found.append(_record(name, target, explorer, rounds, plan.directory))
                found.append(_look(name, target, explorer, rounds, stack))
            found.append(_stop(name, target, pool, rounds, stack))
    (plan.directory / "c_adapter").unlink(missing_ok=True)
    return found


def _targets(directory: Path) -> Iterator[tuple[str, Target]]:
    yield "disk", load_target("disk")
    compiler = shutil.which("cc")
    if compiler is not None:
        program = directory / "c_adapter"
        source = str(EXAMPLES / "c_adapter.c")
        subprocess.run([compiler, "-O1", "-o", str(program), source], check=True)
        yield "C adapter", load_command(Command((str(program),)), base=str(directory))


def _kill(name: str, target: Target, pool: HostPool, rounds: int, stack: ExitStack) -> Figure:
    killer = KillRunner(target, pool, lambda: _LIMIT_S)
    stack.callback(killer.end)
    checker = Checker(target, SCRIPT)
    stack.callback(checker.end)
    places = cycle(range(1, len(killer.points(SCRIPT)) + 1))
    first = timed(lambda: killer.kill(SCRIPT, next(places), checker))
    second = timed(partial(_bare, pool, killer.base))
    found = compare(first, second, rounds)
    note = f"{1 / found.first:,.0f} kills a second"
    goal = 1.5 if target.command is None else None
    return Figure(
        f"{name}: a kill and a check",
        found.first,
        "start, the calls, SIGKILL",
        found.second,
        found.ratio,
        goal=goal,
        note=note,
    )


def _bare(pool: HostPool, directory: Path) -> None:
    """Start a process, let it make the calls of the script, and kill it."""
    host = pool.take()
    try:
        _words(host.ask, directory)
        host.kill()
    finally:
        host.end()


def _words(ask: Callable[..., object], directory: Path) -> None:
    world = directory / "bare"
    world.mkdir()
    try:
        ask(SCRIPT.opening(1, world), _LIMIT_S)
        for place, word in enumerate(SCRIPT.words[1:], 1):
            ask(call_of(word, place, 1).request(), _LIMIT_S)
    finally:
        shutil.rmtree(world, ignore_errors=True)


def _record(name: str, target: Target, explorer: Explorer, rounds: int, directory: Path) -> Figure:
    def plain() -> None:
        with closing(_Ended(target)) as one:
            _words(one.host.ask, directory)
            one.host.exit(_LIMIT_S)

    found = compare(timed(lambda: explorer.run(SCRIPT)), timed(plain), rounds)
    for trace in directory.glob("world-*"):
        trace.unlink()
    return Figure(
        f"{name}: a script recorded",
        found.first,
        "the same without strace",
        found.second,
        found.ratio,
    )


class _Ended:
    """Wraps a process, so that `close` ends it."""

    def __init__(self, target: Target) -> None:
        self.host = target.new_process()

    def close(self) -> None:
        self.host.end()


def _look(name: str, target: Target, explorer: Explorer, rounds: int, stack: ExitStack) -> Figure:
    images = cycle(_images(explorer))
    checkers = [Checker(target, SCRIPT) for _ in range(2)]
    for checker in checkers:
        stack.callback(checker.end)
        checker.outcome(crash_state_of({}))  # This waits until the checker has started.

    def many(checker: Checker, images: Iterator[CrashState]) -> float:
        checker.forget()
        begun = time.perf_counter()
        for _ in checker.outcomes(islice(images, _IMAGES)):
            continue
        return (time.perf_counter() - begun) / _IMAGES

    busy = 0.0

    def looks() -> float:
        nonlocal busy
        begun = _cpu_s(checkers[0].host.pid)
        taken = many(checkers[0], images)
        busy += _cpu_s(checkers[0].host.pid) - begun
        return taken

    empty = cycle([crash_state_of({"store/other": bytes([it])}) for it in range(_IMAGES)])
    found = compare(looks, partial(many, checkers[1], empty), rounds)
    core = rounds * _IMAGES / max(busy, 0.01)
    note = f"{1 / found.first:,.0f} crash states a second, {core:,.0f} a second of processor time"
    return Figure(
        f"{name}: a crash state checked",
        found.first,
        "an empty store",
        found.second,
        found.ratio,
        note=note,
    )


def _cpu_s(pid: int) -> float:
    """Return the processor time of this process and of another one, in seconds."""
    fields = Path(f"/proc/{pid}/stat").read_text("ascii", "replace").rpartition(")")[2].split()
    return time.process_time() + (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def _images(explorer: Explorer) -> list[CrashState]:
    """Return the distinct states that a kill during the script may leave."""
    kills = explorer.examine(SCRIPT, explorer.run(SCRIPT), boot=0)
    return list({state: None for _, state in Listing(kills.timeline, kills.bounds.states_max)})


def _stop(name: str, target: Target, pool: HostPool, rounds: int, stack: ExitStack) -> Figure:
    runner = ScheduleRunner(target, pool, lambda: _LIMIT_S)
    stack.callback(runner.end)
    for schedule in (_STOPPED, _UNSTOPPED):
        runner.play(schedule)  # This starts all workers before the timing begins.
    first = timed(lambda: runner.play(_STOPPED))
    second = timed(lambda: runner.play(_UNSTOPPED))
    found = compare(first, second, rounds)
    note = f"{1 / found.first:,.0f} schedules a second"
    return Figure(
        f"{name}: a schedule",
        found.first,
        "the calls in order",
        found.second,
        found.ratio,
        note=note,
    )
