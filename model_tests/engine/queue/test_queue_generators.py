"""A generator that a decorator hides from `@task` fails, because none of its code has run (U9)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator

import pytest

from lychgate import Queue, aio
from lychgate.queue.task import Registry
from lychgate.testing import Memory

Function = Callable[[], object]


def generator() -> Iterator[None]:
    yield


async def async_generator() -> AsyncIterator[None]:
    yield


def decorator(function: Function) -> Function:
    def wrapper() -> object:
        return function()

    return wrapper


def async_decorator(function: Function) -> Function:
    async def wrapper() -> object:
        return function()

    return wrapper


@pytest.mark.parametrize("function", [generator, async_generator])
@pytest.mark.parametrize(
    ("decorate", "is_async"), [(decorator, False), (decorator, True), (async_decorator, True)]
)
def test_a_hidden_generator_becomes_a_dead_task(
    function: Function, decorate: Callable[[Function], Function], is_async: bool
) -> None:
    tasks, memory = Registry(), Memory()
    export = tasks.task(name="export", max_retries=0)(decorate(function))

    async def run_under_asyncio() -> None:
        async with aio.Queue(memory, registry=tasks) as queue:
            await queue.enqueue(export)
            await queue.run(until_idle=True)

    if is_async:
        asyncio.run(run_under_asyncio())
    else:
        with Queue(memory, registry=tasks) as queue:
            queue.enqueue(export)
            queue.run(until_idle=True)

    [dead] = memory.list_dead_tasks()
    assert dead.error_class == "TypeError"
    assert "returned a generator" in dead.error_message


def test_the_check_loads_no_lazy_result() -> None:
    """A lazy proxy, as in Django, loads its object when somebody asks for its class."""

    class Lazy:
        def __getattribute__(self, name: str) -> object:
            raise RuntimeError("the request has ended")

    tasks, memory = Registry(), Memory()

    @tasks.task(name="export", max_retries=0)
    async def export() -> Lazy:
        return Lazy()

    async def run_under_asyncio() -> None:
        async with aio.Queue(memory, registry=tasks) as queue:
            await queue.enqueue(export)
            await queue.run(until_idle=True)

    asyncio.run(run_under_asyncio())
    assert memory.list_dead_tasks() == []
