"""Keeps the options of `enqueue` apart from the arguments of the task.

queue.enqueue(remind, "ada")                             # mypy checks the arguments.
queue.options(delay=60).enqueue(remind, "ada", delay=3)  # The second `delay` is the task's own.
queue.enqueue(remind, "ada", delay=60)                   # This is short, but mypy cannot check it.
queue.enqueue_many([TaskCall(remind, "ada"), TaskCall(remind, "bob")])
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from typing import Any, Generic, NamedTuple, ParamSpec, TypeVar, overload

from lychgate.queue.task import Task, TaskSpec

P = ParamSpec("P")
R_co = TypeVar("R_co", covariant=True)

_SHORT_OPTIONS = ("delay", "delay_until")


class Options(NamedTuple):
    """The arguments of `Queue.options`."""

    delay: float | timedelta | None = None
    delay_until: float | datetime | None = None
    key: str | None = None
    transaction: object = None


class TaskCall:
    """A task with its arguments, for `enqueue_many`."""

    @overload
    def __init__(self, task: type[Task], /, *args: object, **kwargs: object) -> None: ...

    @overload
    def __init__(self, task: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs) -> None: ...

    def __init__(self, task: Any, /, *args: object, **kwargs: object) -> None:
        self.task, self.args, self.kwargs = task, args, kwargs


def split_options(spec: TaskSpec, given: Mapping[str, Any]) -> tuple[Options, dict[str, object]]:
    """Return the options among the arguments of a task, and the other arguments.

    Raise TypeError if the task has a parameter with the name of a given option.
    """
    found = {name: given[name] for name in _SHORT_OPTIONS if name in given}
    for name in found:
        if name in spec.signature.parameters:
            raise TypeError(
                f"{spec.name} has a parameter {name!r} of its own; call "
                f"queue.options().enqueue(...), which passes all its arguments to the task"
            )

    arguments = {name: value for name, value in given.items() if name not in found}
    return Options(**found), arguments


class Enqueuer(Generic[R_co]):
    """The result of `Queue.options`. Under asyncio, its `enqueue` returns a coroutine."""

    def __init__(self, enqueue: Callable[[TaskCall], R_co]) -> None:
        self._enqueue = enqueue

    @overload
    def enqueue(self, task: type[Task], /, *args: object, **kwargs: object) -> R_co: ...

    @overload
    def enqueue(self, task: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs) -> R_co: ...

    def enqueue(self, task: Any, /, *args: object, **kwargs: object) -> R_co:
        """Store a task with all of these arguments, and with the chosen options.

        Returns:
            The id of the task, which is a `Receipt` if the options have a key.

        Raises:
            LychgateError: An option is invalid or the backend lacks it, or as in `Queue.enqueue`.
        """
        return self._enqueue(TaskCall(task, *args, **kwargs))
