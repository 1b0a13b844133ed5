"""Hypothesis runs the queue's machine (machine.py) on each kind of store."""

from __future__ import annotations

import pytest

from model_tests.derived.queue.machine import quiet, search  # noqa: F401  # `quiet` is a fixture.
from model_tests.derived.queue.support.storages import STORAGES
from model_tests.harness.profiles import scaled
from model_tests.harness.search import reporting_statistics


# Short and long searches alternate, because xdist cannot take a busy worker's next test from it.
@pytest.mark.hypothesis
@pytest.mark.parametrize("examples", [100, pytest.param(1000, marks=pytest.mark.weekly)])
@pytest.mark.parametrize("storage", STORAGES)
def test_random_histories(storage: str, examples: int, request: pytest.FixtureRequest) -> None:
    with reporting_statistics(request.node):
        search(storage, scaled(examples))
