"""A backend is an object with seven methods, which stores tasks and does nothing else.

Any object with these methods will do, and it need not inherit from anything (D2). A backend never
schedules, never retries and owns no timer (D1). Times are seconds since the Unix epoch.

A queue also calls these methods if a backend has them:

    tick(now)   does what is due at `now`, and returns when to call it again. None means that
                nothing is due before the next change.
    sync()      makes everything durable for which a call has returned.
    depth()     returns a `Depth`.
    stats()     returns counters by name.
    close()     frees the backend's files and connections.
    as_store(clock)
                returns the backend's own implementation of `queue/store.py`. Without it, the queue
                uses the adapter in `queue/adapter.py`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple, Protocol, runtime_checkable

from lychgate.errors import ConfigError, LychgateError
from lychgate.records import DeadTask

PendingTask = tuple[str, object, float | None]
"""This tuple has the id of a task, its value, and its due time, which is None for "at once"."""

UNREAD = object()
"""This stands for the value of a task that the backend has not decoded."""

RUNNING = "running"
"""While a worker runs a task from a backend, the stored value has this field, which is true."""


def is_running(value: object) -> bool:
    return isinstance(value, dict) and value.get(RUNNING) is True


class Depth(NamedTuple):
    """Says how many tasks are stored and not yet done."""

    waiting: int
    """This counts all stored tasks, including those that are running or are not yet due."""

    due: int
    """This counts the tasks that are due or running."""

    oldest_s: float | None
    """A due task that no worker runs has waited at most this long. None means that none waits."""


class Backend(Protocol):
    """Lists the seven methods that a queue needs. `lychgate.Disk` describes them in detail."""

    def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        """Store a task and return its id. If the id is known, replace its task."""

    def remove_task(self, task_id: str) -> None:
        """Remove a task. An unknown id is not an error."""

    def pending_tasks(self) -> list[PendingTask]:
        """Return the tasks of this process, with `Undecodable` for a value that is unreadable."""

    def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        """Store a dead task, which is durable when this returns."""

    def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[DeadTask]:
        """Return a page of the dead tasks, in the order of the store."""

    def find_dead_task(self, task_id: str) -> DeadTask | None:
        """Return the newest valid record of an id."""

    def remove_dead_tasks(self, task_ids: list[str]) -> int:
        """Drop every record of these ids, and return how many of the ids had one."""


@runtime_checkable
class SharedBackend(Backend, Protocol):
    """Passes tasks from producers, which only enqueue, to workers, which run them.

    A queue uses these methods only if the backend has all of them. `Disk` is the example.
    """

    def set_running(self, running: bool) -> None:
        """Say whether this process is a worker. A producer leaves every task to the workers."""

    def add_tasks(
        self, tasks: Iterable[tuple[object, float | None]], task_ids: Sequence[str] | None = None
    ) -> list[str]:
        """Store tasks, each with its due time, and make them durable together. Return their ids."""

    def adopt_tasks(self, until: float = ..., added_before: float = ...) -> list[PendingTask]:
        """Take over the oldest group of tasks that no living worker holds, and return them.

        A task that is due after `until` has UNREAD in place of its value. A group is adopted only
        if its first task was added before `added_before`.
        """

    def read_tasks(self, task_ids: list[str]) -> list[PendingTask]:
        """Return those tasks of this process that have one of these ids (W16)."""

    def backlog(self, limit: int) -> int:
        """Return how many due tasks of this producer no worker has taken, up to `limit` (U5)."""


class AsyncBackend(Protocol):
    """Lists the seven methods of `Backend` as coroutines, for `lychgate.aio`."""

    async def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str: ...

    async def remove_task(self, task_id: str) -> None: ...

    async def pending_tasks(self) -> list[PendingTask]: ...

    async def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None: ...

    async def list_dead_tasks(
        self, limit: int | None = None, offset: int = 0
    ) -> list[DeadTask]: ...

    async def find_dead_task(self, task_id: str) -> DeadTask | None: ...

    async def remove_dead_tasks(self, task_ids: list[str]) -> int: ...


class ClaimLost(LychgateError):
    """Another worker owns the task by now, so nothing was changed. Leave the task to it (Q6)."""


REQUIRED = tuple(name for name in vars(Backend) if not name.startswith("_"))


def check_backend(backend: object) -> None:
    """Raise ConfigError if the object lacks one of the seven methods."""
    missing = [name for name in REQUIRED if not callable(getattr(backend, name, None))]
    if missing:
        raise ConfigError(
            f"{type(backend).__name__} is not a backend, because it lacks {', '.join(missing)}; "
            "configure() returns a backend"
        )
