"""The suite uses a plain store as its user does: with coroutines, and again after an error."""

import asyncio
import re
import sqlite3
from pathlib import Path

import pytest

from examples.plain_sqlite import Fifo, KeyValue
from lychgate_conformance import Options, Target, run
from lychgate_conformance.adapter.plain_store import Queue, wrapped
from lychgate_conformance.contract.scenario import scenario
from lychgate_conformance.errors import AdapterError
from lychgate_conformance.execution.running import run_scenario
from lychgate_conformance.mutants import catalogue
from lychgate_conformance.report.text import as_text
from lychgate_conformance.suite import opened
from lychgate_selftest.stores.queues import SegmentQueue
from model_tests.harness.needs import needs_injector


def with_coroutines(store, *names):
    """Return a class whose methods are coroutines, and work only in the loop of the first call."""

    def coroutine(name):
        async def method(self, *arguments):
            loop = asyncio.get_running_loop()
            assert vars(self).setdefault("loop", loop) is loop
            await asyncio.sleep(0)
            return getattr(store, name)(self, *arguments)

        return method

    return type(store.__name__, (store,), {name: coroutine(name) for name in names})


AsyncFifo = with_coroutines(Fifo, "push", "pop", "close")
AsyncKeyValue = with_coroutines(KeyValue, "put", "get", "delete", "list", "close")


async def open_fifo(path):
    return AsyncFifo(path)


@pytest.mark.parametrize("store", [AsyncFifo, AsyncKeyValue, open_fifo, wrapped(Queue, open_fifo)])
def test_a_plain_store_may_have_coroutines(store):
    report = run(Target(store), Options(["calls"], "task:a task:b pending done:a exit"))
    assert report.exit_code == 0, as_text(report)
    assert re.findall(r"\w+_tasks?\b", as_text(report)) == []


def test_a_plain_store_with_coroutines_gets_no_threads():
    report = run(Target(AsyncKeyValue, {"multi_thread": True}), Options(["threads"]))
    assert report.exit_code == 2 and "lacks the feature parallel" in as_text(report)


async def open_plain_fifo(path):
    return Fifo(path)


def test_a_plain_store_whose_factory_is_a_coroutine_gets_no_threads_either():
    report = run(
        Target(wrapped(Queue, open_plain_fifo), {"multi_thread": True}), Options(["threads"])
    )
    assert report.exit_code == 2 and "lacks the feature parallel" in as_text(report)


def test_a_store_that_a_coroutine_opens_keeps_the_capabilities_of_its_class():
    with opened(Target(open_fifo)) as backend:
        assert backend.capabilities.is_plain_queue and backend.capabilities.survives_host_crash


def test_a_coroutine_that_cannot_open_its_store_is_named():
    async def fails(path):
        raise OSError("no room")

    with pytest.raises(AdapterError, match="cannot open and close a new store: OSError: no room"):
        run(Target(fails), Options(["calls"], "add-task"))


class WritesTimesLikeJavaScript(Fifo):
    def push(self, text):
        super().push(re.sub(r"\.0]$", "]", text))


def test_a_whole_due_time_may_come_back_as_an_integer():
    report = run(Target(WritesTimesLikeJavaScript), Options(["calls"], "task:a task:b done"))
    assert report.exit_code == 0, as_text(report)


class LastInFirstOut(SegmentQueue):
    def load(self):
        super().load()
        self.items.reverse()


class RepeatsWhenEmpty(SegmentQueue):
    last = None

    def pop(self):
        self.last = super().pop() or self.last
        return self.last


@pytest.mark.parametrize(
    ("store", "calls", "text"),
    [
        (LastInFirstOut, "task:a task:b exit done", "'a#1' is lost or stuck"),
        (LastInFirstOut, "task:a task:b", "'b#2' comes out before an older one"),
        (RepeatsWhenEmpty, "task:a done done", "'a#1' is there, although it was removed"),
    ],
)
def test_each_pop_returns_the_oldest_item_or_none(store, calls, text):
    [finding] = run(Target(store), Options(["calls"], calls, shrinks=False)).findings
    assert text in finding.text


def test_a_history_has_no_due_time_because_push_takes_none():
    options = Options(["calls"], "task:a,publish_at=null task:b,publish_at=past", shrinks=False)
    text = as_text(run(Target(LastInFirstOut), options))
    assert "push('a#1')" in text and "push('b#2')" in text


class EmptiesItsFileFirst(SegmentQueue):
    def push(self, text):
        for segment in self.segments:
            file = self.segment(segment)
            content = file.read_bytes()
            file.write_bytes(content)
        super().push(text)


@needs_injector
def test_the_item_of_a_killed_push_is_not_blamed_because_it_may_be_missing():
    options = Options(["kill"], "task:a | task:e |", shrinks=False)
    findings = run(Target(EmptiesItsFileFirst), options).findings
    assert {finding.text for finding in findings} == {"the item 'a#1' is lost"}


def test_several_processes_may_share_a_plain_queue():
    target = Target(Fifo, {"multi_process": True})
    report = run(target, Options(["calls"], "open 2/task:a task:b done 2/done done"))
    assert report.exit_code == 0, as_text(report)


@needs_injector
@pytest.mark.parametrize(
    ("mutant", "name", "title"),
    [
        ("items-popped-at-once", "remove-task", "kill pop lost"),
        ("keys-deleted-first", "add-task-again", "kill put lost"),
    ],
)
def test_a_report_on_a_plain_store_has_the_names_of_its_methods(mutant, name, title):
    with catalogue()[mutant].running() as store:
        report = run(Target(store), Options(["kill"], name, fail_fast=True, shrinks=False))
    assert title in as_text(report)
    assert re.findall(r"\w+_tasks?\b", as_text(report)) == []


def test_a_scenario_that_would_call_no_method_is_left_out():
    report = run(Target(KeyValue), Options(["calls"], "add-task,add-dead"))
    assert report.exit_code == 0 and re.search(r"not run: +add-dead", as_text(report))


@needs_injector
def test_the_faults_in_open_go_to_the_queue_and_not_to_its_wrapper():
    class Quiet(SegmentQueue):
        def __init__(self, path):
            self.folder = Path(path)
            self.folder.mkdir(exist_ok=True)
            self.is_current = False

    with opened(Target(Quiet)) as backend:
        calls = run_scenario(backend, scenario("task:a exit | open |")).system_calls
    assert {call.path for call in calls if "p-store" in call.path} == {"store/p-store"}


class Cached(Fifo):
    """Changes its list in memory before its file, and does not undo that after an error."""

    def __init__(self, path):
        super().__init__(path)
        rows = self.db.execute("SELECT value FROM items ORDER BY place")
        self.items = [value for (value,) in rows]

    def push(self, value):
        self.items.append(value)
        super().push(value)

    def pop(self):
        value = self.items.pop(0)
        super().pop()
        return value


class Refusing(Cached):
    """Is correct, because it refuses all calls after an error."""

    is_broken = False

    def change(self, statement, *values):
        if self.is_broken:
            raise OSError("open the queue again")
        self.is_broken = True
        rows = super().change(statement, *values)
        self.is_broken = False
        return rows


class SeemsEmpty(Fifo):
    """Keeps its file right, but says after an error that it has no items."""

    is_broken = False

    def change(self, statement, *values):
        try:
            return super().change(statement, *values)
        except (OSError, sqlite3.Error):
            self.is_broken = True
            raise

    def pop(self):
        return None if self.is_broken else super().pop()


@pytest.mark.slow
@needs_injector
@pytest.mark.parametrize(
    ("store", "effects"),
    [
        pytest.param(Fifo, set(), marks=pytest.mark.weekly),
        (Refusing, set()),
        (Cached, {"lost", "came-back"}),
        pytest.param(SeemsEmpty, {"lost"}, marks=pytest.mark.weekly),
    ],
)
def test_a_queue_may_refuse_calls_after_an_error_but_not_go_wrong(store, effects):
    report = run(Target(store), Options(["error"], "only-add-task,only-remove-task", shrinks=False))
    found = {title.effect for finding in report.findings for title in finding.signatures}
    assert (found, report.exit_code) == (effects, 1 if effects else 0), as_text(report)


def test_a_queue_without_fsyncs_must_still_pop_its_items():
    class StuckAfterAPush(Fifo):
        capabilities = {"survives_host_crash": True, "fsync_policy": "never"}

        def push(self, text):
            super().push(text)
            self.pop = lambda: None

    report = run(Target(StuckAfterAPush), Options(["calls"], "task:a done:a"))
    assert "is lost or stuck" in " ".join(as_text(report).split())


@pytest.mark.parametrize("store", [Fifo, KeyValue])
def test_a_plain_store_may_own_its_tasks(store):
    owner = type("Owner", (store,), {"capabilities": {"pending_scope": "owned_all"}})
    assert run(Target(owner), Options(["calls"], "remove-task")).exit_code == 0
