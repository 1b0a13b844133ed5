"""Run the checks of delivery_damage.py, which open the queue on damaged files (L4, L10, F3)."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from lychgate.delivery.errors import DeliveryLimits
from lychgate.delivery.limits import Capacity
from model_tests.engine.delivery.delivery_damage import CHECKS, LIMITS, FoundItems, made, opened


@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
def test_damage_is_reported(check: Callable[[], None]) -> None:
    """The queue reports damage with its file and offset, and skips nothing silently (L4, L10)."""
    check()


def test_other_limits() -> None:
    """A queue reopens with other limits only if its items still have enough room (L12)."""
    files = made(["a", "b", "claim"])
    whole, _, _ = opened(files)
    assert isinstance(whole, FoundItems) and len(whole.items) == 2
    small = Capacity(max_items=9, max_payload_bytes=8, segment_bytes=200, max_segments=1)
    assert isinstance(opened(files, small)[0], DeliveryLimits)
    assert isinstance(opened(files, Capacity(1, 8, 280, 2))[0], DeliveryLimits)
    narrow = Capacity(max_items=9, max_payload_bytes=8, segment_bytes=140, max_segments=9)
    found, opening, after = opened(files, narrow)
    assert found == whole
    assert max(len(v) for k, v in after.items() if "segment" in k) <= 140
    assert opening.stats["generations_recovered"] == 1, "written anew, though the end was clean"
    assert opened(files, LIMITS)[0] == whole
