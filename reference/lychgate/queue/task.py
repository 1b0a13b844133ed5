"""Declares functions and classes as tasks, and keeps the registry of their names.

    @task(max_retries=5, retry_in={ConnectionError: 30.0, ValueError: None})
    def send(address: str) -> None: ...

    class Resize(Task):
        max_retries = 3
        def run(self, path: str, width: int) -> None: ...

The queue stores only the name and the arguments of a task, and the name decides which code runs.
So a renamed function needs `name="old.name"`. A function in a script needs a name too, because
other processes do not know its module as `__main__`. We never import a module by a stored name.

A task may run more than once. `current()` returns its id, which stays the same over all retries.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Mapping
from contextvars import ContextVar
from dataclasses import dataclass
from importlib.machinery import ModuleSpec
from types import MappingProxyType
from typing import Any, ClassVar, TypeVar, overload

from lychgate.errors import ConfigError
from lychgate.queue.errors import Unloadable
from lychgate.queue.policy import RETRIES_MAX, Interval, RetryPolicy, check_time_limit

F = TypeVar("F", bound=Callable[..., Any])

_NO_INTERVALS: Mapping[type[BaseException], Interval] = MappingProxyType({})


@dataclass(frozen=True, slots=True)
class TaskSpec:
    """Describes a declared task: its stored name, how to run it, and its policy."""

    name: str
    call: Callable[..., object]
    policy: RetryPolicy
    origin: str
    module: ModuleSpec | None  # A reload of the declaring module makes a new one.
    signature: inspect.Signature
    time_limit: float | None


@dataclass(frozen=True, slots=True)
class Current:
    """Describes the run that is under way.

    task_id   stays the same over all retries.
    attempt   is 1 in the first run. Runs that failed or crashed count, but stopped ones do not.
    retry_of  is the id of the dead task that this task retries, or None.
    key       is the key with which the task was enqueued.
    """

    task_id: str
    attempt: int
    retry_of: str | None
    key: str | None = None


running: ContextVar[Current | None] = ContextVar("lychgate_current", default=None)


def current() -> Current | None:
    """Return the run that the calling code is part of, or None outside of a task."""
    return running.get()


class Registry:
    """Finds tasks by their stored names, and by the functions or classes that declare them."""

    def __init__(self) -> None:
        self._by_name: dict[str, TaskSpec] = {}
        self._by_target: dict[object, TaskSpec] = {}

    @overload
    def task(self, target: F, /) -> F: ...

    @overload
    def task(
        self,
        /,
        *,
        name: str | None = None,
        max_retries: int = RETRIES_MAX,
        retry_in: Mapping[type[BaseException], Interval] = _NO_INTERVALS,
        time_limit: float | None = None,
    ) -> Callable[[F], F]: ...

    def task(
        self,
        target: Callable[..., Any] | None = None,
        /,
        *,
        name: str | None = None,
        max_retries: int = RETRIES_MAX,
        retry_in: Mapping[type[BaseException], Interval] = _NO_INTERVALS,
        time_limit: float | None = None,
    ) -> Any:
        """Declare a function as a task, with or without options. The function is unchanged.

        `name` is stored with each call, and defaults to the module and name of the function.
        `RetryPolicy` describes `max_retries` and `retry_in`. A coroutine is cancelled after
        `time_limit` seconds, and has then failed. Python cannot end a thread, so a plain function
        can have no limit. Raises ConfigError for an invalid option or a name that is taken.
        """
        policy = RetryPolicy(max_retries, retry_in)

        def declare(function: F) -> F:
            if not inspect.isroutine(function):
                raise ConfigError(
                    f"@task takes a function, not {function!r}; a class must derive from Task"
                )
            self._add(function, function, name, policy, inspect.signature(function), time_limit)
            return function

        return declare if target is None else declare(target)

    def add_class(self, cls: type[Task], name: str | None) -> None:
        """Declare a class as a task. `Task` calls this for each of its subclasses."""
        if not inspect.isfunction(inspect.getattr_static(cls, "run", None)):
            raise ConfigError(
                f"{cls.__qualname__} has no method `run`; add one, or declare the class with "
                "abstract=True"
            )
        _, *parameters = inspect.signature(cls.run).parameters.values()  # This drops `self`.
        policy = RetryPolicy(cls.max_retries, cls.retry_in)
        self._add(cls, cls.run, name, policy, inspect.Signature(parameters), cls.time_limit)

    def _add(
        self,
        target: Callable[..., Any],
        code: Callable[..., Any],
        name: str | None,
        policy: RetryPolicy,
        signature: inspect.Signature,
        time_limit: float | None,
    ) -> None:
        if inspect.isgeneratorfunction(code) or inspect.isasyncgenfunction(code):
            raise ConfigError(f"{target.__qualname__} is a generator: calling it would run nothing")
        if check_time_limit(time_limit) is not None and not inspect.iscoroutinefunction(code):
            raise ConfigError(
                f"{target.__qualname__} cannot have a time_limit, because Python cannot end a "
                "thread; make it a coroutine, or give time-outs to the calls that it makes"
            )
        origin = f"{target.__module__}.{target.__qualname__}"
        module = getattr(sys.modules.get(target.__module__), "__spec__", None)
        stored = origin if name is None else name
        call = _instantiate(target) if isinstance(target, type) else target
        spec = TaskSpec(stored, call, policy, origin, module, signature, time_limit)
        known = self._by_name.get(stored, spec)
        is_reload = known.origin == origin and _is_reload(known.module, module)
        if known != spec and not is_reload:
            raise ConfigError(
                f"two tasks are named {stored!r}: {known.origin} and {origin}; give one of them "
                "another name. If a decorator has wrapped them, it must use functools.wraps"
            )
        self._by_name[stored] = self._by_target[target] = spec

    def named(self, name: str) -> TaskSpec:
        """Return the task with a stored name, or raise Unloadable."""
        if name not in self._by_name:
            text = f"no task is named {name!r}; import the module that declares it"
            raise Unloadable(text, elsewhere=True)
        return self._by_name[name]

    def declared(self, target: object) -> TaskSpec:
        """Return the task that a function or class declares. Raises ConfigError."""
        try:
            return self._by_target[target]
        except (KeyError, TypeError):
            raise ConfigError(f"{target!r} is not a task; decorate it with @task") from None


def _is_reload(old: ModuleSpec | None, new: ModuleSpec | None) -> bool:
    return old is not None and new is not None and old is not new and old.origin == new.origin


def _instantiate(cls: type[Task]) -> Callable[..., object]:
    return lambda *args, **kwargs: cls().run(*args, **kwargs)


registry = Registry()
"""`@task` and `Task` declare their tasks here, and a `Queue` looks here by default."""

task = registry.task


class Task:
    """Makes its subclasses tasks. For each run, the worker calls `run` on a new instance.

    The constructor must take no arguments. `class Mine(Task, name="...", registry=...)` chooses the
    stored name and the registry, and `abstract=True` declares a base class that is not a task.
    """

    max_retries: ClassVar[int] = RETRIES_MAX
    retry_in: ClassVar[Mapping[type[BaseException], Interval]] = _NO_INTERVALS
    time_limit: ClassVar[float | None] = None
    run: Callable[..., Any]

    def __init_subclass__(
        cls, *, name: str | None = None, registry: Registry = registry, abstract: bool = False
    ) -> None:
        super().__init_subclass__()
        if not abstract:
            registry.add_class(cls, name)
