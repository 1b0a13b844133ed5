"""Run the checks of delivery_behaviour.py on the delivery queue (L1-L15)."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from engine.delivery_behaviour import CHECKS


@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
def test_behaviour(check: Callable[[], None]) -> None:
    """The docstring of each check says which behaviour it requires.

    See requirements L1, L3, L4, L5, L7, L8, L9, L10, L11 and L15.
    """
    check()
