"""The comparison of two *sides*, each of which does some work and returns the seconds it took.

The sides take turns in rounds, and the ratio is the median over the rounds, so a load that comes
and goes slows down both. A side does its preparation before it starts its clock.
"""

from __future__ import annotations

import statistics
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

Side = Callable[[], float]

ROUNDS = 5


@dataclass(frozen=True, slots=True)
class Row:
    """The rates of lychgate and of one peer. A ratio above 1 means that lychgate is faster."""

    what: str
    concurrency: int
    peer: str
    ours_per_second: float
    theirs_per_second: float
    ratio: float


def timed(action: Callable[[], object]) -> Side:
    """Return a side that times the whole of `action`."""

    def side() -> float:
        start = time.perf_counter()
        action()
        return time.perf_counter() - start

    return side


class Rates(NamedTuple):
    """The medians over the rounds of one comparison."""

    ours_per_second: float
    theirs_per_second: float
    ratio: float


def compare(ours: Side, theirs: Side, count: int) -> Rates:
    """Run both sides in turns. Each does `count` operations, and returns the seconds they took."""
    our_seconds: list[float] = []
    their_seconds: list[float] = []
    turns = [(ours, our_seconds), (theirs, their_seconds)]
    for _ in range(ROUNDS):
        for side, seconds in turns:
            seconds.append(side())
        turns.reverse()  # Going first may be an advantage, so the sides alternate.

    ratios = [their / our for our, their in zip(our_seconds, their_seconds, strict=True)]
    return Rates(
        ours_per_second=count / statistics.median(our_seconds),
        theirs_per_second=count / statistics.median(their_seconds),
        ratio=statistics.median(ratios),
    )
