"""`./dev contracts` checks these contracts of the delivery queue's pure functions (L5, L9, L10).

contracts_engine.py explains what a contract is. Sizes are bounded wherever CrossHair would explore
a loop forever. Properties that CrossHair cannot confirm are tested with Hypothesis, in
test_delivery_properties.py.
"""

from __future__ import annotations

from lychgate.delivery.limits import Capacity, Fill, admits, ends_at, fits, holds, pack, put
from lychgate.delivery.segments import parse_segment_name, segment_name


def lease(now: int, length: int, later: int) -> bool:
    r"""While the clock runs forward, a lease holds from its start to its end, and no longer (L5).

    pre: 0 <= now <= later and 1 <= length and now + length < 2**64
    post: __return__ == (later < now + length)
    """
    return holds(ends_at(now, length), length, later)


def set_back(now: int, length: int, jump: int) -> bool:
    r"""However far the clock is set back, a lease holds for at most twice its length (L5).

    pre: 0 <= jump and 1 <= length and 0 <= now and now + length < 2**64
    post: __return__ == (jump <= length)
    """
    return holds(ends_at(now, length), length, now - jump)


def one_more(segment: int, segments: int, fill: tuple[int, int], size: int) -> Fill:
    r"""A record that fits lies within one segment, after the earlier records (L9).

    pre: 1 <= segment <= 50 and 1 <= segments <= 5 and 1 <= size <= 60
    pre: 0 <= fill[0] <= segments and 0 <= fill[1] <= segment and (fill[0] > 0) == (fill[1] > 0)
    post: __return__[0] >= fill[0]
    post: __return__[0] > segments or __return__[1] <= segment
    post: __return__[0] > segments or __return__[1] in (size, fill[1] + size)
    """
    return put(Capacity(1, 1, segment, segments), Fill(*fill), size)


def admitted_has_room(segment: int, worst: list[int], actual: list[int]) -> bool:
    r"""The admitted items always leave room for one more control record (L9).

    pre: 100 <= segment <= 400 and len(worst) == len(actual) <= 3
    pre: all(1 <= b <= a for a, b in zip(worst, actual))
    post: __return__
    """
    limits = Capacity(9, 8, segment, 3)
    if not admits(limits, pack(limits, worst)):
        return True
    return fits(limits, put(limits, pack(limits, actual), limits.control_bytes_max))


def segment_names(generation: int, segment: int) -> tuple[int, int] | None:
    r"""Parsing the name of a segment returns the numbers from which it was built (L10).

    pre: 0 <= generation <= 3 and 1 <= segment <= 12
    post: __return__ == (generation, segment)
    """
    return parse_segment_name(segment_name(generation, segment))
