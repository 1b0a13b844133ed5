"""Threads of the engine's own, for calls that block under asyncio (U18).

An application may fill the threads of `asyncio.to_thread` with work of its own. A heartbeat, an
fsync or a claim must not wait behind that work, so it never runs there. No code of the application
runs in these threads.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from typing import ParamSpec, TypeVar

P = ParamSpec("P")
R = TypeVar("R")

_THREADS_MAX = 32


def in_thread(call: Callable[P, R], *args: P.args, **kwargs: P.kwargs) -> asyncio.Future[R]:
    """Begin a call in a thread. Cancelling the future does not end a call that has begun."""
    context = copy_context()
    begun = _pool().submit(lambda: context.run(call, *args, **kwargs))
    return asyncio.wrap_future(begun)


_pools: list[ThreadPoolExecutor] = []


def _pool() -> ThreadPoolExecutor:
    if not _pools:
        _pools.append(ThreadPoolExecutor(_THREADS_MAX, thread_name_prefix="lychgate"))
    return _pools[0]


os.register_at_fork(after_in_child=_pools.clear)  # a forked child has none of these threads
