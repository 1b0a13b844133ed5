"""Makes a random history with real worker processes on a real database, for the judge (Q10).

A producer enqueues tasks that are delayed, share keys, fail, or kill their worker,
and retries dead tasks. Meanwhile workers are killed, stopped and frozen, and lose their
connections. Afterwards the workers empty the queue, and the judge reads the history.
"""

from __future__ import annotations

import os
import random
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path

from lychgate import NotRetriable, Queue, Sql, SqlError
from lychgate.queue.job import from_json
from lychgate_tools.sql_server import connected
from model_tests.harness import events
from model_tests.harness.queue_history import Rejected
from model_tests.sql.soak_journal import LEASE_S, Journal
from model_tests.sql.soak_worker import LIMITS, MAX_RETRIES, TASKS, act

_PATH = os.pathsep.join(sys.path)
RULES = events.Rules(max_crashes=LIMITS.max_crashes)
DISRUPTIONS = (signal.SIGKILL, signal.SIGSTOP, signal.SIGUSR1, signal.SIGTERM)
DISRUPTION_EVERY_S = 0.7
PATIENCE_S = 120.0
"""After the last disruption, the workers have this many seconds to empty the queue."""

CLOCK_SLACK_S = 0.1
"""The queue converts a time to the database's clock, which it knows only roughly."""


@dataclass(frozen=True, slots=True)
class Plan:
    """Holds the size of one history. The first task kills every worker that runs it."""

    tasks: int = 200
    workers: int = 3
    disruptions: int = 12
    seed: int = 0


class Fleet:
    """Starts the worker processes, and replaces each one that ends."""

    def __init__(self, url: str, journal: Journal, size: int) -> None:
        self._url = url
        self._journal = journal
        self._size = size
        self._numbers = count()
        self._thaw_at: dict[str, float] = {}
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    def keep_up(self, seconds: float) -> None:
        """Replace workers and wake frozen ones for this long."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            for name, process in list(self._processes.items()):
                if process.poll() is not None:
                    self._record_exit(name)
                elif name in self._thaw_at and self._thaw_at[name] <= time.monotonic():
                    del self._thaw_at[name]
                    process.send_signal(signal.SIGCONT)
            while len(self._processes) < self._size:
                name = f"w{next(self._numbers)}"
                self._processes[name] = subprocess.Popen(
                    [
                        sys.executable,
                        "-m",
                        "model_tests.sql.soak_worker",
                        str(self._journal.path),
                        name,
                    ],
                    env={**os.environ, "LYCHGATE_SQL_URL": self._url, "PYTHONPATH": _PATH},
                    stdin=subprocess.DEVNULL,
                )
            time.sleep(0.02)

    def hit(self, chance: random.Random, disruption: signal.Signals) -> None:
        """Send a signal to a worker that has started, and is not frozen."""
        while not (names := self._at_work()):
            self.keep_up(0.1)
        name = chance.choice(names)
        if disruption == signal.SIGTERM:
            self._journal.record(events.Stopping(name, LIMITS.grace))
        elif disruption == signal.SIGSTOP:
            self._thaw_at[name] = time.monotonic() + chance.uniform(0.5, 2.5) * LEASE_S
        self._processes[name].send_signal(disruption)

    def close(self) -> None:
        for process in self._processes.values():
            process.kill()
            process.wait()

    def _at_work(self) -> list[str]:
        said = self._journal.path.read_text("ascii")
        started = [name for name in self._processes if f'"worker": "{name}"' in said]
        return [name for name in started if name not in self._thaw_at]

    def _record_exit(self, name: str) -> None:
        assert self._processes.pop(name).returncode <= 0, f"worker {name} has failed"
        # The server may still commit what the process has sent to it.
        self._journal.record(events.Killed(name), at=time.monotonic() + LEASE_S / 5)


def _produce(queue: Queue, journal: Journal, plan: Plan) -> None:
    chance = random.Random(plan.seed)
    doomed: list[tuple[str, str]] = []
    for number in range(plan.tasks):
        time.sleep(plan.disruptions * DISRUPTION_EVERY_S / plan.tasks)
        label = f"t{number}"
        delay = chance.choice([None, None, chance.uniform(0.2, 1.5)])
        key = chance.choice([None, None, None, None, "k", "l"])
        seconds = chance.choice([0, 0, 0, 0.02, 0.1, 0.5])
        failures = chance.choice([0, 0, 0, 0, 0, 1, MAX_RETRIES + 1])
        due = None if delay is None else time.monotonic() + delay - CLOCK_SLACK_S
        journal.record(events.Enqueuing(label, due, key, MAX_RETRIES))
        with suppress(SqlError):  # The judge knows that such a task may or may not be stored.
            options = queue.options(delay=delay, key=key)
            receipt = options.enqueue(act, label, seconds, failures, kills=number == 0)
            added = getattr(receipt, "added", True)
            journal.record(events.Enqueued(label, None if added else receipt))
            if added:
                journal.note("Id", task_id=receipt, task=label)
            if added and failures > MAX_RETRIES:
                doomed.append((label, receipt))
        if len(doomed) > 3:
            _retry(queue, journal, *doomed.pop(0))


def _retry(queue: Queue, journal: Journal, label: str, task_id: str) -> None:
    journal.record(events.Retrying(label))
    try:
        queue.retry_dead(task_id)
    except NotRetriable:
        journal.record(events.Retried(label, "not dead"))
    except SqlError:
        pass  # The call may still take effect, so it has no end in the history.
    else:
        journal.record(events.Retried(label))


def _rows_in(url: str, table: str) -> int:
    with connected(url) as connection:
        return int(connection.rows(f"SELECT count(*) FROM {table}")[0][0])


def soak(url: str, plan: Plan, path: Path) -> list[events.Event]:
    """Make one history in a database with empty tables."""
    path.touch()
    journal, chance, backend = Journal(path), random.Random(plan.seed), Sql(url)
    with Queue(backend, registry=TASKS) as queue:
        with ThreadPoolExecutor(1) as pool, closing(Fleet(url, journal, plan.workers)) as fleet:
            fleet.hit(chance, signal.SIGCONT)  # This waits for the first worker.
            producer = pool.submit(_produce, queue, journal, plan)
            for turn in range(plan.disruptions):
                fleet.keep_up(chance.uniform(0, 2 * DISRUPTION_EVERY_S))
                fleet.hit(chance, DISRUPTIONS[turn % len(DISRUPTIONS)])
            deadline = time.monotonic() + PATIENCE_S
            while not producer.done() or _rows_in(url, "lychgate_tasks"):
                if time.monotonic() > deadline:
                    break
                fleet.keep_up(0.2)
        producer.result()
        dead = backend.list_dead_tasks()
        backend.remove_dead_tasks([it.task_id for it in dead])
    attempts = {str(from_json(it.context).args[0]): it.attempts for it in dead}
    if len(attempts) < len(dead):
        raise Rejected("A task has two records among the dead tasks.")
    stored: set[str] | None = None if _rows_in(url, "lychgate_tasks") else set()
    return [*journal.history(), events.Drained(), events.Seen(attempts, stored)]
