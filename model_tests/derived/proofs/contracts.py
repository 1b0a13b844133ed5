"""Contracts of the engine that CrossHair confirms on every path, by symbolic execution.

Each public function calls the real code. For all arguments that satisfy the `pre:` lines of its
docstring, it must satisfy the `post:` line and raise nothing. test_contracts.py runs CrossHair.
"""

from __future__ import annotations

from typing import cast

from lychgate.delivery.limits import (
    Capacity,
    Fill,
    admits,
    ends_at,
    holds,
    item_size,
    put,
    worst_size,
)
from lychgate_core import lines
from lychgate_core.dead_letters import DeadLetters
from lychgate_core.fs import Fs, Status, write_all

# TAIL REPAIR AND APPEND.


class _OneFile:
    """A file system with one file, whose reads and writes transfer at most `limit` bytes."""

    def __init__(self, data: bytes, limit: int) -> None:
        self.data = data
        self._limit = limit

    def read(self, fd: int, offset: int, size: int) -> bytes:
        return self.data[offset : offset + min(size, self._limit)]

    def append(self, fd: int, data: bytes) -> int:
        self.data += data[: self._limit]
        return min(len(data), self._limit)

    def status(self, fd: int) -> Status:
        return Status(len(self.data), 0, 0, 0)

    def truncate(self, fd: int, size: int) -> None:
        self.data = self.data[:size]


def repair_and_append(data: bytes, window: int, limit: int) -> bytes:
    r"""Check that a new line follows the last complete one, however short the transfers are.

    pre: len(data) <= 5 and 1 <= limit <= window <= 3
    post: __return__ == data[: data.rfind(b"\n") + 1] + b"ab\n"
    """
    lines.TAIL_BYTES = window  # No other test sees this, because CrossHair has its own process.
    file = _OneFile(data, limit)
    fs = cast(Fs, file)
    DeadLetters(fs, "live", "lock")._repair_tail(0)
    write_all(fs, 0, b"ab\n")
    return file.data


# ADMISSION TO THE DELIVERY QUEUE. The next three contracts are the parts of an induction over the
# items, which shows that a compacted log always has room for a record that finishes an item.


def reserve_covers_item(payload_max: int, segment_bytes: int, payload: int, reason: int) -> bool:
    """Check that the size which admission reserves covers the item with any reason.

    pre: payload_max >= 1 and segment_bytes >= 1 and payload >= 0
    pre: 0 <= reason <= min(payload_max, 4096)
    post: __return__
    """
    limits = Capacity(1, payload_max, segment_bytes, 1)
    reserved = worst_size(limits, payload, 0, quarantined=False)
    return item_size(payload, reason) <= worst_size(limits, payload, reason, True) <= reserved


def log_stays_within_reserve(
    limits: Capacity, log: Fill, worst: Fill, size: int, reserved: int
) -> bool:
    """Check that a log within its worst case stays so, whether it keeps the next item or not.

    pre: _is_within(limits, log, worst) and 1 <= size <= reserved
    post: __return__
    """
    worst = put(limits, worst, reserved)
    return _is_within(limits, put(limits, log, size), worst) and _is_within(limits, log, worst)


def admitted_log_has_room(limits: Capacity, log: Fill, worst: Fill, size: int) -> bool:
    """Check that a log within an admitted worst case takes any record that changes an item.

    A claim has 60 bytes, and a quarantine has 40 besides its reason (docs/reference/formats.md).

    pre: _is_within(limits, log, worst)
    pre: 1 <= size <= max(60, 40 + min(limits.max_payload_bytes, 4096))
    post: __return__
    """
    return not admits(limits, worst) or put(limits, log, size).segments <= limits.max_segments


def _is_within(limits: Capacity, log: Fill, worst: Fill) -> bool:
    """Return True if both fills are possible, and `log` is no longer than a `worst` that fits."""
    are_possible = limits.max_segments >= 1 and all(
        0 <= fill.segments <= limits.max_segments + 1 and 0 <= fill.last <= limits.segment_bytes
        for fill in (log, worst)
    )
    return are_possible and (worst.segments > limits.max_segments or log <= worst)


# LEASES.


def lease_ends(began: int, length: int, now: int) -> bool:
    """Check that a lease ends on time, or when the clock is set back by more than its length.

    pre: 0 <= began and 1 <= length and began + length < 2**64
    post: __return__ == (began - length <= now < began + length)
    """
    return holds(ends_at(began, length), length, now)
