"""Measures how workers share a backlog (`spread`), and what delayed tasks cost (`delayed`)."""

from __future__ import annotations

import json
import sys
import time

from dev.bench.measure import Figure, at_once, in_child
from dev.bench.sql import engines, filled, new_places
from dev.bench.store import PREFIX, Plan, scratch, write_wal
from lychgate import Limits, Queue, Registry, Sql, TaskCall
from lychgate.disk.names import wal_name

_WORKERS, _THREADS, _TASKS_MAX = 4, 8, 144
_FAR_AHEAD = 4_000_000_000
_tasks = Registry()


@_tasks.task(name="sleep")
def _sleep() -> None:
    time.sleep(1)


def spread(plan: Plan) -> list[Figure]:
    """Let several processes run tasks of one second, next to the least time that this can take."""
    count, found = min(_TASKS_MAX, plan.count), []
    least = -(-count // (_WORKERS * _THREADS))
    for engine in engines():
        with new_places(engine, plan) as places:
            url = next(places)
            with Queue(Sql(url), registry=_tasks) as queue:
                queue.enqueue_many([TaskCall(_sleep)] * count)
            seconds, said = at_once(_WORKERS, "-m", __name__, url)
        what = f"{engine}: {count} tasks of 1 s, {_WORKERS} workers with {_THREADS} threads"
        note = f"the workers ran {sorted(it['ran'] for it in said)} tasks"
        found.append(Figure(what, seconds, "the least time", least, seconds / least, note=note))
    return found


def _work(url: str) -> None:
    """Be one child of `at_once`."""
    with Queue(Sql(url), Limits(_THREADS), registry=_tasks) as queue:
        print(flush=True)
        input()
        start = time.monotonic()
        queue.run(until_idle=True)
        ran = queue.stats().get("queue_completed", 0)
        print(json.dumps({"start": start, "end": time.monotonic(), "ran": ran}))


def delayed(plan: Plan) -> list[Figure]:
    """Measure the peak memory of a worker with many delayed tasks, next to one with one task."""
    with scratch(plan, "delayed") as base, new_places("sqlite", plan) as places:

        def on_disk(size: int) -> str:
            (path := base / str(size)).mkdir()
            write_wal(path / wal_name(PREFIX, "20260101", 1, bytes(8)), size, _FAR_AHEAD)
            return str(path)

        def on_sqlite(size: int) -> str:
            return filled(next(places), size, _FAR_AHEAD)

        found = []
        for name, make in (("disk", on_disk), ("SQLite", on_sqlite)):
            many, one = (in_child("work", make(size)) for size in (plan.size, 1))
            what = f"a worker with {plan.size:,} delayed tasks on {name}"
            peaks = many.peak_bytes, one.peak_bytes
            note = f"it was idle after {many.seconds:.2f} s"
            ratio = peaks[0] / peaks[1]
            found.append(Figure(what, peaks[0], "one task", peaks[1], ratio, "bytes", note=note))
        return found


if __name__ == "__main__":
    _work(sys.argv[1])
