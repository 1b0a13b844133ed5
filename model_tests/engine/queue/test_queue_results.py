"""A task that returns its work, as a coroutine or a generator, never just counts as done (U9)."""

from __future__ import annotations

import asyncio
import gc
import os
import threading
import weakref
from collections import OrderedDict, deque
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import wraps
from itertools import islice
from types import SimpleNamespace
from typing import Any
from uuid import UUID

import pytest

from lychgate import DeadTask, Queue, Task, aio
from lychgate.queue import references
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


@pytest.mark.parametrize("decorate", [decorator, async_decorator])
def test_the_proxy_of_a_coroutine_runs(decorate: Callable[[Function], Function]) -> None:
    ran = []

    async def work() -> None:
        ran.append(True)

    assert dead_tasks(decorate(lambda: TracedCoroutine(work())), is_async=True) == []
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


# --- proxies that cannot be awaited ---------------------------------------------------------------


class ShowsItsClass:
    def __init__(self, work: Work) -> None:
        vars(self)["work"] = work

    def __getattribute__(self, name: str) -> object:
        return Coroutine if name == "__class__" else object.__getattribute__(self, name)


class ShowsItsAttributes:
    __slots__ = ("work",)

    def __init__(self, work: Work) -> None:
        self.work = work

    def __getattr__(self, name: str) -> object:
        return getattr(self.work, name)


@pytest.mark.parametrize("hide", [ShowsItsClass, ShowsItsAttributes])
@pytest.mark.parametrize("layers", [1, 3])
@EACH_WAY_TO_RUN
def test_a_hidden_coroutine_becomes_a_dead_task(
    hide: Callable[[Any], Any],
    layers: int,
    decorate: Callable[[Function], Function],
    is_async: bool,
) -> None:
    proxy = work = asyncio.sleep(0)
    for _ in range(layers):
        proxy = hide(proxy)

    [dead] = dead_tasks(decorate(lambda: proxy), is_async)
    work.close()
    assert dead.error_class == "TypeError"
    assert f"a coroutine inside a {hide.__name__}" in dead.error_message


def test_a_lazy_proxy_around_the_method_of_a_class_becomes_a_dead_task() -> None:
    class Lazy:
        def __getattribute__(self, name: str) -> object:
            return Coroutine

    def lazily(method: Callable[..., object]) -> Callable[..., object]:
        return wraps(method)(lambda self: Lazy())

    tasks, memory = Registry(), Memory()

    class Export(Task, name="export", registry=tasks):
        max_retries = 0

        @lazily
        async def run(self) -> None:
            pass

    with Queue(memory, registry=tasks) as queue:
        queue.enqueue(Export)
        queue.run(until_idle=True)
    [dead] = memory.list_dead_tasks()
    assert "a coroutine inside a Lazy" in dead.error_message


def test_a_decorator_may_run_the_coroutine_itself() -> None:
    async def work() -> str:
        return "sent"

    assert dead_tasks(wraps(work)(lambda: asyncio.run(work())), is_async=False) == []


def test_the_handle_of_a_background_job_is_no_proxy() -> None:
    class Handle:
        def __init__(self, work: Work) -> None:
            self.work = work
            self.task = asyncio.create_task(work)

    async def spawn() -> Handle:
        return Handle(asyncio.sleep(0))

    assert dead_tasks(spawn, is_async=True) == []


class OnlyAwaitable:
    def __init__(self, work: Any) -> None:
        self.work = work

    def __await__(self) -> Any:
        return self.work.__await__()


@EACH_WAY_TO_RUN
def test_a_body_behind_a_mere_awaitable_runs_or_fails(decorate, is_async):
    ran, made = [], []

    async def work():
        ran.append(True)

    def hidden():
        made.append(work())
        return OnlyAwaitable(made[0])

    dead = dead_tasks(wraps(work)(decorate(hidden)), is_async)
    made[0].close()
    assert (len(ran), len(dead)) == ((1, 0) if is_async else (0, 1))


class KeepsItsArgument(OnlyAwaitable):
    def __init__(self, argument: object, work: Any) -> None:
        vars(self)["argument"] = argument
        self.helpers = [SimpleNamespace(calls=[]) for _ in range(3)]
        self.log, self.clock, self.limit = (SimpleNamespace(calls=[]) for _ in range(3))
        super().__init__(work)


ROWS = {
    "texts": lambda count: [str(number) for number in range(count)],
    "objects": lambda count: [UUID(int=number) for number in range(count)],
    "dictionaries": lambda count: {str(number): {"tags": [[]]} for number in range(count)},
    "table": lambda count: [[[] for _ in range(count)] for _ in range(count)],
}


@pytest.mark.parametrize("rows", ROWS)
@pytest.mark.parametrize("count", [3, 10, 23, 42, 60, 100, 101, 200])
def test_no_argument_hides_the_body_of_a_task(rows, count):
    ran, argument = [], ROWS[rows](count)

    async def work():
        ran.append(True)

    @wraps(work)
    def hidden():
        result = work()
        for _ in range(4):
            result = KeepsItsArgument(argument, result)
        return result

    assert (dead_tasks(hidden, is_async=True), ran) == ([], [True])


class Batch(OnlyAwaitable):
    def __await__(self):
        is_by_number = isinstance(self.work, dict) and 0 in self.work
        calls = self.work.values() if is_by_number else self.work
        return asyncio.gather(*calls).__await__()


EACH_BATCH = pytest.mark.parametrize(
    "collect", [list, tuple, set, deque, dict.fromkeys, lambda calls: dict(enumerate(calls))]
)


@EACH_BATCH
@pytest.mark.parametrize("count", [3, 100, 101, 1000])
def test_a_batch_of_calls_runs_at_any_size(collect, count):
    ran = []

    async def work():
        ran.append(True)

    batch = wraps(work)(lambda: Batch(collect(work() for _ in range(count))))
    assert (dead_tasks(batch, is_async=True), len(ran)) == ([], count)


@pytest.mark.parametrize("own", [range(50, 500), range(20), range(480, 500)])
def test_a_large_batch_may_have_other_calls_too(own):
    ran = []

    async def work():
        ran.append(True)

    @wraps(work)
    def partly_cached():
        return Batch([work() if number in own else asyncio.sleep(0) for number in range(500)])

    assert (dead_tasks(partly_cached, is_async=True), len(ran)) == ([], len(own))


def test_another_thread_may_change_a_large_result(monkeypatch):
    cache = dict.fromkeys(range(101))

    def interrupted(items, count):
        sample = islice(items, count)
        cache[len(cache)] = None
        return sample

    monkeypatch.setattr(references, "islice", interrupted)
    assert dead_tasks(lambda: cache, is_async=False) == []
    assert len(cache) > 101


@pytest.mark.parametrize("keep", [native, lambda job: [job], lambda job: {"job": job}])
def test_the_handle_of_a_background_job_may_hold_the_body(keep):
    async def work():
        raise AssertionError("the queue has awaited a background job")

    body = work()
    handle = wraps(work)(lambda: KeepsItsArgument(keep(Future()), body))
    assert dead_tasks(handle, is_async=True) == []
    body.close()


@pytest.mark.parametrize("wrap", [native, OnlyAwaitable, lambda rows: iter(rows)])
@pytest.mark.parametrize("is_async", [False, True])
def test_the_data_that_a_finished_body_has_left_is_not_walked(wrap, is_async, monkeypatch):
    """A decorator has collected a generator's rows, or a coroutine returns the row of an ORM."""
    table, opened = ROWS["table"](100), []
    referents = gc.get_referents
    monkeypatch.setattr(gc, "get_referents", lambda held: opened.append(held) or referents(held))

    async def load():
        return wrap(table)

    function = load if is_async else wraps(generator)(lambda: wrap(table))
    assert dead_tasks(function, is_async) == []
    assert not any(held is table[-1] for held in opened)


def test_the_thread_of_a_tracer_makes_no_task_a_background_job():
    ran, tracer = [], SimpleNamespace(exporter=threading.current_thread(), flushed=Future())

    async def work():
        ran.append(True)

    traced = wraps(work)(lambda: KeepsItsArgument(tracer, work()))
    assert (dead_tasks(traced, is_async=True), ran) == ([], [True])


@pytest.mark.parametrize("kind", [list, tuple, set, deque, dict.fromkeys, OrderedDict.fromkeys])
@pytest.mark.parametrize("wrap", [native, OnlyAwaitable])
def test_a_large_result_is_not_walked(kind, wrap, monkeypatch):
    cache, opened = kind(range(101)), []
    referents = gc.get_referents
    monkeypatch.setattr(gc, "get_referents", lambda held: opened.append(held) or referents(held))

    assert dead_tasks(lambda: wrap(cache), is_async=False) == []
    assert not any(held is cache for held in opened)


def test_a_result_with_many_long_lists_gets_few_samples(monkeypatch):
    series, sampled = [list(range(101)) for _ in range(90)], set()
    monkeypatch.setattr(references, "_sample", lambda held, _: sampled.add(id(held)) or [])

    assert dead_tasks(lambda: OnlyAwaitable(series), is_async=False) == []
    assert id(series[0]) in sampled or id(series[-1]) in sampled
    assert id(series[45]) not in sampled


def test_a_body_that_a_decorator_has_sent_to_the_background_is_not_awaited():
    async def work():
        await asyncio.Event().wait()

    @wraps(work)
    async def spawn():
        return OnlyAwaitable(asyncio.create_task(work()))

    assert dead_tasks(spawn, is_async=True, time_limit=5) == []


@pytest.mark.parametrize("make_worker", [asyncio.Future, threading.Thread])
def test_a_job_that_waits_in_a_busy_pool_is_not_awaited(make_worker):
    waiting = []

    async def work():
        raise AssertionError("the queue has awaited a background job")

    @wraps(work)
    async def submit():
        pool = SimpleNamespace(workers=[make_worker()])
        waiting.append(work())
        return KeepsItsArgument(pool, waiting[0])

    assert dead_tasks(submit, is_async=True) == []
    waiting[0].close()


def test_the_futures_of_the_event_loop_make_no_task_a_background_job():
    ran = []

    async def work():
        ran.append(True)

    @wraps(work)
    async def timed():
        loop = asyncio.get_running_loop()
        loop.call_later(3600, print, loop.create_future())
        return KeepsItsArgument(loop, work())

    assert (dead_tasks(timed, is_async=True), ran) == ([], [True])


@pytest.mark.slow  # Only the tests of the web recipes install anyio.
@pytest.mark.parametrize("wrap", [native, OnlyAwaitable])
def test_a_task_of_anyio_is_not_awaited(wrap):
    anyio = pytest.importorskip("anyio", reason="`./test --all` installs anyio")
    tasks, memory, groups = Registry(), Memory(), []

    async def watch():
        await asyncio.Event().wait()

    @tasks.task(name="watch", max_retries=0, time_limit=5)
    @wraps(watch)
    async def spawn():
        return wrap(groups[0].start_soon(watch))

    async def main():
        async with anyio.create_task_group() as group, aio.Queue(memory, registry=tasks) as queue:
            groups.append(group)
            await queue.enqueue(spawn)
            await queue.run(until_idle=True)
            group.cancel_scope.cancel()

    asyncio.run(main())
    assert list(memory.list_dead_tasks()) == []


def test_an_awaitable_with_another_coroutine_is_not_awaited():
    other = asyncio.sleep(3600)

    async def work():
        return OnlyAwaitable(other)

    assert dead_tasks(work, is_async=True, time_limit=5) == []
    other.close()


# --- futures --------------------------------------------------------------------------------------


def warnings_of_futures(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [text for text in caplog.messages if "unfinished future" in text]


def test_each_function_gets_one_warning_of_its_futures(caplog: pytest.LogCaptureFixture) -> None:
    tasks, memory = Registry(), Memory()
    alone: Function = tasks.task(name="alone")(lambda: Future())
    listed = tasks.task(name="listed")(lambda: [1, Future()])
    named: Function = tasks.task(name="named")(lambda: {"upload": Future()})

    with Queue(memory, registry=tasks) as queue:
        for function in [alone, listed, named] * 3:
            queue.enqueue(function)
        queue.run(until_idle=True)
        assert queue.stats()["queue_completed"] == 9

    names = [text.split()[2] for text in warnings_of_futures(caplog)]
    assert sorted(names) == ["(alone)", "(listed)", "(named)"]


def test_a_background_task_is_not_awaited(caplog: pytest.LogCaptureFixture) -> None:
    async def spawn() -> object:
        return asyncio.create_task(asyncio.Event().wait())

    assert dead_tasks(spawn, is_async=True) == []
    assert len(warnings_of_futures(caplog)) == 1


@EACH_WAY_TO_RUN
def test_a_query_that_has_run_is_not_repeated_and_gets_no_warning(
    decorate: Callable[[Function], Function], is_async: bool, caplog: pytest.LogCaptureFixture
) -> None:
    class Query:
        def __await__(self) -> Generator[Any, None, None]:
            raise AssertionError("the update has run twice")

    finished: Future[None] = Future()
    finished.set_result(None)

    assert dead_tasks(decorate(Query), is_async) == []
    assert dead_tasks(decorate(lambda: finished), is_async) == []
    assert warnings_of_futures(caplog) == []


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


@pytest.mark.parametrize("function", [generator, async_generator])
@EACH_WAY_TO_RUN
def test_a_generator_behind_a_proxy_becomes_a_dead_task(function, decorate, is_async):
    passes_for_one = decorate(lambda: ShowsItsAttributes(function()))
    holds_the_body = wraps(function)(decorate(lambda: OnlyAwaitable(function())))
    for hidden in (passes_for_one, holds_the_body):
        [dead] = dead_tasks(hidden, is_async)
        assert "returned a generator" in dead.error_message


@EACH_WAY_TO_RUN
def test_a_result_may_hold_a_generator(decorate, is_async):
    """A decorator has run the body to its end, or a response has one for its content."""

    def drive():
        steps = generator()
        return list(steps), steps

    assert dead_tasks(wraps(generator)(decorate(drive)), is_async) == []
    assert dead_tasks(decorate(lambda: OnlyAwaitable(generator())), is_async) == []


class Steps(KeepsItsArgument):
    def __iter__(self) -> Any:
        return self

    def __next__(self) -> Any:
        return next(self.work)


class ClosedWhenDropped(Steps):
    def __del__(self) -> None:
        self.work.close()


EACH_HOLDER = pytest.mark.parametrize(
    "hold", [KeepsItsArgument, Steps, lambda argument, work: (work, argument)]
)


@EACH_HOLDER
@pytest.mark.parametrize("count", [3, 95, 100, 101])
def test_a_generator_that_waits_in_a_pool_runs_once(hold, count):
    ran, may_begin = [], threading.Event()

    def work():
        ran.append(True)
        yield

    @wraps(work)
    def submitted():
        steps = work()
        pool.submit(list, steps)
        return hold(ROWS["objects"](count), steps)

    with ThreadPoolExecutor(1) as pool:
        pool.submit(may_begin.wait)
        try:
            dead = dead_tasks(submitted, is_async=False)
        finally:
            may_begin.set()
    assert (dead, ran) == ([], [True])


@EACH_HOLDER
@EACH_WAY_TO_RUN
@pytest.mark.filterwarnings("ignore:.*multi-threaded.*:DeprecationWarning")
def test_a_generator_that_a_forked_child_runs_counts_as_done(hold, decorate, is_async, tmp_path):
    def work():
        (tmp_path / "ran").touch()
        yield

    def in_a_child():
        steps = work()
        child = os.fork()
        if child == 0:
            try:
                list(steps)
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        return hold(child, steps)

    assert dead_tasks(wraps(work)(decorate(in_a_child)), is_async) == []
    assert (tmp_path / "ran").exists()

    # That fork cannot have copied the generator of a later run.
    assert len(dead_tasks(wraps(work)(decorate(lambda: hold(0, work()))), is_async)) == 1


def test_the_variables_of_a_generator_are_freed_when_it_ends():
    waiting, locks = [], weakref.WeakSet()

    def work():
        lock = threading.Event()
        locks.add(lock)
        yield

    @wraps(work)
    def deferred():
        waiting.append(work())
        return OnlyAwaitable(waiting[0])

    @contextmanager
    def hook(_):
        yield
        assert list(waiting.pop()) == [None]
        assert not locks

    assert dead_tasks(deferred, is_async=False, hook=hook) == []


def test_a_generator_may_end_just_when_its_handle_is_dropped():
    class Handle(OnlyAwaitable):
        def __del__(self):
            list(self.work)

    assert dead_tasks(wraps(generator)(lambda: Handle(generator())), is_async=False) == []


@EACH_HOLDER
@EACH_WAY_TO_RUN
@pytest.mark.parametrize("function", [generator, async_generator])
def test_the_thread_of_a_tracer_excuses_no_generator(hold, decorate, is_async, function):
    tracer = SimpleNamespace(exporter=threading.current_thread())
    traced = wraps(function)(decorate(lambda: hold(tracer, function())))
    [dead] = dead_tasks(traced, is_async)
    assert "returned a generator" in dead.error_message


@pytest.mark.parametrize("hold", [Steps, ClosedWhenDropped])
@pytest.mark.parametrize("count", [3, 100, 101])
def test_no_argument_hides_a_generator_in_an_iterator(hold, count):
    rows = ROWS["objects"](count)
    traced = wraps(generator)(lambda: Steps(rows, hold(rows, generator())))
    assert len(dead_tasks(traced, is_async=False)) == 1


@EACH_BATCH
@pytest.mark.parametrize("count", [3, 100, 101, 1000])
def test_a_batch_of_generators_fails_at_any_size(collect, count):
    batch = wraps(generator)(lambda: collect(generator() for _ in range(count)))
    [dead] = dead_tasks(batch, is_async=False)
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
