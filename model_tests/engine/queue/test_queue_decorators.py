"""A queue does the work of a task exactly if a direct call would, under any decorators (U9).

Hypothesis stacks decorators on a function, and chooses the size of its argument. The application's
own call, `f(items)` or `await f(items)`, is the oracle.
"""

import asyncio
import gc
import inspect
import types
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import wraps

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from lychgate import Queue, aio
from lychgate.queue.task import Registry
from lychgate.testing import Memory


class Later:
    """An awaitable that is no coroutine. It makes its call only when it is awaited."""

    def __init__(self, call, *kept):
        self.kept = kept
        self.call = call

    def __await__(self):
        return awaited(self.call()).__await__()


class Proxy:
    """An awaitable that passes for the object in it, as those of tracing libraries do."""

    def __init__(self, inner):
        self.inner = inner

    __class__ = property(lambda self: self.inner.__class__)

    def __await__(self):
        return awaited(self.inner).__await__()


class Row:
    def __await__(self):  # The rows of Tortoise give themselves.
        return asyncio.sleep(0, self).__await__()


async def awaited(work):
    return await work


# These decorators suit any function.


def passing(function):
    return lambda items: function(items)


def in_a_pool(function):
    def call(items):
        with ThreadPoolExecutor(1) as pool:
            return pool.submit(function, items).result()

    return call


# These take a function whose result must be awaited, and so does their own.


def awaiting(function):
    async def call(items):
        return await function(items)

    return call


def holding(function):
    def call(items):
        work = function(items)
        return Later(lambda: work, items)

    return call


def deferring(function):
    return lambda items: Later(lambda: function(items))


def proxying(function):
    return lambda items: Proxy(function(items))


def generator_based(function):
    @types.coroutine
    def steps(items):
        return (yield from awaited(function(items)).__await__())

    return lambda items: steps(items)


def for_each(function):
    def call(items):
        pairs = [(item, function([item])) for item in items]
        return Later(lambda: asyncio.gather(*(awaited(work) for _, work in pairs)))

    return call


# These change whether the result must be awaited.


def blocking(function):
    def call(items):
        with ThreadPoolExecutor(1) as pool:  # A loop may be running in this thread.
            return pool.submit(lambda: asyncio.run(awaited(function(items)))).result()

    return call


def in_a_thread(function):
    async def call(items):
        return await asyncio.to_thread(function, items)

    return call


NEUTRAL = [passing, in_a_pool]
AWAITABLE = [awaiting, holding, deferring, proxying, generator_based, for_each]


@st.composite
def stacks(draw):
    """Draw whether a function is `async def`, and its decorators, the innermost first."""
    is_async = must_await = draw(st.booleans())
    stack = []
    for _ in range(draw(st.integers(0, 5))):
        fitting = [*AWAITABLE, blocking] if must_await else [in_a_thread]
        stack.append(draw(st.sampled_from(NEUTRAL + fitting)))
        must_await ^= stack[-1] in (blocking, in_a_thread)

    if must_await and not is_async:  # The application awaits a plain function only if it says so.
        stack.append(awaiting)
    return is_async, stack, must_await


def decorated(is_async, stack, make_result, done):
    def send(items):
        done.update(items)
        return make_result()

    async def send_async(items):
        await asyncio.sleep(0)
        return send(items)

    function = send_async if is_async else send
    for decorator in stack:
        function = wraps(function)(decorator(function))
    return function


def run_under_asyncio(memory, tasks, function, items):
    async def main():
        async with aio.Queue(memory, registry=tasks) as queue:
            await queue.enqueue(function, items)
            await queue.run(until_idle=True)

    asyncio.run(main())


@given(
    shape=stacks(),
    size=st.sampled_from([1, 3, 99, 101, 250]),
    make_result=st.sampled_from([lambda: None, Row, lambda: [Row()] * 200]),
)
@example(shape=(True, [for_each], True), size=500, make_result=Row)
@example(shape=(True, [blocking], False), size=1, make_result=Row)
@example(shape=(True, [generator_based], True), size=1, make_result=Row)
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")  # `Queue` may refuse one.
def test_a_queue_does_what_the_direct_call_does(shape, size, make_result):
    is_async, stack, must_await = shape
    items, done = list(range(size)), Counter()
    function = decorated(is_async, stack, make_result, done)
    tasks = Registry()
    tasks.task(name="send", retry_in={Exception: 0})(function)
    once = Counter(items)

    result = function(items)
    if must_await:
        asyncio.run(awaited(result))
    assert done == once

    done.clear()
    memory = Memory()
    run_under_asyncio(memory, tasks, function, items)
    assert (done, memory.list_dead_tasks(), memory.pending_tasks()) == (once, [], [])

    if not inspect.iscoroutinefunction(function):  # `Queue.run` refuses to begin with such a task.
        done.clear()
        with Queue(memory, registry=tasks) as queue:
            queue.enqueue(function, items)
            queue.run(until_idle=True)
        assert (done, len(memory.list_dead_tasks())) in [(once, 0), (Counter(), 1)]
        gc.collect()  # The warning about a refused coroutine must come within this test.
