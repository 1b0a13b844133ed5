"""These fixtures are shared by the engine's tests."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from model_tests.engine.faults import Store
from model_tests.engine.queue_apps import KINDS, App


@pytest.fixture(params=["sync", "asyncio"])
def loop(request: pytest.FixtureRequest) -> Iterator[asyncio.Runner | None]:
    """Yield None for a blocking test, and the runner of an event loop for an asyncio test."""
    if request.param == "sync":
        yield None
        return
    with asyncio.Runner() as runner:
        yield runner


@pytest.fixture(params=KINDS)
def app(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[App]:
    """Yield a program whose queues are closed after the test."""
    with ExitStack() as stack:
        yield App(request.param, tmp_path, stack)


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    """Yield an open store in a directory of its own."""
    opened = Store(tmp_path / "storage").open()
    yield opened
    opened.kill()
