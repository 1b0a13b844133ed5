"""The facade: what a queue asks of a backend, and the calls as values.

Rules of this file
  * Seven methods are required (D2). Those of `OptionalMethods` are looked for once. Any object that
    has them will do; nothing is inherited.
  * Dependencies point one way: queue -> backend -> storage (D1). A backend never schedules, never
    retries and owns no timers. What needs time it does in `tick(now)`, which says when it wants to
    be called again, and the queue calls it. None means: not before the next change. A time stands,
    whatever is changed until then.
  * `pending_scope` tells what `pending_tasks` gives (Q11). `owned_all`, the default: every live
    task of this process, read once at start; delayed tasks wait in the queue's memory.
    `due_unclaimed`: a batch of due tasks that this worker now owns, asked for again and again,
    every `claim_interval` seconds at least; delayed tasks wait in the store, and a retry gives the
    task back. Such a backend counts its claims itself, so the queue writes no count (U7).
  * `moves_dead_tasks = True` says that `add_dead_task` removes the task, too. The queue then makes
    no `remove_task`, which could hit a new task with the same id (Q7).
  * Two roles: producers enqueue, workers run. A process that does not run tasks keeps none
    for itself. Only the queue knows its role, and tells the backend by `set_running`. Until then a
    process is a producer. A backend without that method leaves a task to the process that added it.

The queue's programs (`queue/lifecycle.py`) await a `Call`; a driver makes it, on a sync or on an
async backend. So both queues share every decision, and a test can put a crash between any two
calls.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable
from dataclasses import dataclass
from inspect import signature
from typing import Any, Generic, NamedTuple, Protocol, TypeVar

from lychgate.errors import ConfigError, LychgateError
from lychgate.records import Codec, DeadTask

R = TypeVar("R")

PendingTask = tuple[str, object, float | None]
"""Id, task, and when it is due (None: at once)."""

UNREAD = object()
"""Stands for a task that the backend has left in its store; see `read_tasks`."""

CLAIM_INTERVAL_S = 5.0


class Depth(NamedTuple):
    """The tasks that are stored and not done."""

    waiting: int  # all of them, those that run now or are not yet due included
    due: int
    oldest_s: float | None  # how long the one that has been due longest is due; None: none is


class Backend(Protocol):
    """The seven required methods. All ids are task ids; times are seconds since the Unix epoch."""

    def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        """Store a task and give its id; with a known id, replace what is stored under it."""

    def remove_task(self, task_id: str) -> None:
        """Forget a task; an unknown id is no error."""

    def pending_tasks(self) -> list[PendingTask]:
        """The live tasks, `Undecodable` in place of one that cannot be read. The queue empties the
        list, so that it frees each task that it has taken in."""

    def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        """Store a dead task: durable when it returns."""

    def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[DeadTask]:
        """A page of the dead tasks, in the order of the store."""

    def find_dead_task(self, task_id: str) -> DeadTask | None:
        """The newest valid record of an id."""

    def remove_dead_tasks(self, task_ids: list[str]) -> int:
        """Drop every record of these ids; how many ids were found."""


class OptionalMethods(Protocol):
    """What a backend may offer besides; the queue uses what there is. Coroutines in `lychgate.aio`.

    Further: `sync`, which makes everything acknowledged so far durable, `stats`, and `close`.
    """

    def tick(self, now: float) -> float | None:
        """Do what is due at `now`; when to call again, or None: after the next change (D1)."""

    def set_running(self, running: bool) -> None:
        """Whether this process runs tasks from now on.

        True comes before the first `pending_tasks` of a run, False after its last task has ended.
        The queue makes no other change meanwhile. While it is False, every added task is left to
        the processes that run tasks, and so is everything that this process held before. The same
        value may come twice.
        """

    def adopt_tasks(self) -> list[PendingTask]:
        """Take over what no living worker holds, and return these tasks.

        For `owned_all` only, whose `pending_tasks` is read once in a run. A running queue that has
        room calls it every `claim_interval` seconds.
        """

    def read_tasks(self, task_ids: list[str]) -> list[PendingTask]:
        """Those live tasks of this process that have one of these ids (W16).

        With this method, `pending_tasks` and `adopt_tasks` get a time as their argument, and return
        UNREAD in place of each task that is due after it. The queue reads those when they are due.
        """

    def backlog(self, limit: int) -> int:
        """How many stored tasks are due and not done, in the hands of any process, up to `limit`.

        A producer waits while there are too many (U5). It asks about once a second, so the cost has
        to depend on `limit` and not on the number of tasks that wait for a later time.
        """

    def depth(self) -> Depth:
        """What is stored now, for people and for monitoring; may read the whole store."""

    def add_tasks(self, tasks: Iterable[tuple[object, float | None]]) -> list[str]:
        """Store tasks, each with its time, and make them durable together; their ids in order.

        Where tasks are claimed, none of them is this worker's before it claims it.
        """

    def add_new_task(self, task: object, publish_at: float | None, task_id: str) -> bool:
        """Store a task, unless one with this id is stored; whether this worker has claimed it.

        For `due_unclaimed` only, whose `add_task` cannot tell a repeated enqueue from a retry. The
        queue calls this one for an enqueue with a `task_id`, so a subclass overrides both (U13).
        """

    def add_task_within(
        self, transaction: Any, task: object, publish_at: float | None, task_id: str | None
    ) -> str:
        """`add_task` as a part of a transaction that the application has begun, and ends (Q12)."""


class AsyncBackend(Protocol):
    """The same seven as coroutines (`lychgate.aio`)."""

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
    """Another worker owns the task by now: this one may not end its run (Q6)."""


_REQUIRED = tuple(name for name in vars(Backend) if not name.startswith("_"))
_OPTIONAL = (
    *(name for name in vars(OptionalMethods) if not name.startswith("_")),
    *("sync", "stats", "close"),
)

CHANGES = frozenset(
    {"add_task", "add_tasks", "add_new_task", "remove_task"}
    | {"add_dead_task", "remove_dead_tasks", "set_running"}
)
"""Calls after which a backend may want a `tick` that it did not ask for before."""


@dataclass(frozen=True, slots=True)
class Abilities:
    """What a backend can do besides the seven methods."""

    tick: bool
    sync: bool
    stats: bool
    close: bool
    claims: bool
    claim_interval: float
    set_running: bool = False
    adopt_tasks: bool = False
    backlog: bool = False
    depth: bool = False
    codec: Codec | None = None  # by which the queue gives a first run what a later one would read
    add_task_within: bool = False
    add_tasks: bool = False
    add_new_task: bool = False
    read_tasks: bool = False
    moves_dead_tasks: bool = False


def probe(backend: object) -> Abilities:
    """Look once at what a backend offers. Raises ConfigError when a required method is missing."""
    missing = [name for name in _REQUIRED if not callable(getattr(backend, name, None))]
    if missing:
        raise ConfigError(
            f"{type(backend).__name__} is no backend: it lacks {', '.join(missing)}; "
            "configure() gives one"
        )
    scope = getattr(backend, "pending_scope", "owned_all")
    if scope not in ("owned_all", "due_unclaimed"):
        raise ConfigError(f"pending_scope is 'owned_all' or 'due_unclaimed', not {scope!r}")
    optional = {name: callable(getattr(backend, name, None)) for name in _OPTIONAL}
    optional["moves_dead_tasks"] = bool(getattr(backend, "moves_dead_tasks", False))
    optional["adopt_tasks"] &= scope == "owned_all"
    optional["add_new_task"] &= scope == "due_unclaimed"
    readers = [getattr(backend, name, None) for name in ("pending_tasks", "adopt_tasks")]
    # a subclass may inherit `read_tasks`, and have a reader of its own that takes no time
    if optional["read_tasks"] and not all(signature(it).parameters for it in readers if it):
        optional["read_tasks"] = False
    interval = float(getattr(backend, "claim_interval", CLAIM_INTERVAL_S))
    codec = getattr(backend, "codec", None)
    claims = scope == "due_unclaimed"
    return Abilities(**optional, claims=claims, claim_interval=interval, codec=codec)


@dataclass(slots=True)
class Call(Generic[R]):
    """One call on the facade, to be made by a driver."""

    method: str
    args: tuple[object, ...] = ()

    def __await__(self) -> Generator[Call[Any], Any, R]:
        result: R = yield self
        return result


def add_task(task: object, publish_at: float | None, task_id: str | None = None) -> Call[str]:
    return Call("add_task", (task, publish_at, task_id))


def add_tasks(tasks: list[tuple[object, float | None]]) -> Call[list[str]]:
    return Call("add_tasks", (tasks,))


def add_new_task(task: object, publish_at: float | None, task_id: str) -> Call[bool]:
    return Call("add_new_task", (task, publish_at, task_id))


def remove_task(task_id: str) -> Call[None]:
    return Call("remove_task", (task_id,))


def pending_tasks(*until: float) -> Call[list[PendingTask]]:
    return Call("pending_tasks", until)


def add_dead_task(
    task_id: str, context: object, error: BaseException, task_class: str, attempts: int
) -> Call[None]:
    return Call("add_dead_task", (task_id, context, error, task_class, attempts))


def list_dead_tasks() -> Call[list[DeadTask]]:
    return Call("list_dead_tasks")


def find_dead_task(task_id: str) -> Call[DeadTask | None]:
    return Call("find_dead_task", (task_id,))


def remove_dead_tasks(task_ids: list[str]) -> Call[int]:
    return Call("remove_dead_tasks", (task_ids,))


def tick(now: float) -> Call[float | None]:
    return Call("tick", (now,))


def sync() -> Call[None]:
    return Call("sync")


def set_running(running: bool) -> Call[None]:
    return Call("set_running", (running,))


def adopt_tasks(*until: float) -> Call[list[PendingTask]]:
    return Call("adopt_tasks", until)


def read_tasks(task_ids: list[str]) -> Call[list[PendingTask]]:
    return Call("read_tasks", (task_ids,))


def backlog(limit: int) -> Call[int]:
    return Call("backlog", (limit,))
