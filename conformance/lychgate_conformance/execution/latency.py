"""How long a server usually takes, so that a slow call is not taken for a wait for a lock.

A client sleeps in both cases. If the suite gave up on a slow call, it would end the pause of the
other worker too early, and would never try their race.
"""

from __future__ import annotations

from collections import defaultdict, deque
from statistics import median

_WAIT_MIN_S = 0.1
_RECENT_CALLS = 9
"""The calls of each method that count. The load of a server changes during a run."""
_SLOWDOWN = 3
"""A call may take this many times as long as is usual for its method."""
_ROUND_TRIPS = 30
"""It may also take as long as this many additions, for example if it claims task after task."""


class Latency:
    """The durations of the latest calls that no fault and no other call has held up."""

    def __init__(self) -> None:
        self._durations: dict[str, deque[float]] = defaultdict(lambda: deque(maxlen=_RECENT_CALLS))

    def add(self, method: str, seconds: float) -> None:
        self._durations[method].append(seconds)

    def limit_s(self, method: str) -> float:
        """Return the seconds after which a call of this method is taken to wait for a lock."""
        usual_s = median(self._durations[method] or [0.0])
        round_trip_s = min([*self._durations["add_task"], *self._durations["enqueue"]], default=0.0)
        return max(_WAIT_MIN_S, _SLOWDOWN * usual_s, _ROUND_TRIPS * round_trip_s)
