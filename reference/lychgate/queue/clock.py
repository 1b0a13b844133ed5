"""The queue's clock: time, chance, the process id, and waiting. A driver module.

Rules of this file
  * With `programs/os_fs.py` the only module of the engine that imports `os`, `time` or `random`.
    Everything else takes a `Clock`, so a test decides what time it is and no test waits for it to
    pass.
  * `now` is wall-clock time, because due times outlive the process. `elapsed` never goes back, and
    every wait uses it, so that a clock which is set back makes none longer (U11).
  * A task is due as soon as either clock says so (`Timetable`). Everything else that the queue
    waits for goes by `DueTime`: it follows `elapsed`, and jumps ahead when the wall clock does.
  * A wait may end early for no reason. The caller looks again at what it waited for.
"""

from __future__ import annotations

import asyncio
import heapq
import math
import os
import random
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import count
from typing import Generic, NamedTuple, Protocol, TypeVar

from lychgate.queue.policy import DRAW_MAX

T = TypeVar("T")

WAIT_S_MAX = 5.0
"""The longest single wait: how late a jump of the wall clock is noticed, at most."""


class Clock(Protocol):
    """What the queue asks of the world besides its backend. Times are seconds."""

    def now(self) -> float:
        """Seconds since the Unix epoch."""

    def elapsed(self) -> float:
        """Seconds since some moment of this process; never goes back."""

    def draw(self) -> int:
        """The random part of a backoff: 0..14 (U2)."""

    def pid(self) -> int:
        """The process id; a change tells a queue that it was carried through a fork."""

    def wait(self, condition: threading.Condition, seconds: float) -> None:
        """Wait on a condition that the caller holds, `seconds` at most."""

    async def pause(self, event: asyncio.Event, seconds: float) -> None:
        """Wait for an event, `seconds` at most."""


class Wakeups(NamedTuple):
    """How the core tells its queue that somebody may go on. Called with the lock held."""

    work: Callable[[], None]  # a task is due and a run may start
    room: Callable[[], None]  # producers need not wait any longer
    loop: Callable[[], None]  # the run loop's next turn comes earlier than it thinks


_JUMP_S = 1.0  # smaller differences between the clocks are drift, or the time between two calls


class DueTime:
    """The time by which a queue finds out what is due."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._ahead = 0.0  # by all jumps so far
        self._apart = clock.now() - clock.elapsed()

    def now(self) -> float:
        """Seconds since some moment of this process; never goes back."""
        elapsed = self._clock.elapsed()
        jump = self._clock.now() - elapsed - self._apart
        if abs(jump) > _JUMP_S:
            self._apart += jump
            self._ahead += max(jump, 0.0)
        return elapsed + self._ahead


class Timetable(Generic[T]):
    """Things that wait for a moment of the wall clock, the earliest first.

    A thing is due when the wall clock shows its moment, or when the time has passed that was left
    when it came in. So a clock that is set back delays nothing, and one that is set back and then
    right again makes nothing early.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._apart = 0.0  # the wall clock's lead when the heap was last put in order
        self._heap: list[tuple[float, int, float, float, T]] = []
        self._order = count()

    def __len__(self) -> int:
        return len(self._heap)

    def add(self, moment: float, thing: T) -> bool:
        """Put a thing in; whether it is the first to be due."""
        due = self._clock.elapsed() + moment - self._clock.now()
        if not self._heap:
            self._apart = moment - due
        heapq.heappush(self._heap, (due, next(self._order), due, moment, thing))
        return self._heap[0][4] is thing

    def due(self) -> Iterator[T]:
        """Take out what is due now."""
        if not self._heap:
            return
        elapsed = self._clock.elapsed()
        apart = self._clock.now() - elapsed
        if abs(apart - self._apart) > _JUMP_S:
            self._apart = apart
            self._heap = [
                (min(due, moment - apart), order, due, moment, thing)
                for _, order, due, moment, thing in self._heap
            ]
            heapq.heapify(self._heap)
        while self._heap and self._heap[0][0] <= elapsed:
            yield heapq.heappop(self._heap)[4]

    def seconds(self) -> float:
        """Until the first thing is due; infinite when nothing waits."""
        return self._heap[0][0] - self._clock.elapsed() if self._heap else math.inf


class SystemClock:
    """The real one."""

    def now(self) -> float:
        return time.time()

    def elapsed(self) -> float:
        return time.monotonic()

    def draw(self) -> int:
        return random.randint(0, DRAW_MAX)

    def pid(self) -> int:
        return os.getpid()

    def wait(self, condition: threading.Condition, seconds: float) -> None:
        condition.wait(min(seconds, WAIT_S_MAX))

    async def pause(self, event: asyncio.Event, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(min(seconds, WAIT_S_MAX)):
                await event.wait()
