"""Runs one job of `./dev bench` in a process of its own, so that its peak memory can be measured.

    python -m dev.bench.child JOB PATH [ID]

It prints one JSON object. The time to open the store counts only in the jobs that measure it.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Sequence

from dev.bench.measure import peak_bytes
from lychgate import DeliveryQueue, Disk, Queue, Sql

PAGE = 50
SEGMENTS_MAX = 256  # A delivery queue needs this many segments for the largest log.


def main(arguments: Sequence[str]) -> int:
    job, path, *rest = arguments
    start = time.perf_counter()
    if job == "open-delivery":
        DeliveryQueue(path, segments_max=SEGMENTS_MAX).close()
        return _say(time.perf_counter() - start)
    if job == "work":
        with Queue(Sql(path) if "://" in path else Disk(path)) as queue:
            queue.run(until_idle=True)
        return _say(time.perf_counter() - start)
    with Disk(path) as disk:
        if job == "open":
            disk.read_tasks([])  # The first call on tasks adopts the orphaned WALs.
        else:
            start = time.perf_counter()
        if job == "remove":
            assert disk.remove_dead_tasks(rest) == len(rest), "the ids are there"
        elif job == "list":
            disk.list_dead_tasks()
        elif job == "page":
            assert len(disk.list_dead_tasks(limit=PAGE)) == PAGE, "there is a page"
        seconds = time.perf_counter() - start
    return _say(seconds)


def _say(seconds: float) -> int:
    print(json.dumps({"seconds": seconds, "peak_bytes": peak_bytes()}))
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
