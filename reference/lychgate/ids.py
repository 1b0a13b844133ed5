"""Makes task ids that never repeat. An id has two parts:

    {microseconds, 20 digits}-{16 hex digits}

The first part is a Lamport clock. It is at least the wall clock, and greater than that of every id
made or adopted here before, so it grows even when the wall clock is set back. The second part is
random, because two containers on one volume may have the same process id and the same clock, and
because a forked child has its parent's clock.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Protocol

_FORM = re.compile(r"([0-9]{20})-[0-9a-f]{16}", re.ASCII)


class Source(Protocol):
    """Gives the time and random bytes, as both `Fs` and `Clock` do."""

    def now(self) -> float: ...

    def random(self, size: int) -> bytes: ...


class TaskIds:
    """Makes the ids of one backend or queue."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._last = 0

    def next(self) -> str:
        """Return a fresh id."""
        self._last = next_stamp(self._last, self._source.now())
        return f"{self._last:020d}-{self._source.random(8).hex()}"

    def observe(self, task_id: str) -> None:
        """Make later ids greater than this one. An id that a caller chose is ignored."""
        if match := _FORM.fullmatch(task_id):
            self._last = max(self._last, int(match.group(1)))

    def observe_all(self, keys: Collection[bytes]) -> None:
        """Note the ids of an adopted log. Ours begin with their clock value, so they sort by it."""
        for key in sorted(keys, reverse=True):
            task_id = key.decode("latin-1")
            if _FORM.fullmatch(task_id):
                self.observe(task_id)
                return


def next_stamp(last: int, now: float) -> int:
    """Return `now` in microseconds, or `last` plus one if that is greater."""
    return max(last + 1, int(now * 1_000_000))


def added_at(task_id: str) -> float:
    """Return when an id was made, in seconds since the epoch, or 0 if a caller chose the id."""
    match = _FORM.fullmatch(task_id)
    return int(match.group(1)) / 1_000_000 if match else 0.0
