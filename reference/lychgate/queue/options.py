"""How a task is enqueued: its options, apart from its own arguments (U13, U14).

queue.enqueue(remind, "ada")                            # mypy checks the arguments
queue.options(delay=60).enqueue(remind, "ada", delay=3)  # the second `delay` is the task's own
queue.enqueue(remind, "ada", delay=60)                  # short, and unchecked by mypy
queue.enqueue_many([TaskCall(remind, "ada"), TaskCall(remind, "bob")])  # checked, too
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from typing import Any, Generic, NamedTuple, ParamSpec, TypeVar, overload

from lychgate.backend import Abilities, Call
from lychgate.errors import ConfigError
from lychgate.queue.job import Job, to_json
from lychgate.queue.task import Task, TaskSpec

P = ParamSpec("P")
R_co = TypeVar("R_co", covariant=True)


class AddOptions(NamedTuple):
    """What `queue.options` takes."""

    delay: float | timedelta | None = None
    delay_until: float | datetime | None = None
    task_id: str | None = None
    transaction: object = None


class TaskCall:
    """A task with its arguments, for `enqueue_many`."""

    @overload
    def __init__(self, task: type[Task], /, *args: object, **kwargs: object) -> None: ...

    @overload
    def __init__(self, task: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs) -> None: ...

    def __init__(self, task: object, /, *args: object, **kwargs: object) -> None:
        self.task, self.args, self.kwargs = task, args, kwargs


_NAMES = ("delay", "delay_until", "task_id")


async def enqueue_within(
    abilities: Abilities, options: AddOptions, job: Job, publish_at: float | None
) -> str:
    """Store a task in the application's own transaction (Q12). No back-pressure: while this waited
    for workers, they might wait for what the transaction has locked."""
    if not abilities.add_task_within:
        raise ConfigError("only an SQL backend can enqueue in a transaction of yours")
    args = (options.transaction, to_json(job), publish_at, options.task_id)
    return await Call("add_task_within", args)


def split_options(spec: TaskSpec, given: Mapping[str, Any]) -> tuple[AddOptions, dict[str, object]]:
    """Options among the arguments of a task, and the rest. Raises TypeError where the task has
    a parameter of that name: nobody could tell which of the two is meant."""
    found = {name: given[name] for name in _NAMES if name in given}
    for name in found:
        if name in spec.signature.parameters:
            raise TypeError(
                f"{spec.name} has a parameter {name!r} of its own: call "
                f"queue.options().enqueue(...), whose arguments are all the task's"
            )
    return AddOptions(**found), {name: it for name, it in given.items() if name not in found}


class Enqueuer(Generic[R_co]):
    """What `queue.options` returns; `R_co` is an id, or under asyncio an awaitable one."""

    def __init__(
        self, enqueue: Callable[[object, tuple[object, ...], dict[str, object]], R_co]
    ) -> None:
        self._enqueue = enqueue

    @overload
    def enqueue(self, task: type[Task], /, *args: object, **kwargs: object) -> R_co: ...

    @overload
    def enqueue(self, task: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs) -> R_co: ...

    def enqueue(self, task: object, /, *args: object, **kwargs: object) -> R_co:
        """Store a task to be run with these arguments; its id."""
        return self._enqueue(task, args, kwargs)
