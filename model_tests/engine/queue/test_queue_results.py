"""What a queue does with each kind of result (U9). `test_queue_decorators.py` stacks them."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Iterator
from concurrent.futures import Future
from contextlib import closing, contextmanager, suppress
from functools import partial, wraps
from typing import Any

import pytest

from lychgate import DeadTask, Queue, Task, aio, current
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
EACH_QUEUE = pytest.mark.parametrize("is_async", [False, True])


async def coroutine() -> None:
    pass


def dead_tasks(
    function: Function, is_async: bool, hook: Hook | None = None, **options: Any
) -> list[DeadTask]:
    """Run a function as a task, by default without retries, and return the dead tasks."""
    tasks, memory = Registry(), Memory()
    export = tasks.task(name="export", **{"max_retries": 0, **options})(function)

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


@EACH_QUEUE
def test_the_proxy_of_a_coroutine_counts_as_one(is_async):
    ran = []

    async def work():
        ran.append(True)

    made = work()
    dead = dead_tasks(lambda: TracedCoroutine(made), is_async)
    made.close()
    assert (len(ran), len(dead)) == ((1, 0) if is_async else (0, 1))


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
    def __init__(self, work: object) -> None:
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
@EACH_QUEUE
def test_a_hidden_coroutine_becomes_a_dead_task(hide, layers, is_async):
    proxy = work = asyncio.sleep(0)
    for _ in range(layers):
        proxy = hide(proxy)

    [dead] = dead_tasks(wraps(coroutine)(lambda: proxy), is_async)
    work.close()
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


@EACH_QUEUE
def test_a_decorator_may_run_the_coroutine_and_return_its_row(is_async):
    charges, loops = [], []

    class Row:
        def __await__(self):  # The rows of Tortoise give themselves.
            return asyncio.sleep(0, self).__await__()

    async def charge():
        charges.append(True)
        return Row()

    @wraps(charge)
    def blocking():
        loops.append(asyncio.new_event_loop())
        asyncio.set_event_loop(loops[0])
        return loops[0].run_until_complete(charge())

    @contextmanager
    def hook(_):
        yield
        with closing(loops[0]):
            assert asyncio.get_event_loop() is loops[0], "the queue has unset the thread's loop"

    assert (dead_tasks(blocking, is_async, hook=hook), charges) == ([], [True])


@EACH_QUEUE
def test_an_awaitable_runs_as_a_part_of_its_task(is_async):
    """It sees the task's id, and its error fails the run."""

    async def work():
        raise ValueError(current().task_id)

    [dead] = dead_tasks(wraps(work)(lambda: OnlyAwaitable(work())), is_async)
    assert (dead.error_class, dead.error_message) == ("ValueError", dead.task_id)


@EACH_QUEUE
def test_a_decorator_may_drain_an_async_generator_in_an_awaitable(is_async):
    ran = []

    async def rows():
        yield "row"

    async def drain():
        ran.extend([row async for row in rows()])

    assert (dead_tasks(wraps(rows)(lambda: OnlyAwaitable(drain())), is_async), ran) == ([], ["row"])


@EACH_QUEUE
def test_a_future_that_a_decorator_returns_is_not_awaited(is_async):
    class AwaitableFuture(Future):
        def __await__(self):
            raise AssertionError("the queue has awaited a background job")

    with closing(asyncio.new_event_loop()) as loop:
        for make in (AwaitableFuture, loop.create_future):
            assert dead_tasks(wraps(coroutine)(lambda: make()), is_async) == []


def test_a_body_that_a_decorator_has_sent_to_the_background_is_not_awaited():
    async def work():
        await asyncio.Event().wait()

    @wraps(work)
    async def spawn():
        return OnlyAwaitable(asyncio.create_task(work()))

    assert dead_tasks(spawn, is_async=True, time_limit=5) == []


def test_an_awaitable_with_another_coroutine_is_not_awaited():
    other = asyncio.sleep(3600)

    async def work():
        return OnlyAwaitable(other)

    assert dead_tasks(work, is_async=True, time_limit=5) == []
    other.close()


RETRY_ONCE = {"max_retries": 1, "retry_in": {Exception: 0}}


@pytest.fixture
def other_loop():
    with closing(asyncio.new_event_loop()) as loop:
        thread = threading.Thread(target=loop.run_forever)
        thread.start()
        yield loop
        loop.call_soon_threadsafe(loop.stop)
        thread.join()


@EACH_QUEUE
def test_a_job_that_cannot_be_awaited_here_is_not_started_again(is_async, other_loop):
    jobs = []

    @wraps(coroutine)
    def start():
        jobs.append(other_loop.create_future())
        return OnlyAwaitable(jobs[-1])

    [dead] = dead_tasks(start, is_async, **RETRY_ONCE)
    assert (dead.error_class, len(jobs)) == ("lychgate.UnrunnableResult", 1)
    assert "different loop" in dead.error_message and "return None" in dead.error_message


class CircuitOpen(RuntimeError):
    pass


@EACH_QUEUE
@pytest.mark.parametrize("error", [ConnectionRefusedError, CircuitOpen])
def test_a_lazy_awaitable_that_fails_before_the_work_keeps_its_retries(is_async, error):
    async def connect():
        raise error

    [dead] = dead_tasks(wraps(coroutine)(lambda: OnlyAwaitable(connect())), is_async, **RETRY_ONCE)
    assert dead.attempts == 2


@EACH_QUEUE
@pytest.mark.parametrize("bind", [native, partial])
@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_runtime_error_of_the_task_itself_keeps_its_retries(is_async, bind, is_replaced):
    async def work():
        raise RuntimeError

    async def in_session():
        try:
            await work()
        except RuntimeError as error:
            if is_replaced:
                raise RuntimeError("rolled back") from error
            raise

    function = wraps(bind(work))(lambda: OnlyAwaitable(in_session()))
    [dead] = dead_tasks(function, is_async, **RETRY_ONCE)
    assert dead.attempts == 2


def test_the_wait_for_a_job_of_another_loop_ends_with_that_job(other_loop):
    finished = asyncio.Event()

    async def wait():
        other_loop.call_soon_threadsafe(other_loop.call_later, 0.05, finished.set)
        await finished.wait()

    assert dead_tasks(wraps(coroutine)(lambda: OnlyAwaitable(wait())), is_async=False) == []
    assert finished.is_set()


# --- futures --------------------------------------------------------------------------------------


def warnings_of_futures(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [text for text in caplog.messages if "unfinished future" in text]


def test_each_function_gets_one_warning_of_its_futures(caplog: pytest.LogCaptureFixture) -> None:
    tasks, memory = Registry(), Memory()
    alone: Function = tasks.task(name="alone")(lambda: Future())
    other: Function = tasks.task(name="other")(lambda: Future())

    with Queue(memory, registry=tasks) as queue:
        for function in [alone, other] * 3:
            queue.enqueue(function)
        queue.run(until_idle=True)
        assert queue.stats()["queue_completed"] == 6

    names = [text.split()[2] for text in warnings_of_futures(caplog)]
    assert sorted(names) == ["(alone)", "(other)"]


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
    assert "returned a generator" in dead.error_message


@pytest.mark.parametrize("function", [generator, async_generator])
@EACH_WAY_TO_RUN
def test_a_generator_behind_a_proxy_becomes_a_dead_task(function, decorate, is_async):
    hidden = wraps(function)(decorate(lambda: ShowsItsAttributes(function())))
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


@pytest.mark.parametrize(
    ("make", "is_async"),
    [(generator, False), (generator, True), (coroutine, False)]
    + [(lambda: ShowsItsClass(None), is_async) for is_async in (False, True)],
)
def test_a_result_that_cannot_run_gets_no_retry(make, is_async):
    charges = []

    @wraps(coroutine)
    def charge():
        charges.append(True)
        return make()

    [dead] = dead_tasks(charge, is_async, max_retries=5, retry_in={Exception: 0})
    assert dead.error_class.endswith("UnrunnableResult")
    assert charges == [True]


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


@EACH_QUEUE
def test_a_general_proxy_of_plain_data_is_not_awaited(is_async):
    """A decorator has run the coroutine, and a failed await would repeat the task."""

    class GeneralProxy:
        __class__ = property(lambda self: dict)

        def __await__(self):
            raise TypeError("a dictionary cannot be awaited")

    assert dead_tasks(wraps(coroutine)(lambda: GeneralProxy()), is_async) == []
