"""Tasks that are due later stay in the store, and a worker reads them in portions (W16)."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from engine.queue_doubles import FakeClock, Recorder
from engine.queue_rig import JOB, MakeRig, backend, clock, make_rig, quiet, run_until_idle, tasks
from lychgate import Disk, Registry
from lychgate.backend import UNREAD, probe
from lychgate.queue import run_loop

HOUR = 3600.0


@pytest.fixture
def store(tmp_path: Path, clock: FakeClock) -> Iterator[Recorder]:
    """A store in which another process has left the task `first`, and ten that are due later."""
    with Disk(tmp_path) as before:
        before.add_task({**JOB, "task": "first"})
        for n in range(10):
            before.add_task({**JOB, "task": "later", "args": [n]}, clock.now() + HOUR + n, f"t{n}")
    with Disk(tmp_path) as disk:
        yield Recorder(disk)


def test_the_backend_decodes_only_what_is_asked_for(store: Recorder, clock: FakeClock) -> None:
    """W16, W7: without a time, everything comes as ever."""
    whole = store.pending_tasks()
    rest = [(task_id, UNREAD, due) for task_id, _, due in whole[2:]]
    assert store.pending_tasks(clock.now() + HOUR) == whole[:2] + rest
    store.remove_task("t8")
    assert store.read_tasks(["t9", "t8", "unknown"]) == whole[-1:]


@pytest.mark.parametrize("set_back", [0.0, 5 * HOUR])
def test_each_runs_once_when_it_is_due(
    make_rig: MakeRig,
    tasks: Registry,
    store: Recorder,
    clock: FakeClock,
    set_back: float,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """W16, U11, U13: an unread task is counted and known, and no wall clock holds it up."""
    monkeypatch.setattr(run_loop, "READ_MAX", 3)
    runs: list[int] = []
    seen: list[object] = []

    @tasks.task(name="later")
    def later(number: int) -> None:
        runs.append(number)

    @tasks.task(name="first")
    def first() -> None:
        core = rig.queue._core
        seen.extend((core.knows("t9"), core.snapshot()["queue_delayed"], len(core._items)))
        clock.wrong = -set_back
        clock.time += HOUR + 10

    rig = make_rig(store, concurrency=1)
    run_until_idle(rig)
    assert seen == [True, 10, 1] and runs == list(range(10))
    assert store.calls.count("read_tasks") == 4 and store.depth().waiting == 0


def test_a_read_that_fails_is_repeated(
    make_rig: MakeRig, tasks: Registry, store: Recorder, clock: FakeClock
) -> None:
    """W16, F2."""
    runs: list[int] = []

    @tasks.task(name="later")
    def later(number: int) -> None:
        runs.append(number)
        if len(runs) == 10:
            rig.stop()

    @tasks.task(name="first")
    def first() -> None:
        clock.time += HOUR + 10

    store.faults["read_tasks"] = [OSError("io")]
    rig = make_rig(store, concurrency=1)
    rig.run(signals=False)
    assert sorted(runs) == list(range(10)) and store.calls.count("read_tasks") >= 2


def test_a_cut_file_costs_no_task(
    make_rig: MakeRig, tasks: Registry, store: Recorder, clock: FakeClock, tmp_path: Path
) -> None:
    """W16, D37: the worker is idle, so that no fsync notices the cut before the read does."""
    runs: list[int] = []

    @tasks.task(name="later")
    def later(number: int) -> None:
        runs.append(number)
        if len(runs) == 10:
            rig.stop()

    def cut() -> None:
        del store.before["read_tasks"]
        (file,) = tmp_path.glob("deferred-0-*")
        os.truncate(file, file.read_bytes().index(b":add:t9:"))

    store.remove_task(store.pending_tasks()[0][0])
    store.sync()
    store.before = {"read_tasks": cut, "tick": lambda: setattr(clock, "wrong", 3 * HOUR)}
    rig = make_rig(store, concurrency=1)
    rig.run(signals=False)
    assert sorted(runs) == list(range(10))


def test_a_task_that_was_replaced_waits_for_its_new_time(
    make_rig: MakeRig, tasks: Registry, store: Recorder, clock: FakeClock
) -> None:
    """W16, U1: another process has stored a task under the same id."""
    runs: list[int] = []
    tasks.task(name="later")(lambda number: runs.append(number))

    @tasks.task(name="first")
    def first() -> None:
        store.add_task({**JOB, "task": "later", "args": [99]}, clock.time + 99 * HOUR, "t9")
        clock.time += HOUR + 10

    run_until_idle(make_rig(store, concurrency=1))
    assert runs == list(range(9))


def test_a_reader_that_takes_no_time_is_given_none(store: Recorder) -> None:
    """D2: a wrapper or a subclass may have the plain `pending_tasks` of the facade."""
    assert probe(store).read_tasks
    store.inner.pending_tasks = lambda: []
    assert not probe(store.inner).read_tasks
