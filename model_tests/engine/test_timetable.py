"""No task becomes late or early if the wall clock is changed while it waits (U11)."""

from __future__ import annotations

from lychgate import ManualClock
from lychgate.queue.timetable import Timetable

HOUR = 3600.0


class WrongClock(ManualClock):
    error = 0.0

    def now(self) -> float:
        return self.elapsed() + self.error


def test_a_clock_that_is_wrong_for_a_while_makes_no_task_early() -> None:
    """While two tasks wait, the clock is set back by an hour and corrected a hundred times.

    See requirement U11.
    """
    clock = WrongClock()
    table = Timetable(clock)
    table.add("later", clock.now() + 1800)
    table.add("first", clock.now() + 900)
    for _ in range(100):
        for clock.error in (-HOUR, 0.0):
            assert table.count_due() == 0
        clock.move(8)
    clock.error = -HOUR
    clock.move(100)
    assert table.count_due() == 1, "a clock that was set back delays no task"
    clock.error = 1000.0
    assert table.count_due() == 2, "a task is due when the wall clock shows its time"
