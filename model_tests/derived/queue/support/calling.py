"""Lets the same code call both `Queue` and `aio.Queue`.

The application's code is written once, as coroutines. With a blocking queue these coroutines never
suspend, and each runs in a thread of its own.
"""

from __future__ import annotations

import inspect
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any

from lychgate import SqlError
from lychgate.errors import (
    DeadTasksLockTimeout,
    StorageError,
)
from model_tests.derived.queue.support.storages import Injected

STORE_ERRORS = (Injected, StorageError, DeadTasksLockTimeout, SqlError)
"""A call of the queue may raise these after a fault."""


async def result_of(returned: Any) -> Any:
    """Return the result of a call of either queue, the blocking one or that for asyncio."""
    return await returned if inspect.isawaitable(returned) else returned


def complete(coroutine: Coroutine[Any, Any, None]) -> None:
    """Run a coroutine that never suspends."""
    with suppress(StopIteration):
        coroutine.send(None)
