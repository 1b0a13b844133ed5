"""The fsync of a log happens in time, even if the clock is set back."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from lychgate.disk.tasks import Timer

SECONDS = st.integers(0, 40).map(lambda quarters: quarters / 4)


@given(period=SECONDS, starts=st.lists(SECONDS, min_size=1))
def test_a_timer_is_due_one_period_after_any_start(period: float, starts: list[float]) -> None:
    """With a period of 0, every change is fsynced at once, whatever the clock does (W9)."""
    timer = Timer(period)
    for now in starts:
        timer.start(now)
        assert timer.is_due(now) or timer.is_due(now + period)
