"""Runs one worker of a soak, as `soak_worker JOURNAL NAME`, and defines its task.

LYCHGATE_SQL_URL names the database, because other users of a machine can read a command line.
SIGUSR1 makes the worker drop all its connections, whatever they are doing.
"""

from __future__ import annotations

import logging
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import TypeVar

from lychgate import Limits, Queue, Registry, Sql, current
from lychgate.clock import SystemClock
from model_tests.harness.events import Began, Ended, Heard, Silent, Started, Stopped
from model_tests.sql.soak_journal import LEASE_S, Journal

T = TypeVar("T")

TASKS = Registry()
LIMITS = Limits(concurrency=4, grace=0.2, max_crashes=2)
MAX_RETRIES, RETRY_S = 2, 0.3


class Recorder(SystemClock, threading.local):
    """This clock of the worker remembers its last two readings in each thread."""

    readings = (0.0, 0.0)

    def elapsed(self) -> float:
        self.readings = (self.readings[1], super().elapsed())
        return self.readings[1]


_clock = Recorder()
_runs = count(os.getpid() * 10**6)


@TASKS.task(name="act", max_retries=MAX_RETRIES, retry_in={ValueError: RETRY_S})
def act(label: str, seconds: float, failures: int, kills: bool) -> None:
    """Sleep, and then kill the worker, or fail in the first attempts, or succeed."""
    journal, name, run, this = Journal(Path(sys.argv[1])), sys.argv[2], next(_runs), current()
    assert this is not None
    # A run begins when the worker looks at its lease, which is the last reading but one. No
    # worker can prevent a SIGSTOP between that moment and this line.
    journal.record(Began(label, name, this.attempt, run), at=_clock.readings[0])
    journal.note("Id", task_id=this.task_id, task=label)
    time.sleep(seconds)
    if kills:
        os.kill(os.getpid(), signal.SIGKILL)
    fails = this.attempt <= failures
    journal.record(Ended(run, fails, RETRY_S))
    if fails:
        raise ValueError(label)


def _drop_connections(*_: object) -> None:
    for fd in os.listdir("/proc/self/fd"):
        with suppress(OSError):  # Most descriptors are not sockets.
            connection = socket.socket(fileno=int(fd))
            try:
                connection.shutdown(socket.SHUT_RDWR)
            finally:
                connection.detach()


def work(url: str, journal: Journal, name: str) -> None:
    """Run tasks until SIGTERM."""
    failed: list[str] = []
    has_left = threading.Event()

    def intercept(step: str, transaction: Callable[[], T]) -> T:
        began = time.monotonic()
        if step == "leave" and failed:  # A claim whose result was lost is now interrupted.
            journal.record(Silent(name))
            journal.record(Heard(name))
        try:
            result = transaction()
        except Exception:
            failed.append(step)
            raise
        if step == "heartbeat":
            journal.note("Heartbeat", began, worker=name)
        elif step == "leave":
            has_left.set()
        return result

    backend = Sql(
        url,
        claim_interval=0.05,
        heartbeat_interval=LEASE_S / 5,
        stale_threshold=LEASE_S,
        intercept=intercept,
    )
    journal.record(Started(name))
    Queue(backend, LIMITS, registry=TASKS, clock=_clock).run()
    if has_left.is_set():
        journal.record(Stopped(name))


if __name__ == "__main__":
    logging.disable(logging.CRITICAL)
    signal.signal(signal.SIGUSR1, _drop_connections)
    work(os.environ["LYCHGATE_SQL_URL"], Journal(Path(sys.argv[1])), sys.argv[2])
