"""Task ids that never repeat (W4).

    {microseconds, 20 digits}-{16 hex digits}

The first part is Lamport's clock. It is above the wall clock, above every id made here before, and
above the id of every adopted task, so it grows even when a clock goes backward. The second part is
random: two containers may have the same process id and the same clock on one volume, and a forked
child has its parent's clock.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Protocol

_FORM = re.compile(r"([0-9]{20})-[0-9a-f]{16}", re.ASCII)


class Source(Protocol):
    """The clock and the random bytes of `Fs` or of `Clock`."""

    def now(self) -> float: ...

    def random(self, size: int) -> bytes: ...


class TaskIds:
    """The ids of one backend object."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._last = 0

    def next(self) -> str:
        """A fresh id."""
        self._last = next_stamp(self._last, self._source.now())
        return f"{self._last:020d}-{self._source.random(8).hex()}"

    def observe(self, task_id: str) -> None:
        """Note an id found in a file; ids that the caller chose say nothing about time."""
        if match := _FORM.fullmatch(task_id):
            self._last = max(self._last, int(match.group(1)))

    def observe_all(self, keys: Collection[bytes]) -> None:
        """Note the ids of an adopted log. Ours begin with their clock value, so they sort by it."""
        for key in sorted(keys, reverse=True):
            if _FORM.fullmatch(task_id := key.decode("latin-1")):
                self.observe(task_id)
                return


def next_stamp(last: int, now: float) -> int:
    """The next clock value: microseconds of `now`, but always above `last`."""
    return max(last + 1, int(now * 1_000_000))


def added_at(task_id: str) -> float:
    """When an id was made, in seconds since the epoch; 0 for one that the caller chose."""
    match = _FORM.fullmatch(task_id)
    return int(match.group(1)) / 1_000_000 if match else 0.0
