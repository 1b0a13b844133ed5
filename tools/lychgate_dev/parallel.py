"""A parallel, unordered map with a time budget."""

from __future__ import annotations

import math
import multiprocessing
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from itertools import islice
from typing import TypeVar

T = TypeVar("T")
R = TypeVar("R")


def each(
    names: Sequence[T], work: Callable[[T], R], jobs: int, budget_s: float | None
) -> Iterator[R]:
    """Yield the result of `work` for each name when it is ready. Start none after `budget_s`.

    With more than one job, `work` must be a function that another process can import.
    """
    assert jobs >= 1
    deadline = time.monotonic() + (math.inf if budget_s is None else budget_s)

    # The generator is lazy, so it reads the clock just before the work on each name would start.
    waiting = (name for name in names if time.monotonic() <= deadline)
    if jobs == 1:
        yield from map(work, waiting)
        return

    spawn = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(jobs, mp_context=spawn) as pool:
        running: set[Future[R]] = set()
        while True:
            idle_processes = jobs - len(running)
            for name in islice(waiting, idle_processes):
                running.add(pool.submit(work, name))
            if not running:
                return

            done, running = wait(running, return_when=FIRST_COMPLETED)
            for future in done:
                yield future.result()
