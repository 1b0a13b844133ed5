"""The queue accepts only a task that can fail, become a whole dead task, and be retried (U22).

The tests lie in this folder because they repeat each check on the database servers.
"""

import pickle
import re
import subprocess
import sys
from contextlib import closing

import pytest

from lychgate import (
    Disk,
    Limits,
    NoThread,
    Queue,
    Refused,
    Registry,
    Sql,
    StoreUnavailable,
    records,
)
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from lychgate.testing import ManualClock
from lychgate.threads import OsThreads
from lychgate_core import Minimal
from lychgate_core.lines import seal
from lychgate_core.nesting import NESTING_MAX
from model_tests.engine.queue_apps import JOB
from model_tests.harness.database import connect_as_application as connect
from model_tests.sql.conftest import SLOW_SERVERS

RECORD_BYTES = 1024 * 1024
EMOJI = "\N{GRINNING FACE}"  # No character takes more bytes in a store.


class Pickle:
    name, dumps, loads = "pickle", staticmethod(pickle.dumps), staticmethod(pickle.loads)


@pytest.fixture(params=["disk", "sqlite", *SLOW_SERVERS])
def open_store(request, tmp_path):
    """Return a function that opens a store of each kind with a codec."""
    if request.param == "disk":
        return lambda codec: Disk(tmp_path, codec=codec)

    url = f"sqlite:///{tmp_path}/tasks.db"
    if request.param != "sqlite":
        url = request.getfixturevalue(request.param).new_schema()
    apply(driver_of(url, str))
    return lambda codec: Sql(url, codec=codec)


def declare_failing(runs):
    """Declare a task that notes its argument, and fails twice with the longest possible texts."""
    tasks = Registry()
    error = type(EMOJI * 20_000, (Exception,), {})
    fail = compile("raise error(text)", EMOJI * 20_000, "exec")  # The traceback has this name.

    @tasks.task(name=EMOJI * 2000, max_retries=1, retry_in={Exception: 0})
    def work(value):
        runs.append(value)
        if len(runs) <= 2:
            exec(fail, {"error": error, "text": EMOJI * 20_000})

    return tasks, work


def enqueue_largest(queue, store, work, make, too_large):
    """Find the largest size whose value the queue accepts, enqueue that value, and return it."""
    accepted = 0
    while accepted + 1 < too_large:
        size = (accepted + too_large) // 2
        try:
            store.remove_task(queue.enqueue(work, make(size), delay=3600))
            accepted = size
        except Refused:
            too_large = size

    # The time of an enqueue is stored with the task, and may have a few more digits now.
    value = make(accepted - 10)
    queue.enqueue(work, value)
    return value


def assert_fails_and_is_retried(queue, store, runs, value):
    queue.run(until_idle=True)
    [dead] = store.list_dead_tasks()
    assert dead.error_message == EMOJI * records.ERROR_TEXT_MAX

    assert len(queue.retry_all_dead()) == 1
    queue.run(until_idle=True)
    assert len(runs) == 3 and all(run == value for run in runs)
    assert store.list_dead_tasks() == []


@pytest.mark.parametrize("codec", [records.JSON, Pickle()], ids=["json", "pickle"])
def test_the_largest_task_keeps_its_arguments(open_store, codec, monkeypatch):
    monkeypatch.setattr("lychgate_core.lines.LINE_BYTES_MAX", RECORD_BYTES)
    monkeypatch.setattr("lychgate.records.RECORD_BYTES_MAX", RECORD_BYTES)
    monkeypatch.setattr("lychgate.sql.rows.RECORD_BYTES_MAX", RECORD_BYTES)

    runs = []
    tasks, work = declare_failing(runs)
    store = open_store(codec)
    with Queue(store, registry=tasks) as queue:
        value = enqueue_largest(queue, store, work, lambda size: "x" * size, 2 * RECORD_BYTES)
        assert RECORD_BYTES // 2 < len(value) < RECORD_BYTES
        assert_fails_and_is_retried(queue, store, runs, value)


@pytest.fixture
def small_packets(mariadb):
    """Yield the URL of a database whose new sessions take requests of one megabyte."""
    url = mariadb.new_schema()
    apply(driver_of(url, str))
    with closing(connect(url)) as admin, admin.cursor() as cursor:
        cursor.execute(f"SET GLOBAL max_allowed_packet = {RECORD_BYTES}")
        yield url
        cursor.execute("SET GLOBAL max_allowed_packet = @@SESSION.max_allowed_packet")


@pytest.mark.parametrize("character", ["x", "'", EMOJI], ids=["plain", "quote", "emoji"])
def test_the_largest_task_of_a_mariadb_keeps_its_arguments(small_packets, character):
    runs = []
    tasks, work = declare_failing(runs)
    store = Sql(small_packets)
    with Queue(store, registry=tasks) as queue:
        value = enqueue_largest(queue, store, work, lambda size: character * size, RECORD_BYTES)
        assert_fails_and_is_retried(queue, store, runs, value)


def test_a_large_task_does_not_close_the_connection_of_the_application(small_packets):
    tasks, work = declare_failing([])
    with Queue(Sql(small_packets), registry=tasks) as queue, closing(connect(small_packets)) as own:
        own.begin()
        for size in RECORD_BYTES // 2 - 20_000, 2 * RECORD_BYTES:
            with pytest.raises(Refused, match="raise max_allowed_packet"):
                queue.options(transaction=own).enqueue(work, "x" * size)

        queue.options(transaction=own).enqueue(work, "x" * (RECORD_BYTES // 4))
        own.commit()
        assert queue.depth().waiting == 1


def test_the_limit_of_size_holds_in_a_transaction(url, monkeypatch):
    monkeypatch.setattr("lychgate.records.RECORD_BYTES_MAX", RECORD_BYTES)
    tasks, work = declare_failing([])
    with Queue(Sql(url), registry=tasks) as queue, closing(connect(url)) as own:
        with pytest.raises(Refused, match="the limit is"):
            queue.options(transaction=own).enqueue(work, "x" * (RECORD_BYTES - 50_000))


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize(
    "database", ["sqlite_url", pytest.param("small_packets", marks=pytest.mark.slow)]
)
def test_a_refusal_names_the_lowest_limit(request, database, in_transaction, monkeypatch):
    monkeypatch.setattr("lychgate.records.RECORD_BYTES_MAX", RECORD_BYTES)
    monkeypatch.setattr("lychgate.sql.rows.RECORD_BYTES_MAX", RECORD_BYTES)
    url = request.getfixturevalue(database)

    tasks, work = declare_failing([])
    with Queue(Sql(url), registry=tasks) as queue, closing(connect(url)) as own:
        caller = queue.options(transaction=own) if in_transaction else queue
        with pytest.raises(Refused) as refused:
            caller.enqueue(work, "x" * 2 * RECORD_BYTES)

        limit = re.search(r"limit is ([\d,]+)", str(refused.value))[1]
        caller.enqueue(work, "x" * (int(limit.replace(",", "")) - 50_000))  # Its name is long.
        own.commit()
        assert queue.depth().waiting == 1


def test_a_refusal_on_disk_names_the_limit_of_the_codec(tmp_path, monkeypatch):
    monkeypatch.setattr("lychgate.records.RECORD_BYTES_MAX", RECORD_BYTES)
    tasks, work = declare_failing([])
    with Queue(Disk(tmp_path, codec=Pickle()), registry=tasks) as queue:
        with pytest.raises(Refused) as refused:
            queue.enqueue(work, "x" * RECORD_BYTES)

        limit = re.search(r"limit is ([\d,]+)", str(refused.value))[1]
        queue.enqueue(work, "x" * (int(limit.replace(",", "")) - 50_000))
        assert queue.depth().waiting == 1


def test_a_claimed_task_cannot_grow_beyond_a_record(make, monkeypatch):
    monkeypatch.setattr("lychgate.sql.rows.RECORD_BYTES_MAX", RECORD_BYTES)
    worker = make()
    claimed = worker.add_task("small")
    with pytest.raises(Refused, match=f"the limit is {RECORD_BYTES}"):
        worker.add_task("x" * RECORD_BYTES, None, claimed)


def nested(levels):
    value = []
    for level in range(levels - 1):
        value = [value] if level % 2 else {"a": value}
    return value


def from_deep_stack(call, frames=600):
    return from_deep_stack(call, frames - 1) if frames else call()


@pytest.mark.parametrize("codec", [records.JSON, Pickle()], ids=["json", "pickle"])
def test_the_deepest_task_keeps_its_arguments(open_store, codec):
    """A job and its list of arguments take two of the levels."""
    runs = []
    tasks, work = declare_failing(runs)
    deepest = nested(NESTING_MAX - 2)
    cyclic = []
    cyclic += [cyclic, cyclic]

    store = open_store(codec)
    with Queue(store, registry=tasks) as queue:
        for value in [deepest], nested(100_000), cyclic:
            with pytest.raises(Refused, match=f"more than {NESTING_MAX} levels"):
                queue.enqueue(work, value)

        from_deep_stack(lambda: queue.enqueue(work, deepest))
        assert_fails_and_is_retried(queue, store, runs, deepest)


@pytest.mark.parametrize("backend", [Minimal, Disk])
def test_a_backend_reads_its_deepest_value_from_a_deep_stack(backend, tmp_path):
    deepest = nested(NESTING_MAX)
    with closing(backend(str(tmp_path))) as store:
        with pytest.raises(ValueError, match=f"more than {NESTING_MAX} levels"):
            store.add_task([deepest])
        if backend is Minimal:  # It cannot read the others if one of them is too deep.
            with pytest.raises(ValueError, match=f"more than {NESTING_MAX} levels"):
                store.add_dead_task("a", [deepest], KeyError(), "Send", 1)

        store.add_task(deepest, None, "a")
        store.add_dead_task("a", deepest, KeyError(), "Send", 1)
        assert from_deep_stack(store.pending_tasks) == [("a", deepest, None)]
        assert len(from_deep_stack(store.list_dead_tasks)) == 1


def test_a_backend_refuses_a_new_task_that_is_too_deep(open_store):
    with open_store(records.JSON) as store:
        with pytest.raises(Refused, match=f"more than {NESTING_MAX} levels"):
            store.add_task(nested(NESTING_MAX + 1))
        assert store.pending_tasks() == []


def test_a_stored_task_beyond_the_limit_keeps_its_arguments(open_store):
    runs = []
    tasks, _ = declare_failing(runs)
    deep = nested(3 * NESTING_MAX)

    store = open_store(records.JSON)
    job = {**JOB, "task": EMOJI * 2000, "args": [deep]}
    store.add_dead_task("old", job, KeyError(), "work", 1)
    with Queue(store, registry=tasks) as queue:
        queue.retry_dead("old")
        assert_fails_and_is_retried(queue, store, runs, deep)


def test_a_wide_value_that_contains_itself_is_refused_in_its_first_round(tmp_path):
    rounds = []

    class Rows(list):
        def __iter__(self):
            rounds.append(True)
            return super().__iter__()

    table = {"rows": Rows([{"id": 1}])}
    table["rows"].append({"parent": table})
    tasks, work = declare_failing([])
    disk = Disk(tmp_path)
    with Queue(disk, registry=tasks) as queue:
        for add in disk.add_task, lambda value: queue.enqueue(work, value):
            with pytest.raises(Refused, match="contains itself"):
                add(table)
    assert len(rounds) == 2


class ShortOfMemory(records.JsonCodec):
    """Fails the next few times that it encodes a value."""

    failures = 0

    def dumps(self, value):
        if self.failures:
            self.failures -= 1
            raise MemoryError
        return super().dumps(value)


@pytest.mark.parametrize("max_retries", [0, 1])
def test_a_shortage_of_memory_changes_no_outcome(open_store, max_retries, monkeypatch):
    monkeypatch.setattr("lychgate.queue.worker.ERROR_PAUSE_S", 0.001)
    tasks, codec, runs = Registry(), ShortOfMemory(), []

    @tasks.task(name="upload", max_retries=max_retries, retry_in={KeyError: 0})
    def upload(data):
        runs.append(data)
        codec.failures = 6
        raise KeyError

    store = open_store(codec)
    with Queue(store, Limits(concurrency=1), registry=tasks) as queue:
        queue.enqueue(upload, "data")
        queue.run(until_idle=True)
        [dead] = store.list_dead_tasks()
    assert runs == ["data"] * (1 + max_retries)
    assert (dead.context["args"], dead.error_class) == (["data"], "KeyError")


@pytest.mark.parametrize("shortage_begins", ["before the claim", "during the run"])
def test_a_task_that_never_fits_stops_one_worker_at_most(open_store, shortage_begins, monkeypatch):
    """The worker that stops leaves the task whole. The next one gives it up."""
    monkeypatch.setattr("lychgate.queue.worker.ERROR_PAUSE_S", 0.001)
    tasks, clock, is_short, stops = Registry(), ManualClock(), [], 0

    class NeverFits(records.JsonCodec):
        def dumps(self, value):
            if is_short and "args" in value:
                clock.move(10)
                raise MemoryError
            return super().dumps(value)

    upload = tasks.task(name="upload")(lambda data: is_short.append(True) or 1 / 0)
    with Queue(open_store(NeverFits()), registry=tasks) as queue:
        queue.enqueue(upload, "data")
    if shortage_begins == "before the claim":
        is_short.append(True)

    for _ in range(2):
        store = open_store(NeverFits())
        with Queue(store, Limits(concurrency=1), registry=tasks, clock=clock) as queue:
            try:
                queue.run(until_idle=True)
            except StoreUnavailable as error:
                assert "too little memory" in str(error) and store.list_dead_tasks() == []
                stops += 1
            waiting, dead = queue.depth().waiting, store.list_dead_tasks()

    assert (waiting, len(dead)) == (0, 1)
    assert stops == (0 if shortage_begins == "before the claim" and isinstance(store, Disk) else 1)


def test_no_stored_task_beyond_the_limit_ends_the_worker(tmp_path):
    """A release with other limits may have stored it. It runs if Python can read it."""
    runs = set()
    tasks = Registry()
    tasks.task(name="fail", max_retries=0)(lambda levels, value: runs.add(levels) or 1 / 0)

    with Disk(tmp_path) as disk:
        disk.add_task(None)
    [log] = (path for path in tmp_path.iterdir() if b"add:" in path.read_bytes())
    job = b'{"task":"fail","args":[%d,%b],"kwargs":{},"enqueued_at":1,"attempts":0,"crashes":0}'
    depths = [200, *range(480, 500), *range(970, 1000), 5000]
    jobs = [job % (levels, b"[" * levels + b"]" * levels) for levels in depths]
    log.write_bytes(b"".join(seal(b"add:%d:0:%b" % numbered) for numbered in enumerate(jobs)))

    disk = Disk(tmp_path)
    with Queue(disk, registry=tasks) as queue:
        queue.run(until_idle=True)
        assert len(disk.list_dead_tasks()) == len(depths)
    assert runs >= {200, 480, 490}


def test_a_refused_message_costs_no_argument(tmp_path):
    class AsciiOnly(Disk):
        def add_dead_task(self, task_id, context, exception, task_class, attempts):
            str(exception).encode("ascii")
            super().add_dead_task(task_id, context, exception, task_class, attempts)

    tasks = Registry()
    parse = tasks.task(name="parse", max_retries=0)(lambda text: int(text))
    disk = AsciiOnly(tmp_path)
    with Queue(disk, Limits(store_timeout=1), registry=tasks) as queue:
        queue.enqueue(parse, "é")
        queue.run(until_idle=True)
        [dead] = disk.list_dead_tasks()
    assert (dead.context["args"], dead.error_class) == (["é"], "ValueError")


def test_an_enqueue_without_a_thread_says_that_the_task_may_be_stored(tmp_path):
    class Scarce(OsThreads):
        def start(self, function, name):
            raise RuntimeError("can't start new thread")

    tasks, work = declare_failing([])
    with Queue(Disk(tmp_path, fsync_frequency=1), registry=tasks, threads=Scarce()) as queue:
        with pytest.raises(NoThread, match="may be stored") as raised:
            queue.enqueue(work, 1)
        assert not raised.value.definite and queue.depth().waiting == 1


WITHOUT_THREADS = """
import asyncio, threading
from lychgate import NoThread, aio, task
from lychgate.testing import Memory

async def main():
    try:
        await aio.Queue(Memory()).enqueue(task(name="work")(lambda: None))
    except NoThread as error:
        print(error.definite)

threading.stack_size(2**60)
asyncio.run(main())
"""


def test_an_asynchronous_enqueue_without_a_thread():
    ran = subprocess.run([sys.executable, "-c", WITHOUT_THREADS], capture_output=True, text=True)
    assert (ran.stdout, ran.stderr) == ("False\n", "")
