"""Lets the threads of the worker call a backend whose methods are coroutines."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable
from typing import Any, cast

from lychgate.aio.disk import Disk
from lychgate.aio.sql import Sql
from lychgate.aio.threads import LoopThreads
from lychgate.backend import AsyncBackend, Backend, SharedBackend
from lychgate.nil import AioNil, Nil

_METHODS = [
    *(name for name in dir(SharedBackend) if not name.startswith("_")),
    *("tick", "sync", "depth", "stats", "close"),
]


def blocking_backend(backend: AsyncBackend | Backend, threads: LoopThreads) -> Backend:
    """Return the same backend with methods that block.

    Our own backends wrap a blocking one. The queue calls that directly, so that its heartbeats and
    fsyncs do not wait for the event loop (U18). A subclass of `aio.Disk` may override methods.
    """
    if isinstance(backend, Sql) or (isinstance(backend, Disk) and type(backend) is Disk):
        return backend.blocking
    if isinstance(backend, AioNil):
        return Nil()
    if inspect.iscoroutinefunction(backend.add_task):
        return cast(Backend, Bridge(backend, threads))
    return cast(Backend, backend)


class Bridge:
    """Lets a thread call an async backend: each call runs on the event loop, and blocks."""

    loop: asyncio.AbstractEventLoop

    def __init__(self, backend: object, threads: LoopThreads) -> None:
        self._threads = threads
        for name in ("codec", "pending_scope"):
            if hasattr(backend, name):
                setattr(self, name, getattr(backend, name))
        for name in _METHODS:
            if hasattr(backend, name):
                setattr(self, name, self._blocking(getattr(backend, name)))

    def _blocking(self, method: Any) -> Any:
        async def on_loop(*args: object, **kwargs: object) -> object:
            result = method(*args, **kwargs)
            return await result if isinstance(result, Awaitable) else result

        def call(*args: object, **kwargs: object) -> object:
            future = asyncio.run_coroutine_threadsafe(on_loop(*args, **kwargs), self.loop)
            return self._threads.result(future)

        return call
