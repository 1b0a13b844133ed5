"""Orders the tasks of one process by their due times. It holds ids and times, but no values."""

from __future__ import annotations

import heapq
from itertools import count
from typing import NamedTuple

from lychgate.clock import Clock
from lychgate.ids import added_at

_JUMP_S = 1.0  # A smaller change between the two clocks is drift, or the time between two calls.


class Due(NamedTuple):
    """Names a task that is due. Both times are those of the wall clock."""

    since: float
    order: int
    task_id: str
    publish_at: float | None


class _Delayed(NamedTuple):
    """A task that is not due yet. Its deadlines are times of the monotonic clock."""

    deadline: float  # This is earlier than the original one if the wall clock has jumped ahead.
    original_deadline: float
    publish_at: float
    task_id: str


class Timetable:
    """Tells which task is due next. It is not thread-safe, so the caller must hold a lock.

    A delayed task is due when the wall clock shows its time, or when the seconds have passed that
    were left when it was added. So a clock that is set back delays no task, and a clock that is set
    back and then corrected makes no task early.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._order = count()
        self._due: list[Due] = []  # Both lists are heaps.
        self._delayed: list[_Delayed] = []
        self._lead = clock.now() - clock.elapsed()  # The heap was ordered with this difference.

    def add(self, task_id: str, publish_at: float | None) -> None:
        if publish_at is None or publish_at <= self._clock.now():
            self.add_due(task_id, publish_at)
        else:
            deadline = self._clock.elapsed() + publish_at - self._clock.now()
            heapq.heappush(self._delayed, _Delayed(deadline, deadline, publish_at, task_id))

    def add_due(self, task_id: str, publish_at: float | None) -> None:
        """Add a task that is due, whatever the wall clock shows."""
        since = added_at(task_id) if publish_at is None else publish_at
        heapq.heappush(self._due, Due(since, next(self._order), task_id, publish_at))

    def pop(self) -> Due | None:
        """Remove and return the task that has been due for the longest time."""
        return heapq.heappop(self._due) if self.count_due() else None

    def count_due(self) -> int:
        """Make each delayed task due whose time has come, and return the number of due tasks."""
        # The wall clock keeps its lead over the monotonic one, unless somebody sets it.
        elapsed = self._clock.elapsed()
        lead = self._clock.now() - elapsed
        if abs(lead - self._lead) > _JUMP_S:
            self._follow_wall_clock(lead)

        while self._delayed and self._delayed[0].deadline <= elapsed:
            task = heapq.heappop(self._delayed)
            self.add_due(task.task_id, task.publish_at)
        return len(self._due)

    def _follow_wall_clock(self, lead: float) -> None:
        """Move the deadlines, now that the wall clock is `lead` seconds ahead of the monotonic one.

        A jump ahead brings a task forward, but none postpones it beyond its original deadline.
        """
        self._lead = lead
        moved = []
        for task in self._delayed:
            deadline = min(task.original_deadline, task.publish_at - lead)
            moved.append(_Delayed(deadline, task.original_deadline, task.publish_at, task.task_id))
        heapq.heapify(moved)
        self._delayed = moved
