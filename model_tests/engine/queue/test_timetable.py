"""No task becomes late or early if the wall clock is changed while it waits (U11)."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from lychgate.queue.timetable import Timetable
from lychgate.testing import ManualClock
from model_tests.engine.queue_apps import START

MINUTES, ERRORS = st.integers(1, 60), st.integers(-60, 60)


class WrongClock(ManualClock):
    error = 0.0

    def now(self) -> float:
        return self.elapsed() + self.error


@given(st.lists(MINUTES, min_size=1), st.lists(st.tuples(ERRORS, st.integers(0, 10)), min_size=3))
def test_a_task_is_due_once_either_clock_has_reached_its_time(
    delays: list[int], changes: list[tuple[int, int]]
) -> None:
    """While the tasks wait, the wall clock gets one error after another, and time passes."""
    clock = WrongClock(START)
    table, start = Timetable(clock), clock.now()
    for number, delay in enumerate(delays):
        table.add(str(number), start + 60 * delay)
    latest = start
    for error, minutes in changes:
        clock.error = 60 * error
        clock.move(60 * minutes)
        latest = max(latest, clock.now(), clock.elapsed())
        assert table.count_due() == sum(start + 60 * delay <= latest for delay in delays)
