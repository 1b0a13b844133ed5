"""Test the order of the steps of `lychgate dead retry`, its snapshot, and its exits (U4, U8)."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from datetime import date
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lychgate import Codec, DeadTask, Disk, Queue, Registry, Sql, Undecodable, configure
from lychgate.disk.format import dead_line, parse_dead
from lychgate.records import JSON
from lychgate_tools.cli import main
from lychgate_tools.operate.dead import retry as retry_module
from lychgate_tools.operate.dead.app import load_codec
from lychgate_tools.operate.dead.records import (
    AS_STORED,
    BadRecord,
    DeadRecord,
    Filter,
    Json,
    Ref,
    cursor_of,
    digest_of_dead,
    from_export,
    key_of,
    parse_cursor,
    to_export,
)
from lychgate_tools.operate.dead.retry import Retry, groups
from lychgate_tools.ui import ExitCode
from tools import dead_stores
from tools.dead_stores import add_dead, backend, dead_ids, job, make, opened


@pytest.fixture(params=dead_stores.KINDS)
def target(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    return make(request.param, tmp_path)


def pending(target: str) -> dict[object, object]:
    """Return the first argument of each waiting task, by the id of the dead task that
    it retries.
    """
    with backend(target) as worker:
        found = [task for _, task, _ in worker.pending_tasks()]
    return {task["retry_of"]: task["args"][0] for task in found if isinstance(task, dict)}


def test_all_come_back_under_fresh_ids(target: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Each new task links to the old id and starts at attempt 1.

    An unreadable one stays dead (U8).
    """
    add_dead(target, "a", "b", "a")
    with backend(target) as worker:
        worker.add_dead_task("raw", Undecodable("pickle", b"\0"), "no", "T", 1)
    capsys.readouterr()
    assert main(["dead", "retry", target, "--all", "--json"]) == ExitCode.SHORT
    lines = {it["task_id"]: it for it in map(json.loads, capsys.readouterr().out.splitlines())}
    assert set(lines) == {"a", "b", "raw"} and lines["raw"]["fresh_id"] is None
    assert dead_ids(target) == ["raw"]
    assert pending(target) == {"a": "a", "b": "b"}


def test_only_what_is_named(target: str) -> None:
    """Tasks are chosen by id, or by a filter on an id's newest record.

    A dry run changes nothing (U8).
    """
    add_dead(target, "a", "b", "c")
    add_dead(target, "c", error=TimeoutError())
    assert main(["dead", "retry", target, "--error", "TimeoutError", "--dry-run"]) == ExitCode.OK
    assert dead_ids(target) == ["a", "b", "c", "c"]
    assert main(["dead", "retry", target, "--error", "TimeoutError"]) == ExitCode.OK
    assert main(["dead", "retry", target, "b", "nobody"]) == ExitCode.SHORT
    assert dead_ids(target) == ["a"]
    assert pending(target) == {"c": "c", "b": "b"}


def test_a_worker_runs_what_came_back(target: str) -> None:
    """The command stores a task in the same form as `Queue.retry_dead` does (U8)."""
    registry, ran = Registry(), []

    @registry.task(name="shop.send")
    def send(what: str) -> None:
        ran.append(what)

    add_dead(target, "a", "b")
    assert main(["dead", "retry", target, "--all"]) == ExitCode.OK
    is_sql = "://" in target
    worker = configure("sql", url=target) if is_sql else configure("disk", path=target)
    with Queue(worker, registry=registry) as queue:
        queue.run(until_idle=True)
    assert sorted(ran) == ["a", "b"]


def test_each_distinct_record_of_an_id_gets_a_successor(target: str) -> None:
    """A record that was written twice runs once, and another task with its id is not lost (U8)."""
    with backend(target) as worker:
        for amount in (10, 25, 10):
            worker.add_dead_task("a", job("book", amount), "no", "book", 1)
    assert main(["dead", "retry", target, "--all"]) == ExitCode.OK
    with backend(target) as worker:
        jobs: list[Any] = [task for _, task, _ in worker.pending_tasks()]
    assert sorted(task["args"] for task in jobs) == [[10], [25]] and dead_ids(target) == []


def test_the_command_and_a_queue_choose_the_same_id(
    target: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """A task can therefore use its id as an idempotency key, also after a retry (U8)."""
    registry = Registry()
    registry.task(name="shop.send")(lambda what: None)
    add_dead(target, "a")
    capsys.readouterr()
    assert main(["dead", "retry", target, "--all", "--json"]) == ExitCode.OK
    add_dead(target, "a")  # The second operator has read the record before the first removed it.
    with Queue(backend(target), registry=registry) as queue:
        assert queue.retry_dead("a") == json.loads(capsys.readouterr().out)["fresh_id"]
    with backend(target) as worker:
        assert len(worker.pending_tasks()) == 1


def test_wal_files_of_dead_workers_are_left_alone(tmp_path: Path) -> None:
    """They belong to the next worker, which may start while the command runs (W2)."""
    target = make("disk", tmp_path)
    add_dead(target, "a")
    with Disk(target) as disk:
        disk.add_task("orphan")
    orphan = [path.name for path in Path(target).glob("deferred-0-*")]
    assert main(["dead", "retry", target, "--all"]) == ExitCode.OK
    assert orphan[0] in [path.name for path in Path(target).glob("deferred-0-*")]
    with Disk(target) as disk:
        assert len(disk.pending_tasks()) == 2


SHOP = """
import json
from datetime import date

class Days:
    name = "days"
    def dumps(self, value):
        return json.dumps(value, default=lambda day: {"day": day.isoformat()}).encode()
    def loads(self, data):
        return json.loads(data, object_hook=lambda it: date.fromisoformat(it["day"])
                          if "day" in it else it)

codec = Days()
"""


def test_a_codec_of_the_program(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The command imports the codec from the working directory, and says so if it is missing.

    See requirement U8.
    """
    (tmp_path / "bookings.py").write_text(SHOP, encoding="utf-8")
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    codec = load_codec("bookings:codec")
    for kind in dead_stores.KINDS:
        target = make(kind, tmp_path)
        day = date(2026, 12, 24)

        def opened_with_codec(place: str = target) -> Disk | Sql:
            return Sql(place, codec=codec) if "://" in place else Disk(place, codec=codec)

        with opened_with_codec() as worker:
            worker.add_dead_task("a", job("book", day), "no", "book", 1)
        assert main(["dead", "retry", target, "--all"]) == ExitCode.SHORT
        assert "--app" in capsys.readouterr().err
        assert main(["dead", "find", target, "date(2026, 12, 24)", "--app", "bookings"]) == 0
        assert "book" in capsys.readouterr().out
        assert main(["dead", "retry", target, "--all", "--app", "bookings"]) == ExitCode.OK
        with opened_with_codec() as worker:
            ((_, task, _),) = worker.pending_tasks()
        assert isinstance(task, dict) and task["args"] == [day]
    for wrong in ("nowhere", "bookings:nothing", "bookings:SHOP", "bookings:date"):
        assert main(["dead", "retry", target, "--all", "--app", wrong]) == ExitCode.USAGE


class Told:
    """This fake store records its calls, and raises at a chosen one."""

    shown = pasted = "told"
    damaged = 0

    def __init__(self, count: int, stop_at: int = -1, stop: type[BaseException] = OSError) -> None:
        self.records_ = [self._record(n) for n in range(count)]
        self.calls: list[str] = []
        self._stop_at, self._stop = stop_at, stop

    def _record(self, n: int) -> DeadRecord:
        dead = DeadTask(str(n), "t", 1, Json(JSON.dumps(job("t", n))), "E", "m", float(n))
        return DeadRecord(dead, Ref(b"%d" % n, n, 0))

    def records(self) -> Iterator[DeadRecord]:
        return iter(self.records_)

    def load(self, ref: Ref) -> DeadRecord | None:
        return self.records_[ref.place]

    def remove(self, refs: Sequence[Ref]) -> int:
        self.calls.append("remove " + " ".join(str(ref.place) for ref in refs))
        return len(refs)

    def add_task(self, codec: Codec, task_id: str, job: object) -> None:
        assert isinstance(job, dict)
        if job["retry_of"] == str(self._stop_at):
            raise self._stop
        self.calls.append(f"add {job['retry_of']}")

    def sync(self) -> None:
        self.calls.append("sync")

    def check(self, dead: DeadTask) -> None: ...
    def restore(self, batch: Sequence[DeadTask]) -> None: ...
    def verify(self) -> Iterator[BadRecord]:
        return iter(())

    def close(self) -> None: ...


def run(store: Told, rate: float | None = None) -> Retry:
    work = Retry(store, JSON, rate, lambda *told: None)
    work.run(groups(store, Filter(), frozenset()))
    return work


def test_the_order_of_the_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    """The command adds a batch, syncs it, and only then removes its dead tasks (U4)."""
    monkeypatch.setattr(retry_module, "BATCH_MIN", 2)
    store = Told(3)
    assert run(store).tally.requeued == 3
    assert store.calls == ["add 0", "add 1", "sync", "remove 0 1", "add 2", "sync", "remove 2"]


@pytest.mark.parametrize("stop", [KeyboardInterrupt, OSError])
def test_the_current_batch_is_finished(stop: type[BaseException]) -> None:
    """After an interrupt or an error, no task is both waiting and dead (U4)."""
    store = Told(5, stop_at=3, stop=stop)
    with pytest.raises(stop):
        run(store)
    assert store.calls == ["add 0", "add 1", "add 2", "sync", "remove 0 1 2"]


@pytest.mark.parametrize("after", range(9))
def test_killed_anywhere(target: str, after: int) -> None:
    """After a kill before or after any call, each task is dead or waiting, and at worst both.

    See requirement U4.
    """
    add_dead(target, "a", "b", "c")
    child = os.fork()
    if child == 0:
        _retry_and_die(target, after)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 9
    assert set(dead_ids(target)) | set(pending(target)) == {"a", "b", "c"}


def _retry_and_die(target: str, after: int) -> None:
    left = after

    def dying(call: Callable[..., Any]) -> Callable[..., Any]:
        def wrapped(*args: object) -> object:
            nonlocal left
            for done in (False, True):
                if left == 0:
                    os._exit(9)
                left -= 1
                if not done:
                    result = call(*args)
            return result

        return wrapped

    retry_module.BATCH_MIN = 2
    with opened(target) as store:
        for name in ("add_task", "sync", "remove"):
            setattr(store, name, dying(getattr(store, name)))
        Retry(store, JSON, None, lambda *told: None).run(groups(store, Filter(), frozenset()))
    os._exit(0)


def test_an_interrupt_of_the_command(target: str) -> None:
    """Ctrl-C finishes the current batch and says so, and no task is both waiting and dead (U4)."""
    names = [f"t{n:02}" for n in range(40)]
    add_dead(target, *names)
    command = [sys.executable, "-m", "lychgate_tools.cli", "dead", "retry", target, "--all"]
    with subprocess.Popen(
        [*command, "--rate", "20", "--json"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env={**os.environ, "PYTHONUNBUFFERED": "1"},
    ) as child:
        assert child.stdout is not None and child.stderr is not None
        child.stdout.readline()
        child.send_signal(signal.SIGINT)
        err = child.stderr.read()
    assert child.returncode == ExitCode.INTERRUPTED and "Traceback" not in err
    assert err.splitlines()[-1] == "lychgate: interrupted"
    dead, live = dead_ids(target), set(pending(target))
    assert live and sorted([*dead, *map(str, live)]) == names


def test_what_cannot_be_removed_is_counted() -> None:
    """Such a task is both waiting and dead, which the operator must know before trying again.

    See requirements U4 and F2.
    """

    class Stuck(Told):
        def remove(self, refs: Sequence[Ref]) -> int:
            raise OSError

    store = Stuck(2)
    work = Retry(store, JSON, None, lambda *told: None)
    with pytest.raises(OSError):
        work.run(groups(store, Filter(), frozenset()))
    assert (work.tally.requeued, work.tally.left) == (0, 2)


def test_a_rate_is_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    """The test moves the clock. With a rate limit, a batch holds the tasks of two seconds (U8)."""
    now, starts = [100.0], []

    class Clock:
        monotonic = staticmethod(lambda: now[0])
        time = staticmethod(lambda: now[0])

        @staticmethod
        def sleep(seconds: float, bell: object = None) -> None:
            now[0] += seconds
            starts.append(now[0])

    monkeypatch.setattr(retry_module, "time", Clock)
    store = Told(6)
    run(store, rate=2.0)
    assert starts == [100.0, 100.5, 101.0, 101.5, 102.0, 102.5]
    assert store.calls.count("sync") == 2


def test_a_later_task_is_not_touched(target: str) -> None:
    """A record that was added after the snapshot stays, even if it has the same id (U8)."""
    add_dead(target, "a")
    with opened(target) as store:
        chosen = groups(store, Filter(), frozenset())
        add_dead(target, "b", "a")
        work = Retry(store, JSON, None, lambda *told: None)
        work.run(chosen)
    assert dead_ids(target) == ["b", "a"]


def test_what_somebody_else_removed_is_counted(target: str) -> None:
    """The command skips such a task if it can tell.

    Otherwise it warns that it may run twice (U8).
    """
    add_dead(target, "a", "b")
    with opened(target) as store:
        chosen = groups(store, Filter(), frozenset())
        with backend(target) as worker:
            worker.remove_dead_tasks(["a"])
        work = Retry(store, JSON, None, lambda *told: None)
        work.run(chosen)
        assert work.tally.gone + work.tally.twice == 1
    assert dead_ids(target) == []


texts = st.text(max_size=6)
values = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False)
    | texts,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(texts, inner, max_size=3),
    max_leaves=6,
)
contexts = st.builds(
    Undecodable, st.sampled_from(["", "pickle", "json"]), st.binary(max_size=9)
) | values.map(lambda value: Json(JSON.dumps(value)))


@given(
    st.text(min_size=1, max_size=6),
    texts,
    st.integers(0, 2**70),
    contexts,
    st.floats(-1e12, 1e12),
    st.none() | st.floats(0, 1e12),
)
def test_a_line_of_an_export_is_the_record(
    task_id: str, text: str, attempts: int, context: object, failed_at: float, since: float | None
) -> None:
    """Any record that the engine can store survives export and import byte for byte (D25, D30)."""
    dead = DeadTask(task_id, text, attempts, context, text, text, failed_at, since)
    body = dead_line(AS_STORED, dead)[9:-1]
    stored = parse_dead(AS_STORED, body)
    assert stored is not None
    again = from_export(json.dumps(to_export(stored)))
    assert again == stored and digest_of_dead(again) == digest_of_dead(stored)
    record = DeadRecord(stored, Ref(digest_of_dead(stored), 0, 0))
    assert parse_cursor(cursor_of(record)) == key_of(record)
