"""Makes producers wait from the high-water mark on, until the low one is reached.

Counting the tasks in the store takes time, so a producer counts once a second, and adds its own
tasks in between. Several producers can therefore pass the mark by what they add in one second,
and the threads of one producer by the calls that are under way.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from lychgate.clock import Clock
from lychgate.queue.errors import QueueFull
from lychgate.queue.policy import Limits, under_pressure
from lychgate.store import Store
from lychgate.threads import Threads

COUNT_INTERVAL_S = 1.0
_PAUSE_S_MIN = 0.005
_PAUSE_S_MAX = 0.25


class BackPressure:
    def __init__(self, store: Store, limits: Limits, clock: Clock, threads: Threads) -> None:
        self._store = store
        self._limits = limits
        self._clock = clock
        self._lock = threads.lock()
        self._backlog = 0
        self._counted_at = -math.inf
        self._is_full = False

    def admit(self, due_tasks: int) -> bool:
        """Return True, and count the tasks, if a producer may add them now."""
        high = self._limits.high_water
        now = self._clock.elapsed()
        if high is None:
            return True

        # `_backlog` is an estimate. We ask the store if it is old, or before we turn anybody away.
        with self._lock:
            is_old = now >= self._counted_at + COUNT_INTERVAL_S
            must_count = is_old or self._is_full or self._backlog >= high
            if must_count:
                self._counted_at = now
        counted = self._store.backlog(high) if must_count else None  # This may be slow.

        with self._lock:
            if counted is not None:
                self._backlog = counted
            self._is_full = under_pressure(self._is_full, self._backlog, high, self._limits.low)
            if not self._is_full:
                self._backlog += due_tasks
            return not self._is_full

    def pauses(self, began: float) -> Iterator[float]:
        """Yield the seconds between the tries of a producer. Raise QueueFull at its time-out."""
        timeout = self._limits.enqueue_timeout
        pause = _PAUSE_S_MIN
        paused = 0.0  # The pauses count by themselves, because a `ManualClock` stands still.
        while True:
            waited = max(paused, self._clock.elapsed() - began)
            if waited >= timeout:
                break
            yield min(pause, timeout - waited)
            paused += pause
            pause = min(2 * pause, _PAUSE_S_MAX)

        raise QueueFull(
            f"more than {self._limits.low} tasks were due for {timeout:g} s, so nothing was "
            "enqueued; start more workers, or raise Limits(high_water=…)"
        )
