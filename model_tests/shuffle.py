"""This plugin adds `--shuffle SEED`, which runs the tests in another order.

`pyproject.toml` loads it. In `conftest.py` the option would come too late: pytest would take the
seed for a path, and look for `conftest.py` only there.
"""

from __future__ import annotations

import random

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--shuffle", metavar="SEED", help="run modules and tests in random order")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    seed = config.getoption("--shuffle")
    if seed is not None:  # The tests of a module stay together, because they share slow fixtures.
        chance = random.Random(seed)
        places = {item.path: chance.random() for item in sorted(items, key=lambda it: it.nodeid)}
        items.sort(key=lambda item: (places[item.path], chance.random()))
