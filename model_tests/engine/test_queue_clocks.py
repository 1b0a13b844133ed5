"""Two clocks: the wall clock jumps, and no wait of a queue gets longer (U11)."""

from __future__ import annotations

import pytest

from engine.queue_doubles import FakeClock, Recorder
from engine.queue_rig import MakeRig, backend, clock, make_rig, quiet, tasks
from lychgate.queue.clock import DueTime, Timetable
from lychgate.queue.task import Registry

HOUR = 3600.0


@pytest.mark.parametrize("jump", [-HOUR, HOUR, -0.5])
def test_due_tasks_and_ticks_are_not_late(
    make_rig: MakeRig, tasks: Registry, backend: Recorder, clock: FakeClock, jump: float
) -> None:
    """U11: the clock is set while a task waits for its time, and ticks go on."""
    ticks: list[float] = []

    def tick(now: float) -> float:
        ticks.append(clock.time)
        return now + 0.5

    @tasks.task(name="set")
    def set_clock() -> None:
        clock.wrong = jump

    @tasks.task(name="stop")
    def stop() -> None:
        times.append(clock.time)
        rig.stop()

    times: list[float] = []
    backend.inner.tick = tick
    rig = make_rig()
    rig.enqueue(set_clock, delay=10)
    rig.enqueue(stop, delay=60)
    rig.run(signals=False)
    assert clock.time <= 1061.0, "a jump ahead makes it earlier, one back changes nothing"
    assert all(later - earlier < 1.0 for earlier, later in zip(ticks, ticks[1:], strict=False))


def test_the_time_of_waits(clock: FakeClock) -> None:
    """U11: it follows the clock that is ahead, and slow drift adds up to nothing."""
    time = DueTime(clock)
    began = time.now()
    for _ in range(1000):
        clock.time += 0.1
        clock.wrong += 0.0001
        time.now()
    assert time.now() - began == pytest.approx(100, abs=0.01)
    clock.wrong += HOUR
    assert time.now() - began == pytest.approx(100 + HOUR, abs=1)
    clock.wrong -= 2 * HOUR
    assert time.now() - began == pytest.approx(100 + HOUR, abs=1), "it never goes back"


def test_a_clock_that_is_wrong_for_a_while_makes_no_task_early(clock: FakeClock) -> None:
    """U11: set back by an hour and then right again, a hundred times, while two tasks wait."""
    table = Timetable[str](clock)
    began = clock.time
    assert table.add(clock.now() + 1800, "later") and table.add(clock.now() + 900, "first")
    for _ in range(100):
        clock.wrong -= HOUR
        assert not list(table.due()) and 0 < table.seconds() <= 900
        clock.wrong += HOUR
        clock.time += 8
        assert not list(table.due())
    clock.wrong -= HOUR
    clock.time = began + 900
    assert list(table.due()) == ["first"], "the clock that was set back delays nothing"
    clock.wrong = 1000.0
    assert list(table.due()) == ["later"], "the wall clock shows its time"
