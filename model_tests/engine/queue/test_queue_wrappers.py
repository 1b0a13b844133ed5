"""A queue finds the methods of a wrapped backend on every Python, and goes past none of its own."""

import json
import threading
from contextlib import closing
from unittest.mock import Mock

import pytest

from lychgate import ConfigError, Disk, JsonCodec, Queue, Sql, TaskCall, aio
from lychgate.backend import REQUIRED
from lychgate.queue.backend_store import BackendStore
from lychgate.queue.task import Registry
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from lychgate.stats import Stats
from lychgate.store import Done, NewTask, Slot
from lychgate.testing import ManualClock, Memory
from lychgate.threads import OsThreads

PATIENCE_S = 60


class Forwarding:
    def __init__(self, inner):
        self.inner = inner

    def __getattr__(self, name):
        return getattr(self.inner, name)


class Timing(Forwarding):
    """It puts a function of its own around each method."""

    def __getattr__(self, name):
        member = getattr(self.inner, name)
        return (lambda *args, **kwargs: member(*args, **kwargs)) if callable(member) else member


class Sealing(Forwarding):
    """It stores each task as text, and under another id."""

    def add_task(self, task, *, publish_at, task_id):
        self.inner.add_task(json.dumps(task), publish_at, f"sealed-{task_id}")
        return task_id

    def remove_task(self, task_id):
        self.inner.remove_task(f"sealed-{task_id}")

    def pending_tasks(self):
        stored = self.inner.pending_tasks()
        return [(key.removeprefix("sealed-"), json.loads(text), due) for key, text, due in stored]


def around_sealing(inner):
    return Forwarding(Sealing(inner))


class SealingDisk(Disk):
    def add_task(self, task, publish_at=None, task_id=None):
        return super().add_task(json.dumps(task), publish_at, task_id)

    def pending_tasks(self):
        return [(key, json.loads(text), due) for key, text, due in super().pending_tasks()]


def on_disk(wrap):
    return lambda path: wrap(Disk(path))


def with_tables(path):
    url = f"sqlite:///{path / 'tasks.db'}"
    apply(driver_of(url, str))
    return url


@pytest.fixture
def url(tmp_path):
    return with_tables(tmp_path)


BACKENDS = {
    **{wrap.__name__: on_disk(wrap) for wrap in (Forwarding, Timing, Sealing, around_sealing)},
    "subclass": SealingDisk,
    "sql": lambda path: Forwarding(Sql(with_tables(path), claim_interval=0.02)),
}


@pytest.mark.parametrize("name", BACKENDS)
def test_a_running_worker_gets_the_tasks_of_a_later_producer(name, tmp_path):
    tasks, ran, runs = Registry(), [], threading.Semaphore(0)

    @tasks.task(name="send", max_retries=0)
    def send(number):
        ran.append(number)
        runs.release()

    def produce_and_wait(*numbers):
        with Queue(BACKENDS[name](tmp_path), registry=tasks) as producer:
            producer.enqueue_many([TaskCall(send, number) for number in numbers])
        assert all(runs.acquire(timeout=PATIENCE_S) for _ in numbers)

    with Queue(BACKENDS[name](tmp_path), registry=tasks) as worker:
        threading.Thread(target=worker.run).start()
        produce_and_wait(0)
        produce_and_wait(1, 2, 3)

    assert sorted(ran) == [0, 1, 2, 3]
    with closing(BACKENDS[name](tmp_path)) as backend:
        assert (backend.pending_tasks(), backend.list_dead_tasks()) == ([], [])


@pytest.fixture
def sealed_store(tmp_path):
    """Yield a wrapper and its store, which has claimed a task, and a function that adds orphans."""

    def leave_orphan(task_id):
        with Disk(tmp_path) as other:
            Sealing(other).add_task({}, publish_at=None, task_id=task_id)

    with Disk(tmp_path) as disk:
        wrapper = Sealing(disk)
        with closing(BackendStore(wrapper, ManualClock(), OsThreads(), Stats())) as store:
            store.put([NewTask("running", {})])
            yield wrapper, store, store.claim(Slot("worker", 0)), leave_orphan


def test_an_adopted_task_is_not_forgotten_if_the_wrapper_fails_to_read_it(sealed_store):
    wrapper, store, _, leave_orphan = sealed_store
    leave_orphan("adopted")

    wrapper.pending_tasks = lambda: 1 / 0
    with pytest.raises(ZeroDivisionError):
        store.claim(Slot("worker", 1))

    del wrapper.pending_tasks
    assert store.claim(Slot("worker", 1)).task_id == "adopted"


def test_a_task_that_ends_while_the_wrapper_reads_does_not_come_back(sealed_store):
    wrapper, store, running, leave_orphan = sealed_store
    leave_orphan("adopted")

    def read_and_finish():
        stored = Sealing.pending_tasks(wrapper)
        store.finish(running, Done())
        return stored

    wrapper.pending_tasks = read_and_finish
    assert store.claim(Slot("worker", 1)).task_id == "adopted"
    assert store.claim(Slot("worker", 2)) is None


def test_a_wrapper_without_methods_of_its_own_keeps_the_batches(tmp_path):
    tasks, batches = Registry(), []
    send = tasks.task(name="send")(lambda: None)

    class Watched(Disk):
        def add_tasks(self, tasks, task_ids=None):
            batches.append(len(task_ids))
            return super().add_tasks(tasks, task_ids)

    with Queue(Forwarding(Watched(tmp_path)), registry=tasks) as queue:
        queue.enqueue_many([TaskCall(send)] * 3)
    assert batches == [3]


@pytest.mark.parametrize("answer", [None, lambda *_: 1 / 0])
def test_a_getattr_that_answers_every_name_adds_no_method(answer, tmp_path):
    tasks, ran = Registry(), []
    send = tasks.task(name="send")(lambda: ran.append(True))

    class AnswersAll:
        capabilities = Disk.capabilities

        def __init__(self, inner):
            vars(self).update({name: getattr(inner, name) for name in REQUIRED})

        def __getattr__(self, name):
            return answer

    with Disk(tmp_path) as disk, Queue(AnswersAll(disk), registry=tasks) as queue:
        queue.enqueue(send)
        queue.run(until_idle=True)
    assert ran == [True]


@pytest.mark.parametrize("queue_class", [Queue, aio.Queue])
@pytest.mark.parametrize("method", ["add_task", "remove_task", "add_dead_task", "depth"])
@pytest.mark.parametrize("base", [Forwarding, Sql])
def test_a_method_of_sql_that_the_queue_would_not_call_is_refused(base, method, queue_class, url):
    own = type("Own", (base,), {method: lambda self: None})
    with closing(own(url) if base is Sql else own(Sql(url))) as backend:
        for given in (backend, Forwarding(backend)):
            with pytest.raises(ConfigError, match=f"would never call {method} of"):
                queue_class(given)


@pytest.mark.parametrize("wrap", [Timing, lambda inner: Mock(wraps=inner)])
def test_a_wrapper_around_every_method_of_sql_is_refused(wrap, url):
    with Sql(url) as backend, pytest.raises(ConfigError, match="would never call add_task"):
        Queue(wrap(backend))


def test_a_spy_on_a_method_that_memory_does_not_use_is_refused():
    memory = Memory()
    memory.add_task = lambda *args, **kwargs: None
    with pytest.raises(ConfigError, match="would never call add_task of Memory"):
        Queue(memory)


def test_a_wrapper_of_sql_may_have_the_methods_that_a_queue_calls(url):
    calls = []

    class Watching(Forwarding):
        def list_dead_tasks(self, **page):
            calls.append("list")
            return self.inner.list_dead_tasks(**page)

        def close(self):
            calls.append("close")
            self.inner.close()

    with Queue(Watching(Sql(url))) as queue:
        queue.retry_all_dead()
    assert calls == ["list", "close"]


def test_a_codec_may_be_a_wrapper(tmp_path):
    with Disk(tmp_path, codec=Forwarding(JsonCodec())) as disk:
        disk.add_task({"to": "ada"}, task_id="a")
        assert disk.pending_tasks() == [("a", {"to": "ada"}, None)]
