"""Decides when a backend looks for dead tasks whose retention period is over.

Such a look is a *sweep*. A dead task is kept for at least `dead_tasks_retention_period`, and the
first sweep after that drops it. A sweep reads every dead task, and may copy the file. So the next
sweep waits until the oldest remaining task expires, but at least a twentieth of the period or an
hour, whichever is shorter.

If the clock is set back, tasks stay longer, but a sweep still comes within one period. If it is set
forward, tasks expire early, because nothing else tells their age.
"""

from __future__ import annotations

import math

from lychgate.errors import ConfigError
from lychgate.records import as_number

_SHARE = 20  # A dead task outlives its period by at most the period divided by this number.
_SWEEP_S_MAX = 3600.0  # It never outlives its period by more than this many seconds.


def check_period(seconds: float | None) -> float | None:
    """Return the period in seconds, or None for "for ever". Raise ConfigError if it is invalid."""
    if seconds is None:
        return None
    number = as_number(seconds)
    if number is None or not (math.isfinite(number) and number > 0):
        raise ConfigError(
            "dead_tasks_retention_period must be a positive, finite number of seconds, or None to "
            "keep dead tasks for ever"
        )
    return number


class Sweeps:
    """Keeps the time of one backend's next sweep. All times are in seconds."""

    def __init__(self, period: float) -> None:
        self.period = period
        self.interval = min(period / _SHARE, _SWEEP_S_MAX)
        self.due_at = -math.inf

    def begin(self, now: float) -> bool:
        """Return True if the caller must sweep now. Other callers then get False for a while.

        A sweep that is more than a period away is due too, because the clock was set back.
        """
        if self.due_at - self.period <= now < self.due_at:
            return False
        self.due_at = now + self.interval
        return True

    def end(self, now: float, oldest: float) -> None:
        """Plan the next sweep. `oldest` is when the oldest remaining task died, or infinity.

        A task that is added from now on expires one period from now at the earliest.
        """
        self.due_at = max(now + self.interval, min(oldest, now) + self.period)
