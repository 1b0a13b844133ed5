"""This is a small program with a queue, for testing the public interface on every kind of store."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from lychgate import Disk, Limits, Queue, Registry, Sql, aio
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from lychgate.testing import ManualClock, Memory

KINDS = ("memory", "disk", "sqlite", "seven", "aio-disk")
"""`seven` is a backend with only the seven required methods. `aio-disk` uses `aio.Queue`."""

PATIENCE_S = 60.0
"""Only a failing test waits this long."""

START = 1_800_000_000.0
"""Manual clocks start at this time, so that a test sees the same times in each run."""

JOB = {"task": "?", "args": [], "kwargs": {}, "enqueued_at": 0, "attempts": 0, "crashes": 0}

_SEVEN = (
    *("add_task", "remove_task", "pending_tasks"),
    *("add_dead_task", "list_dead_tasks", "find_dead_task", "remove_dead_tasks"),
)


class App:
    """One store and the queues that are opened on it. All queues share a registry and a clock."""

    def __init__(self, kind: str, path: Path, stack: ExitStack) -> None:
        self.kind, self.tasks, self.clock = kind, Registry(), ManualClock(START)
        self._path, self._stack, self._memory = path, stack, Memory()
        self._runner = stack.enter_context(asyncio.Runner())
        self._url = f"sqlite:///{path}/tasks.db"
        if kind == "sqlite":
            apply(driver_of(self._url, str))

    def backend(self) -> Any:
        """Open the store as another process would."""
        if self.kind == "sqlite":
            return self._stack.enter_context(Sql(self._url))
        if self.kind.endswith("disk"):
            return self._stack.enter_context(Disk(self._path / "store"))
        if self.kind == "memory":
            return self._memory
        methods = {name: getattr(self._memory, name) for name in _SEVEN}
        return SimpleNamespace(capabilities=Memory.capabilities, **methods)

    def queue(self, limits: Limits = Limits(), **options: Any) -> Any:
        """Open a queue. Its methods block, even if it is an `aio.Queue`."""
        backend, options = self.backend(), {"registry": self.tasks, **options}
        queue: Any
        if self.kind.startswith("aio-"):
            queue = _Blocking(aio.Queue(backend, limits, **options), self._runner)
        else:
            queue = Queue(backend, limits, **options)
        self._stack.callback(queue.close)
        return queue

    def dead(self) -> list[tuple[str, str]]:
        """Return the name and the error's class of each dead task."""
        return [(dead.task_class, dead.error_class) for dead in self.backend().list_dead_tasks()]


class _Blocking:
    def __init__(self, target: object, runner: asyncio.Runner) -> None:
        self._target, self._runner = target, runner

    def options(self, **options: object) -> _Blocking:
        return _Blocking(getattr(self._target, "options")(**options), self._runner)

    def __getattr__(self, name: str) -> Callable[..., object]:
        def call(*args: object, **kwargs: object) -> object:
            result = getattr(self._target, name)(*args, **kwargs)
            return self._runner.run(result) if inspect.iscoroutine(result) else result

        return call
