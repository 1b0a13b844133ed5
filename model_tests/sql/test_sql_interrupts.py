"""An interrupt such as Ctrl-C may arrive anywhere in a call, and costs no place and no lock."""

from __future__ import annotations

import gc
import sys
import threading
import time
import weakref
from collections.abc import Callable
from contextlib import suppress
from itertools import count

import pytest

from lychgate import Sql, SqlError
from model_tests.harness.profiles import sweep_stride

pytestmark = [
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),
    pytest.mark.filterwarnings("ignore::ResourceWarning"),
]

LOCK_A_ROW = "UPDATE lychgate_schema SET version = version"


class Alarm(BaseException):
    """This stands for an exception that a signal handler raises."""


@pytest.fixture
def kept():
    """Yield a list for exceptions, and collect them while this file's filters of warnings hold."""
    exceptions = []
    yield exceptions
    exceptions.clear()
    gc.collect()


def interrupt(call: Callable[[], object], place: int, kept: list[BaseException]) -> bool:
    """Raise `Alarm` where a handler could run, in any module. Return False if `call` ends first.

    The exception stays in `kept`, as it does in a shell, so that the collector cleans nothing up.
    """
    seen = count()

    def hook(frame, event, argument):
        # Python 3.15 reports the return of a lock's `__enter__`, but runs no handler there.
        if event == "call" or (event == "c_return" and argument.__name__ != "__enter__"):
            if next(seen) == place:
                raise Alarm

    try:
        sys.setprofile(hook)
        call()
    except Alarm as alarm:
        sys.setprofile(None)
        kept.append(alarm)
    finally:
        sys.setprofile(None)
    return next(seen) > place


def write(backend: Sql, then: Callable[[], object] = lambda: None) -> None:
    backend._pool.transact("test", lambda db: (db.change(LOCK_A_ROW), then()))


def write_in_thread(backend: Sql) -> bool:
    done = []
    thread = threading.Thread(target=lambda: write(backend, lambda: done.append(1)), daemon=True)
    thread.start()
    thread.join(60)
    return bool(done)


def alarm() -> None:
    raise Alarm


@pytest.mark.parametrize("is_connected", [True, False], ids=["connected", "connecting"])
def test_everybody_can_write_after_an_interrupt(url, is_connected, kept):
    is_slow = not is_connected and not url.startswith("sqlite")  # A login has thousands of places.
    with Sql(url, pool_size=1) as backend, Sql(url) as other:
        for place in count(step=sweep_stride() * (13 if is_slow else 1)):
            if not is_connected:
                backend._pool.close_idle()
                other._pool.close_idle()
            if not interrupt(lambda: write(backend), place, kept):
                break
            assert write_in_thread(other), f"the database stays locked after place {place}"
            assert write_in_thread(backend), f"the pool is blocked after place {place}"
            assert backend.stats()["connections"] == 1
    assert place > 40


def test_a_second_interrupt_leaves_no_transaction_open(url, kept):
    with Sql(url, pool_size=1) as backend, Sql(url) as other:
        for place in count(step=sweep_stride()):
            write(backend)
            if not interrupt(lambda: write(backend, then=alarm), place, kept):
                break
            assert write_in_thread(other), f"the database stays locked after place {place}"
            assert write_in_thread(backend), f"the pool is blocked after place {place}"
    assert place > 40


def test_the_next_call_tidies_up_if_interrupts_prevent_all_clean_up(url, monkeypatch):
    with Sql(url, pool_size=1) as backend:
        with monkeypatch.context() as patch, pytest.raises(Alarm):
            patch.setattr(backend._pool, "_give", alarm)
            write(backend, then=alarm)
        assert write_in_thread(backend)


def test_a_call_that_nobody_wakes_does_not_wait_until_its_deadline(sqlite_url, monkeypatch):
    with Sql(sqlite_url) as backend:
        pool, waits = backend._pool, []
        pool.driver.deadline = 3.0
        wait = pool._free.wait
        monkeypatch.setattr(pool._free, "wait", lambda limit: waits.append(limit) or wait(limit))
        monkeypatch.setattr(pool._free, "notify_all", lambda: None)
        waiter = threading.Thread(target=write, args=(backend,))

        def let_it_wait():
            waiter.start()
            while not waits:
                time.sleep(0.001)

        write(backend, then=let_it_wait)
        waiter.join()
        assert max(waits) < pool.driver.deadline / 2


def test_the_next_call_frees_what_an_interrupted_connect_owns(sqlite_url, monkeypatch):
    owned = weakref.WeakSet()

    def connect():
        lock = threading.Event()
        owned.add(lock)
        alarm()

    with Sql(sqlite_url) as backend:
        with monkeypatch.context() as patch, pytest.raises(Alarm) as raised:
            patch.setattr(backend._pool.driver, "connect", connect)
            patch.setattr(backend._pool, "_give", alarm)
            write(backend)
        assert raised.value.__context__ is not None and len(owned) == 1

        write(backend)
        assert not owned


def test_a_call_that_waits_for_a_place_can_be_interrupted(sqlite_url, kept, monkeypatch):
    monkeypatch.setattr("lychgate.sql.pool._LOOKS", 1)  # Each further look has the same places.
    with Sql(sqlite_url) as backend:
        backend._pool.driver.deadline = 0.001

        def wait_in_vain():
            with suppress(SqlError):
                write(backend)

        for place in count():
            if not backend._pool.transact("test", lambda db: interrupt(wait_in_vain, place, kept)):
                break
            assert write_in_thread(backend), f"the pool is blocked after place {place}"
    assert place > 40
