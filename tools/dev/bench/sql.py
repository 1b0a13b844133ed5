"""Measures how the SQL backend hands out claims (`./dev bench sql`).

It compares a batch of claims among `size` tasks with one among 1,000. The index should make them
equally fast. It then lets up to eight processes claim and finish at most 8,000 tasks, compares them
with one process, and fails if a task is claimed twice. Each is `python -m dev.bench.sql URL`.

It runs on SQLite, and also on PostgreSQL and MariaDB if their servers are installed.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count as counter

from dev.bench.measure import Figure, Side, at_once, compare
from dev.bench.store import Plan, scratch
from lychgate import Sql
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from lychgate_tools.sql_server import SERVERS
from lychgate_tools.ui import UserError

PROCESSES = (2, 4, 8)
SMALL = 1000
_TASKS_MAX = 8000
_ROUNDS = 9

_INSERT = "INSERT INTO lychgate_tasks (id, due_at, codec, serialized_task)"
_FILL = {
    "sqlite": f"""
WITH RECURSIVE s(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM s WHERE n < :last)
{_INSERT} SELECT printf('%08d', n), n + :due_at, 'json', x'31' FROM s""",
    "postgres": f"""
{_INSERT} SELECT lpad(CAST(n AS text), 8, '0'), n + CAST(:due_at AS bigint), 'json', '1'
FROM generate_series(0, CAST(:last AS integer)) AS n""",
    "mariadb": f"""
{_INSERT} SELECT lpad(seq, 8, '0'), seq + :due_at, 'json', '1'
FROM seq_0_to_9999999 WHERE seq <= :last""",
}


def engines() -> list[str]:
    """Return the names of the databases that can run here."""
    return ["sqlite", *(name for name, server in SERVERS.items() if server.missing() is None)]


def sql(plan: Plan) -> list[Figure]:
    """Make both comparisons on each database that can run here."""
    found: list[Figure] = []
    for engine in engines():
        with new_places(engine, plan) as places:
            found.append(_backlog(engine, plan, places))
            found += _processes(engine, plan, places)
    return found


@contextmanager
def new_places(engine: str, plan: Plan) -> Iterator[Iterator[str]]:
    """Yield an endless supply of URLs of new databases that have the tables."""
    if engine in SERVERS:
        with SERVERS[engine]() as server:
            yield (_made(server.new_schema()) for _ in counter())
    else:
        with scratch(plan, "sql") as base:
            yield (_made(f"sqlite:///{base}/{number}.db") for number in counter())


def _made(url: str) -> str:
    apply(driver_of(url, str))
    return url


def filled(url: str, count: int, due_at: int = 0) -> str:
    """Add tasks that are due from `due_at` on, a second apart. Return the URL."""
    driver = driver_of(url, str)
    connection = driver.connect()
    try:
        connection.change(_FILL[driver.name], {"last": count - 1, "due_at": due_at})
        if driver.name == "postgres":
            connection.change("ANALYZE lychgate_tasks")
    finally:
        connection.close()
    return url


def _backlog(engine: str, plan: Plan, places: Iterator[str]) -> Figure:
    plan.note(f"{engine}, {plan.size:,} tasks")
    small = min(SMALL, plan.size)
    with Sql(filled(next(places), plan.size)) as big, Sql(filled(next(places), small)) as few:
        found = compare(_claimer(big), _claimer(few), _ROUNDS)
    what = f"{engine}: claim of a batch, {plan.size:,} tasks"
    return found.row(what, f"the same, {small:,} tasks")


def _claimer(worker: Sql) -> Side:
    def side() -> float:
        start = time.perf_counter()
        claimed = worker.pending_tasks()
        seconds = time.perf_counter() - start
        assert claimed, "there is a backlog"
        worker.set_running(False)  # This gives the tasks back, after the clock has stopped.
        return seconds

    return side


def _processes(engine: str, plan: Plan, places: Iterator[str]) -> list[Figure]:
    count = min(plan.size, _TASKS_MAX)
    numbers = PROCESSES if count == _TASKS_MAX else PROCESSES[:1]
    seconds = {}
    for processes in (1, *numbers):
        plan.note(f"{engine}, {processes} processes")
        seconds[processes] = _drained(filled(next(places), count), processes, count)
    return [
        Figure(
            f"{engine}: {count:,} tasks by {processes} processes",
            seconds[processes],
            "by one",
            seconds[1],
            seconds[processes] / seconds[1],
            note=f"batches were disjoint: each of {count:,} tasks was claimed once",
        )
        for processes in numbers
    ]


def _drained(url: str, processes: int, count: int) -> float:
    """Return the seconds from the first claim to the last. Each task must be claimed once."""
    seconds, said = at_once(processes, "-m", __name__, url)
    ids = [task_id for it in said for task_id in it["ids"]]
    if len(ids) != count or len(set(ids)) != count:
        found = f"{len(ids)} claims covered {len(set(ids))} of {count} tasks"
        raise UserError(f"each task should be claimed once, but {found}; please report this bug")
    return seconds


def main(url: str) -> None:
    """Claim and finish until nothing is left."""
    with Sql(url, batch_size=20) as worker:
        print("ready", flush=True)
        sys.stdin.readline()
        ids = []
        start = time.monotonic()
        while claimed := worker.pending_tasks():
            for task_id, _, _ in claimed:
                worker.remove_task(task_id)
                ids.append(task_id)
        print(json.dumps({"start": start, "end": time.monotonic(), "ids": ids}))


if __name__ == "__main__":
    main(sys.argv[1])
