"""Two programs over the SQL backend, for `./dev soak` and tests: a worker, and a producer.

    python -m dev.soak.worker run LOG
    python -m dev.soak.worker enqueue FIRST TASKS FAILING SEED

LYCHGATE_SQL_URL names the database: other users of a machine can read a command line.

The worker runs until SIGTERM. It says `up` when it takes tasks, and at its end, as JSON, what the
queue counted. Every run of a task appends a line to LOG: the task's number, this process, and
whether it came before its time. The producer is like a web server: it runs no task, and has default
options and limits.
"""

from __future__ import annotations

import json
import logging
import os
import random
import signal
import sys
import threading
import time

from lychgate import Limits, Queue, Registry, Sql

TASKS = Registry()
CONCURRENCY = 8
PRODUCERS = 2
_DELAY_S = 5.0
"""Delayed tasks are due within so many seconds of their enqueue."""
_log = -1


@TASKS.task(name="note")
def note(number: int, due: float | None) -> None:
    """Done: one line, written at once."""
    is_early = due is not None and time.time() < due
    os.write(_log, f"{number} {os.getpid()} {'early' if is_early else 'ok'}\n".encode())


@TASKS.task(name="fail", retry_in={ValueError: 0.05}, max_retries=1)
def fail(number: int) -> None:
    """Fails twice, and is dead."""
    raise ValueError(number)


def open_worker(url: str) -> Sql:
    """Quick to notice the dead, and patient with those that die."""
    return Sql(
        url,
        batch_size=50,
        claim_interval=0.05,
        heartbeat_interval=0.4,
        stale_threshold=2.0,
        claims_max=1000,
    )


def _say_up() -> None:
    """Once SIGTERM is a graceful stop: before that it would be a kill."""
    while signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
        time.sleep(0.005)
    print("up", flush=True)


def enqueue(url: str, first: int, tasks: int, failing: int, seed: int) -> None:
    """This producer's share of the tasks: half of them delayed, the first `failing` fail."""
    chance = random.Random(seed + first)
    with Queue(Sql(url), registry=TASKS) as queue:
        for number in range(first, tasks, PRODUCERS):
            if number < failing:
                queue.enqueue(fail, number)
            elif chance.random() < 0.5:
                due = time.time() + chance.uniform(0.5, _DELAY_S)
                queue.enqueue(note, number, due, delay_until=due)
            else:
                queue.enqueue(note, number, None)


def work(url: str, log: str) -> None:
    """Run tasks."""
    global _log
    _log = os.open(log, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    logging.disable(logging.CRITICAL)
    limits = Limits(concurrency=CONCURRENCY, grace=5.0)
    with Queue(open_worker(url), limits, registry=TASKS) as queue:
        threading.Thread(target=_say_up, daemon=True).start()
        queue.run()
        print(json.dumps(queue.stats()))


if __name__ == "__main__":
    place, (role, *words) = os.environ["LYCHGATE_SQL_URL"], sys.argv[1:]
    if role == "run":
        work(place, *words)
    else:
        enqueue(place, *map(int, words))
