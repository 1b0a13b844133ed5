"""Decides when a task is due, when it is retried or given up, and when producers wait.

These functions read no clock and draw no random numbers. `attempt` counts runs from 1, so it is 1
when the first run has failed.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from lychgate.errors import ConfigError, Refused
from lychgate.log import queue_log as log
from lychgate.records import as_number

RETRIES_MAX = 20
"""A task has this many retries by default. Its 21 runs then take about eight days."""

DRAW_MAX = 14
"""The random part of a retry delay is a whole number from 0 to this one."""

Interval = float | timedelta | None | Callable[[int], float | timedelta | None]
"""The seconds until the next run, or a function of the attempt. None means "no retry"."""


def backoff(attempt: int, draw: int) -> int:
    """Return the seconds from a failed attempt to the next one. The formula is Rage's."""
    return attempt**4 + 10 + draw * attempt


@dataclass(frozen=True, slots=True)
class RetryPolicy:
    """How often a task is retried, and how long it waits after each kind of error.

    By default, attempt n is followed by `n**4 + 10` seconds and a random part, as in Rage.

    Args:
        max_retries: The number of runs after the first. With 0, one failure makes a dead task.
        retry_in: Maps an exception class to seconds, to a `timedelta`, to None for no retry, or to
            a function of the attempt that returns one of these. The class nearest to the error
            decides.

    Raises:
        ConfigError: A count or a delay is invalid, or a key is not an exception class.
    """

    max_retries: int = RETRIES_MAX
    retry_in: Mapping[type[BaseException], Interval] = field(default_factory=dict)

    def __post_init__(self) -> None:
        count = self.max_retries
        if isinstance(count, bool) or not isinstance(count, int) or count < 0:
            raise ConfigError(f"max_retries must be a whole number, 0 or more, not {count!r}")

        for kind, interval in self.retry_in.items():
            if not (isinstance(kind, type) and issubclass(kind, BaseException)):
                raise ConfigError(f"the keys of retry_in must be exception classes, not {kind!r}")
            if not callable(interval):
                _seconds(interval)  # This raises ConfigError for an invalid delay.

    def delay(self, attempt: int, error: BaseException, draw: int) -> float | None:
        """Return the seconds until the next run, or None if the task becomes a dead task.

        `attempt` counts runs from 1, and `draw` is the random number in the default delay.
        """
        if attempt > self.max_retries:
            return None
        for kind in type(error).__mro__:  # The entry for the most specific class decides.
            if kind in self.retry_in:
                return _interval(self.retry_in[kind], attempt, draw)
        return backoff(attempt, draw)


def _interval(interval: Interval, attempt: int, draw: int) -> float | None:
    """Return the seconds of an entry of `retry_in`. A broken entry must not cost the retry."""
    try:
        return _seconds(interval(attempt) if callable(interval) else interval)
    except BaseException:  # The function is the application's code, and may even call `sys.exit`.
        log.exception("A function in retry_in has failed, so the task gets the default delay.")
        return backoff(attempt, draw)


def _seconds(delay: object) -> float | None:
    if delay is None:
        return None
    seconds = delay.total_seconds() if isinstance(delay, timedelta) else as_number(delay)
    if seconds is None or not math.isfinite(seconds):
        raise ConfigError(f"retry_in takes finite seconds, a timedelta or None, not {delay!r}")
    return max(0.0, seconds)


def publish_time(
    now: float, delay: float | timedelta | None, delay_until: float | datetime | None
) -> float | None:
    """Return when a new task is due, or None if it is due at once. Raises Refused.

    A time that is not in the future also gives None.
    """
    if delay is not None and delay_until is not None:
        raise Refused("give delay or delay_until, not both")

    if isinstance(delay_until, datetime):
        if delay_until.tzinfo is None:
            raise Refused("delay_until needs a time zone; use datetime.now(timezone.utc)")
        delay_until = delay_until.timestamp()
    if isinstance(delay, timedelta):
        delay = delay.total_seconds()
    if delay is not None:
        delay_until = now + delay

    if delay_until is None:
        return None
    if not math.isfinite(delay_until):
        raise Refused("delay and delay_until must be finite numbers of seconds")
    return delay_until if delay_until > now else None


@dataclass(frozen=True, slots=True)
class Limits:
    """The limits of a queue.

    Args:
        concurrency: The number of tasks that run at a time, each in a thread of its own.
        high_water: `enqueue` waits if this many tasks are due or running. With None it never waits.
        low_water: It then waits until this many are left. The default is 80 % of `high_water`.
        enqueue_timeout: The seconds after which `enqueue` stops waiting and raises `QueueFull`.
        grace: The seconds for which runs may go on after `stop`.
        max_crashes: A task becomes a dead task when it has crashed this many workers in a row. The
            last run must be alone and the first never is, so 1 acts like 2.
        unloadable_timeout: The seconds that a due task waits, at least, for a release that can load
            it.
        store_timeout: The seconds for which a call that stores an outcome is repeated. Then the
            worker stops, and `run` raises `StoreUnavailable`.

    Raises:
        ConfigError: A value is out of range.
    """

    concurrency: int = 8
    high_water: int | None = None
    low_water: int | None = None
    enqueue_timeout: float = 30.0
    grace: float = 25.0
    max_crashes: int = 3
    unloadable_timeout: float = 3600.0
    store_timeout: float = 600.0

    def __post_init__(self) -> None:
        counts = {"concurrency": self.concurrency, "max_crashes": self.max_crashes}
        if self.high_water is not None:
            counts["high_water"] = self.high_water
        for name, count in counts.items():
            if isinstance(count, bool) or not isinstance(count, int) or count < 1:
                raise ConfigError(f"{name} must be a whole number, 1 or more, not {count!r}")

        if self.low_water is not None and not 0 <= self.low_water < (self.high_water or 0):
            raise ConfigError("low_water must be at least 0, and needs a higher high_water")

        if not (0 <= self.enqueue_timeout < math.inf and 0 <= self.grace < math.inf):
            raise ConfigError(
                "enqueue_timeout and grace must be finite numbers of seconds, 0 or more"
            )
        if not (self.unloadable_timeout >= 0 and self.store_timeout >= 0):
            raise ConfigError(
                "unloadable_timeout and store_timeout must be numbers of seconds, 0 or more"
            )

    @property
    def low(self) -> int:
        """Return the low-water mark, or its default if none was given."""
        return (self.high_water or 0) * 4 // 5 if self.low_water is None else self.low_water


def check_time_limit(seconds: float | None) -> float | None:
    """Return a time limit, or raise ConfigError."""
    if seconds is not None and not (as_number(seconds) or 0) > 0:
        raise ConfigError(
            f"time_limit must be a positive number of seconds or None, not {seconds!r}"
        )
    return seconds


def under_pressure(was: bool, backlog: int, high: int, low: int) -> bool:
    """Return True if producers wait, as they do from the high-water mark down to the low one."""
    return backlog >= high or (was and backlog > low)
