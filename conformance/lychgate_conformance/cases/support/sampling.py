"""If a case has too much to try, it takes an even sample and reports the size of that sample."""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from typing import TypeVar

from lychgate_conformance.harness.context import Context

_T = TypeVar("_T")


def evenly(items: Sequence[_T], count: int, chance: random.Random) -> list[_T]:
    """Return all items: first `count` of them at equal distances, and then the rest at random."""
    if len(items) <= count:
        return list(items)
    offset = chance.random()
    first = [int((step + offset) * len(items) / count) for step in range(count)]
    rest = sorted(set(range(len(items))) - set(first))
    chance.shuffle(rest)
    return [items[place] for place in (*first, *rest)]


def sample(context: Context, items: Sequence[_T], needed: int, what: str) -> Iterator[_T]:
    """Yield the first `needed` items, and more for as long as the case's share of --budget lasts.

    If some are left out, the result of the case says how many of the `what` were tried.
    """
    for tried, item in enumerate(items):
        if tried >= needed and not context.clock.has_share():
            context.partial.append(f"{tried} of {len(items)} {what} were tried")
            return
        yield item
