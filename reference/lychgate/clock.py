"""The queue reads the time through this port, and gets random numbers and its process id from it.

Due times outlive a process, so they are times of the wall clock. Every wait inside a process uses
the monotonic clock, so that an operator who sets the wall clock back makes no wait longer.
"""

from __future__ import annotations

import os
import random
import time
from typing import Protocol


class Clock(Protocol):
    def now(self) -> float:
        """Return the seconds since the Unix epoch. An operator can set this clock back."""

    def elapsed(self) -> float:
        """Return the seconds of a clock that never goes back."""

    def draw(self, limit: int) -> int:
        """Return a random whole number from 0 to `limit`, which spreads retries over time."""

    def random(self, size: int) -> bytes:
        """Return unpredictable bytes, from which ids are made."""

    def pid(self) -> int:
        """Return the id of this process. A new one tells a queue that it is in a forked child."""


class SystemClock:
    """Uses the clocks and the random numbers of the operating system."""

    def now(self) -> float:
        return time.time()

    def elapsed(self) -> float:
        return time.monotonic()

    def draw(self, limit: int) -> int:
        return random.SystemRandom().randint(0, limit)  # Forked workers share no seed.

    def random(self, size: int) -> bytes:
        return os.urandom(size)

    def pid(self) -> int:
        return os.getpid()
