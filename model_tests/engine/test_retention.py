"""`dead_tasks_retention_period` removes the expired dead tasks, and no others (D35)."""

from __future__ import annotations

import errno
import fcntl
import math
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lychgate import ConfigError, Disk, Queue, configure
from lychgate.disk.format import dead_line, failed_at, parse_dead
from lychgate.records import JSON, DeadTask
from lychgate.retention import Sweeps
from lychgate_core.lines import seal
from model_tests.engine.faults import Fault, Store, stop_after

PERIOD = 100.0
START = 1_700_000_000.0


class Clocked(Store):
    """A disk backend with a retention period, on a clock that the test moves."""

    def __init__(self, path: Path, period: float | None = PERIOD) -> None:
        super().__init__(path, dead_tasks_retention_period=period)
        self.time = START
        self.fs.now = lambda: self.time  # type: ignore[method-assign]  # The test sets the time.
        self.open()

    def tick(self) -> float | None:
        return self.disk.tick(self.time)


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Clocked]:
    opened = Clocked(tmp_path / "s")
    yield opened
    opened.kill()


def test_a_task_expires_exactly_when_its_period_ends(store: Clocked) -> None:
    """A task stays until its period ends.

    A compaction then removes it, and `stats` counts it (D35).
    """
    store.add_dead("a")
    store.time += 7
    store.add_dead("b")
    assert store.tick() == START + PERIOD
    store.time = math.nextafter(START + PERIOD, 0)
    assert store.tick() == START + PERIOD and store.dead() == ["a", "b"]
    store.time = START + PERIOD
    assert store.tick() == START + PERIOD + 7
    assert {"SetFlag", "FsyncCopy", "Rename", "FsyncDir"} <= set(store.trace)
    assert store.dead() == ["b"] and store.stats()["dead_tasks_expired"] == 1
    store.time = START + PERIOD + 7
    store.tick()
    assert store.dead() == [] and store.stats()["dead_tasks_expired"] == 2


def test_nothing_expires_without_a_period(tmp_path: Path) -> None:
    """By default the store keeps every dead task, and `tick` reads no file (D35, D5)."""
    store = Clocked(tmp_path / "s", period=None)
    store.add_dead("a")
    store.time += 1e9
    assert store.tick() is None and store.trace == []
    assert store.dead() == ["a"]
    store.kill()


def test_the_newest_record_of_an_id_stays(store: Clocked) -> None:
    """Each record expires by its own time. A foreign line has no time, so it stays (D26, D35)."""
    store.add_dead("a")
    with open(store.data_file(), "ab") as file:
        file.write(seal(b'{"task_id":"foreign"}'))
    store.time += PERIOD / 2
    store.add_dead("a")
    store.time = START + PERIOD
    store.tick()
    assert store.dead() == ["a"] and b"foreign" in store.data_file().read_bytes()
    assert store.stats()["dead_tasks_expired"] == 1


def test_sweeps_are_not_more_frequent_than_they_need_be(store: Clocked) -> None:
    """With a steady flow of dead tasks, there are at most twenty sweeps in each period (D35)."""
    for _ in range(30):
        store.add_dead("a")
        store.time += 1
    sweeps = 0
    for _ in range(int(PERIOD)):
        store.time += 1
        store.tick()
        sweeps += "Rename" in store.trace
    assert store.dead() == [] and sweeps <= 30 / (PERIOD / 20) + 1


@pytest.mark.parametrize("wrong", [1e12, math.inf])
def test_a_wrong_time_of_the_caller_drops_nothing(store: Clocked, wrong: float) -> None:
    """A sweep trusts the system's clock, and not the time that the caller passes to `tick`.

    See requirement D35.
    """
    store.add_dead("a")
    store.disk.tick(wrong)
    assert store.dead() == ["a"]


def test_a_clock_that_was_set_back(store: Clocked) -> None:
    """No task is removed early, and the next sweep is not postponed forever (D35)."""
    store.time = START + 1e6
    store.add_dead("future")
    store.tick()
    store.time = START
    store.add_dead("now")
    store.time = START + PERIOD
    store.tick()
    assert store.dead() == ["future"]


def test_a_clock_that_was_set_forward(store: Clocked) -> None:
    """Older tasks expire by the new time, but a task that died after the jump stays (D35)."""
    store.add_dead("a")
    store.time = START + 1e6
    store.add_dead("b")
    store.tick()
    assert store.dead() == ["b"]


def test_without_ticks_the_next_add_sweeps(store: Clocked) -> None:
    """The add succeeds even if its sweep fails (D1, D35)."""
    store.add_dead("a")
    store.time += PERIOD
    store.fs.arm(Fault(0, OSError(errno.EIO, "no"), only="rename"))
    store.add_dead("b")
    assert store.dead() == ["a", "b"] and store.stats()["dead_sweeps_failed"] == 1
    store.fs.arm(None)
    store.time += PERIOD / 20
    store.add_dead("c")
    assert store.dead() == ["b", "c"]
    store.check_clean()


def test_a_sweep_that_times_out_is_counted_and_repeated(
    store: Clocked, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An add takes the lock a second time for its sweep, and has succeeded by then (D14, D35)."""
    monkeypatch.setattr("lychgate_core.lock.ATTEMPTS_MAX", 1)
    store.add_dead("a")
    store.time += PERIOD

    with store.lock_file().open("rb") as rival:
        stop_after(store.fs, "unlock", lambda: fcntl.flock(rival, fcntl.LOCK_EX | fcntl.LOCK_NB))
        store.add_dead("b")
    assert store.dead() == ["a", "b"]
    assert store.stats()["lock_timeouts"] == store.stats()["dead_sweeps_failed"] == 1

    store.time += PERIOD / 20
    store.tick()
    assert store.dead() == ["b"]


def test_several_processes(tmp_path: Path) -> None:
    """Each process sweeps by itself, but each task is removed and counted only once (D31, D35)."""
    stores = [Clocked(tmp_path / "s") for _ in range(3)]
    for task_id in "abc":
        stores[0].add_dead(task_id)
    for store in stores:
        store.time = START + PERIOD
        store.tick()
    assert sum(store.stats().get("dead_tasks_expired", 0) for store in stores) == 3
    assert stores[0].dead() == []
    for store in stores:
        store.kill()


@pytest.mark.parametrize("period", [0, -1, math.inf, math.nan, "1d", True])
def test_an_invalid_period_is_rejected(tmp_path: Path, period: object) -> None:
    """An invalid period is rejected before any file is created (D5, D35)."""
    with pytest.raises(ConfigError, match="dead_tasks_retention_period"):
        configure("disk", path=tmp_path / "s", dead_tasks_retention_period=period)
    assert not (tmp_path / "s").exists()


def test_configure_accepts_the_period(tmp_path: Path) -> None:
    """`configure` passes the option on (D5, D35)."""
    with configure("disk", path=tmp_path / "s", dead_tasks_retention_period=1e-9) as disk:
        assert isinstance(disk, Disk)
        disk.add_dead_task("a", None, "no", "T", 1)
        disk.tick(time.time() + 1e9)
        assert disk.stats()["dead_tasks_expired"] == 1


def test_a_queue_triggers_sweeps(tmp_path: Path) -> None:
    """The queue's ticks trigger the sweeps, and a future sweep does not keep the queue busy.

    See requirements D1 and D35.
    """
    disk = Disk(tmp_path / "s", dead_tasks_retention_period=1e-6)
    disk.add_dead_task("a", None, "no", "T", 1)
    with Queue(disk) as queue:
        queue.run(until_idle=True)
        assert queue.stats()["dead_tasks_expired"] == 1


@given(st.lists(st.tuples(st.floats(0, 1e6), st.floats(0, 1e6) | st.just(math.inf))))
def test_when_sweeps_are_due(looks: list[tuple[float, float]]) -> None:
    """The next sweep is always due within one period, however the clock has jumped (D35)."""
    sweeps = Sweeps(PERIOD)
    for now, oldest in looks:
        if sweeps.begin(now):
            assert not sweeps.begin(now), "one caller sweeps"
            sweeps.end(now, oldest)
        assert now < sweeps.due_at <= now + PERIOD
        assert sweeps.begin(sweeps.due_at)
        sweeps.end(now, oldest)


texts = st.text(alphabet='",\\:failed_at1.', max_size=30)


@given(texts, texts, texts, st.floats(-1e300, 1e300))
def test_the_fast_search_finds_the_time_of_a_line(
    task_id: str, message: str, context: str, time: float
) -> None:
    """The fast search for `failed_at` agrees with the parser, whatever the other fields contain.

    See requirement D35.
    """
    dead = DeadTask(f"x{task_id}", message, 1, context, message, message, time)
    body = dead_line(JSON, dead)[9:-1]
    parsed = parse_dead(JSON, body)
    assert parsed is not None and failed_at(body) == parsed.failed_at == time
