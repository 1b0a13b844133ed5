"""A task that returns its work, as a coroutine or a generator, never just counts as done (U9)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Iterator
from contextlib import contextmanager, suppress
from typing import Any

import pytest

from lychgate import DeadTask, Queue, aio
from lychgate.queue.runner import Hook
from lychgate.queue.task import Registry
from lychgate.testing import Memory

Function = Callable[[], object]
Work = Coroutine[Any, Any, None]


def decorator(function: Function) -> Function:
    def wrapper() -> object:
        return function()

    return wrapper


def async_decorator(function: Function) -> Function:
    async def wrapper() -> object:
        return function()

    return wrapper


EACH_WAY_TO_RUN = pytest.mark.parametrize(
    ("decorate", "is_async"), [(decorator, False), (decorator, True), (async_decorator, True)]
)


def dead_tasks(
    function: Function, is_async: bool, time_limit: float | None = None, hook: Hook | None = None
) -> list[DeadTask]:
    """Run a function as a task without retries, and return the dead tasks."""
    tasks, memory = Registry(), Memory()
    export = tasks.task(name="export", max_retries=0, time_limit=time_limit)(function)

    async def run_under_asyncio() -> None:
        async with aio.Queue(memory, registry=tasks, around_run=hook) as queue:
            await queue.enqueue(export)
            await queue.run(until_idle=True)

    if is_async:
        asyncio.run(run_under_asyncio())
    else:
        with Queue(memory, registry=tasks, around_run=hook) as queue:
            queue.enqueue(export)
            queue.run(until_idle=True)
    return list(memory.list_dead_tasks())


# --- coroutines -----------------------------------------------------------------------------------


class CompiledCoroutine:
    """A coroutine that has only the methods of one, like those of Cython, mypyc and aiohttp."""

    def __init__(self, work: Work) -> None:
        self.work = work

    def send(self, value: None) -> object:
        return self.work.send(value)

    def throw(self, error: BaseException) -> object:
        return self.work.throw(error)

    def close(self) -> None:
        self.work.close()

    def __await__(self) -> Generator[Any, None, None]:
        return self.work.__await__()


class TracedCoroutine:
    """An awaitable proxy that passes for the coroutine within it, as tracing libraries have."""

    def __init__(self, work: Work) -> None:
        self.work = work

    def __getattribute__(self, name: str) -> object:
        work = object.__getattribute__(self, "work")
        return work if name == "work" else getattr(work, name)

    def __await__(self) -> Generator[Any, None, None]:
        return self.work.__await__()


def native(work: Work) -> object:
    return work


EACH_COROUTINE = pytest.mark.parametrize("wrap", [native, CompiledCoroutine])


@EACH_COROUTINE
@pytest.mark.parametrize("layers", range(3))
def test_a_coroutine_runs_within_the_hook(wrap: Callable[[Work], object], layers: int) -> None:
    events = []

    async def work() -> None:
        await asyncio.sleep(0)
        events.append("work")

    @contextmanager
    def hook(_: object) -> Iterator[None]:
        events.append("begin")
        yield
        events.append("end")

    function = decorator(lambda: wrap(work()))
    for _ in range(layers):
        function = async_decorator(function)

    assert dead_tasks(function, is_async=True, hook=hook) == []
    assert events == ["begin", "work", "end"]


@EACH_COROUTINE
def test_a_returned_coroutine_has_the_time_limit(wrap: Callable[[Work], object]) -> None:
    function = async_decorator(lambda: wrap(asyncio.sleep(3600)))
    [dead] = dead_tasks(function, is_async=True, time_limit=0.01)
    assert dead.error_class.endswith("TimeLimitExceeded")


@pytest.mark.parametrize("is_decorated", [False, True])
def test_a_task_that_catches_its_time_limit_tidies_up_and_fails(is_decorated: bool) -> None:
    events = []

    async def work() -> None:
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(3600)
        await asyncio.sleep(0)
        events.append("tidied up")

    function = async_decorator(work) if is_decorated else work
    [dead] = dead_tasks(function, is_async=True, time_limit=0.01)
    assert dead.error_class.endswith("TimeLimitExceeded")
    assert events == ["tidied up"]


def test_a_task_may_catch_a_timeout_of_its_own() -> None:
    async def work() -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(0):
                await asyncio.sleep(3600)

    assert dead_tasks(work, is_async=True, time_limit=3600) == []


@EACH_COROUTINE
def test_a_coroutine_fails_without_an_event_loop(wrap: Callable[[Work], object]) -> None:
    work = asyncio.sleep(0)
    [dead] = dead_tasks(decorator(lambda: wrap(work)), is_async=False)
    work.close()
    assert "has returned a coroutine" in dead.error_message


def test_the_proxy_of_a_coroutine_runs() -> None:
    ran = []

    async def work() -> None:
        ran.append(True)

    assert dead_tasks(lambda: TracedCoroutine(work()), is_async=True) == []
    assert ran == [True]


@EACH_WAY_TO_RUN
def test_a_result_may_have_a_type_without_a_hash(
    decorate: Callable[[Function], Function], is_async: bool
) -> None:
    class Comparable(type):
        def __eq__(cls, other: object) -> bool:
            return cls is other

    class Result(metaclass=Comparable):
        pass

    assert dead_tasks(decorate(Result), is_async) == []


@EACH_WAY_TO_RUN
def test_no_other_awaitable_is_awaited(
    decorate: Callable[[Function], Function], is_async: bool
) -> None:
    """Awaiting the row of an ORM may give that row again, so a loop over it would never end."""

    class Row:
        def __await__(self) -> Generator[Any, None, None]:
            raise AssertionError("the queue has awaited a row")

    assert dead_tasks(decorate(Row), is_async) == []


# --- generators -----------------------------------------------------------------------------------


def generator() -> Iterator[None]:
    yield


async def async_generator() -> AsyncIterator[None]:
    yield


class CompiledGenerator(Generator[None, None, None]):
    def send(self, value: None) -> None:
        raise StopIteration

    def throw(self, *error: Any) -> None:
        raise StopIteration


@pytest.mark.parametrize("function", [generator, async_generator, CompiledGenerator])
@EACH_WAY_TO_RUN
def test_a_hidden_generator_becomes_a_dead_task(
    function: Function, decorate: Callable[[Function], Function], is_async: bool
) -> None:
    [dead] = dead_tasks(decorate(function), is_async)
    assert dead.error_class == "TypeError"
    assert "returned a generator" in dead.error_message


# --- lazy proxies ---------------------------------------------------------------------------------


@EACH_WAY_TO_RUN
def test_a_lazy_result_is_not_loaded(
    decorate: Callable[[Function], Function], is_async: bool
) -> None:
    """A lazy proxy, as in Django, loads its object when somebody asks for its class."""
    loads = []

    class Lazy:
        def __getattribute__(self, name: str) -> object:
            loads.append(name)
            raise RuntimeError("the request has ended")

    assert dead_tasks(decorate(Lazy), is_async) == []
    assert loads == []


@EACH_WAY_TO_RUN
def test_a_lazy_result_that_offers_await_may_fail_to_load(
    decorate: Callable[[Function], Function], is_async: bool
) -> None:
    loads = []

    class Lazy:
        def __getattribute__(self, name: str) -> object:
            loads.append(name)
            raise RuntimeError("the request has ended")

        def __await__(self) -> Generator[Any, None, None]:
            raise RuntimeError("the request has ended")

    assert dead_tasks(decorate(Lazy), is_async) == []
    assert not (loads and decorate is async_decorator), "it was loaded on the event loop"
