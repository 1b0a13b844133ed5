"""Test the pure functions for retry delays, due times and backpressure (U1, U2, U5)."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lychgate.errors import ConfigError, Refused
from lychgate.queue.policy import RetryPolicy, backoff, publish_time, under_pressure

ATTEMPTS = st.integers(1, 30)
DRAWS = st.integers(0, 14)


@given(ATTEMPTS, DRAWS)
def test_backoff(attempt: int, draw: int) -> None:
    """The delay is attempt**4 + 10 + random(0..14) * attempt seconds (U2)."""
    assert backoff(attempt, draw) == attempt**4 + 10 + draw * attempt
    assert backoff(attempt, draw) < backoff(attempt + 1, 14)


def test_the_first_and_the_last_retry() -> None:
    """The first retry comes after 11 to 25 seconds, and all twenty take about 8.4 days (U2)."""
    assert (backoff(1, 0), backoff(1, 14)) == (11, 25)
    days = [sum(backoff(attempt, draw) for attempt in range(1, 21)) / 86400 for draw in (0, 14)]
    assert 8.3 < days[0] < days[1] < 8.5


@given(ATTEMPTS, DRAWS)
def test_default_policy(attempt: int, draw: int) -> None:
    """`max_retries` defaults to 20, so the 21st failed run is the last (U2)."""
    delay = RetryPolicy().delay(attempt, ValueError(), draw)
    assert delay == (backoff(attempt, draw) if attempt <= 20 else None)


@pytest.mark.parametrize(
    ("error", "delay"),
    [
        (ConnectionResetError(), 3.0),  # The nearest base class decides.
        (OSError(), 60.0),
        (TimeoutError(), None),  # None forbids a retry.
        (ValueError(), 5.0),  # The entry is a function of the attempt.
        (TypeError(), 0.0),  # A negative delay means "now".
        (KeyError(), backoff(5, 2)),  # The function raises.
        (IndexError(), backoff(5, 2)),  # The function returns NaN.
        (Exception(), backoff(5, 2)),  # There is no entry.
    ],
    ids=repr,
)
def test_intervals_per_exception(error: Exception, delay: float | None) -> None:
    """`retry_in` sets the delay for each exception.

    A broken entry falls back to the backoff (U2).
    """
    policy = RetryPolicy(
        retry_in={
            OSError: timedelta(minutes=1),
            ConnectionError: 3.0,
            TimeoutError: None,
            ValueError: float,
            TypeError: -8,
            KeyError: lambda attempt: 1 / (attempt - 5),
            IndexError: lambda attempt: float("nan"),
        }
    )
    assert policy.delay(5, error, 2) == delay


@pytest.mark.parametrize("delay", ["30", float("nan"), float("inf"), False, [1, 2]])
def test_invalid_delays_are_rejected(delay: Any) -> None:
    with pytest.raises(ConfigError, match="retry_in takes"):
        RetryPolicy(retry_in={OSError: delay})


@pytest.mark.parametrize("count", [-1, 1.5, True])
def test_invalid_retry_counts_are_rejected(count: Any) -> None:
    """An invalid `max_retries` raises ConfigError (U2, D5)."""
    with pytest.raises(ConfigError, match="max_retries"):
        RetryPolicy(max_retries=count)


@pytest.mark.parametrize("kind", [int, "ValueError", ValueError()])
def test_invalid_exception_classes_are_rejected(kind: Any) -> None:
    """A key of `retry_in` must be an exception class (U2, D5)."""
    with pytest.raises(ConfigError, match="retry_in"):
        RetryPolicy(retry_in={kind: 1.0})


@given(st.floats(0, 1e10), st.floats(-1e6, 1e10))
def test_a_due_time_is_never_in_the_past(now: float, delay: float) -> None:
    """A due time is either in the future or None (U1)."""
    due = publish_time(now, delay, None)
    assert due is None or due > now
    assert publish_time(now, None, now + delay) == due
    assert publish_time(now, None, None) is None


@pytest.mark.parametrize(
    "when",
    [
        (float("nan"), None),
        (float("inf"), None),
        (None, float("nan")),
        (1, 2),
        (None, datetime(2030, 1, 1)),
    ],
)
def test_times_that_are_refused(when: tuple[Any, Any]) -> None:
    """NaN, infinity, a delay together with a time, and a datetime without a zone are refused.

    See requirement U1.
    """
    with pytest.raises(Refused):
        publish_time(0.0, *when)


def test_timedelta() -> None:
    """A delay may be a `timedelta` (U1)."""
    assert publish_time(10.0, timedelta(days=3650), None) == 10.0 + 3650 * 86400


@given(st.lists(st.integers(0, 12), max_size=30), st.integers(0, 9), st.integers(1, 10))
def test_backpressure_has_a_high_and_a_low_water_mark(
    backlogs: list[int], low: int, gap: int
) -> None:
    """Backpressure starts at the high-water mark, ends at the low one, and stays between them.

    See requirement U5.
    """
    high = low + gap
    was = False
    for backlog in backlogs:
        now = under_pressure(was, backlog, high, low)
        if backlog >= high:
            assert now
        elif backlog <= low:
            assert not now
        else:
            assert now == was
        was = now
