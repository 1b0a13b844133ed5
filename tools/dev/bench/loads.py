"""Measures the store under load: with many callers, and with many dead tasks to retry.

Each row divides one time by another, so a smaller ratio is better. The peers are set up as in
`peers.py`. Each of their durable puts makes one fsync, as a lone caller of `add_task` does.
"""

from __future__ import annotations

import asyncio
import statistics
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from dev.bench.measure import Figure, compare, together
from dev.bench.peers import PEERS
from dev.bench.store import (
    PREFIX,
    TASK,
    Plan,
    dead_adder,
    scratch,
    task_id,
)
from lychgate import DeadTask, Disk, JsonCodec, Queue, Registry, aio
from lychgate.disk.format import dead_line
from lychgate.disk.names import dead_data_name

CALLERS = (1, 8, 64)
_ROUNDS = 5
_BIG_ROUNDS = 3


def _rounds(plan: Plan, most: int = _ROUNDS) -> int:
    return min(most, plan.count)


# --- callers at the same time -------------------------------------------------------------------


def callers(plan: Plan) -> list[Figure]:
    """Measure concurrent callers that add tasks, next to other queues and next to one thread."""
    found: list[Figure] = []
    with scratch(plan, "callers") as base:
        for number in CALLERS:
            plan.note(f"{number} callers next to other queues")
            found += _next_to_peers(plan, base / str(number), number)
        plan.note("64 threads next to one")
        found += _threads(plan, base / "threads")
    return found


def _next_to_peers(plan: Plan, base: Path, callers: int) -> Iterator[Figure]:
    """Compare `add_task` with the fastest peer of each round. The peers always use threads."""
    base.mkdir()
    seconds: dict[str, list[float]] = {}
    with Disk(base / "own", PREFIX, 0) as disk:
        puts: dict[str, Callable[[], object]] = {"lychgate": lambda: disk.add_task(TASK)}
        for name, (_, make) in PEERS.items():
            (base / name).mkdir()
            puts[name] = make(base / name, True)

        def side(name: str, in_loop: bool = False) -> float:
            if in_loop:
                taken = asyncio.run(_in_loop(base / "aio", callers, plan.count))
            else:
                taken, _ = together(puts[name], callers, plan.count)
            seconds.setdefault(name, []).append(taken)
            return taken

        for kind in ("threads", "asyncio tasks"):
            seconds.clear()
            own = partial(side, "lychgate", in_loop=kind != "threads")
            times = compare(own, lambda: min(side(name) for name in PEERS), _rounds(plan))
            rates = (f"{name} {1 / statistics.median(it):,.0f}" for name, it in seconds.items())
            yield times.row(
                f"add_task, durable, {kind}: {callers}",
                "the fastest of the peers",
                note=f"calls a second: {', '.join(rates)}",
            )


async def _in_loop(place: Path, callers: int, calls: int) -> float:
    """Return the seconds for each durable `add_task` when `callers` asyncio tasks call it."""
    each = max(1, calls // callers)

    async def add() -> None:
        for _ in range(each):
            await disk.add_task(TASK)

    async with await aio.Disk.open(place, PREFIX, 0) as disk:
        await disk.add_task(TASK)  # This adopts the WAL of the last round before the timing begins.
        start = time.perf_counter()
        await asyncio.gather(*(add() for _ in range(callers)))
        return (time.perf_counter() - start) / (each * callers)


def _threads(plan: Plan, place: Path) -> Iterator[Figure]:
    """Compare `add_dead_task` in 64 threads with one thread. A lock timeout ends the run."""
    waits: list[float] = []
    with Disk(place) as disk:
        add = dead_adder(disk)

        def many() -> float:
            seconds, some = together(add, CALLERS[-1], plan.count)
            waits.extend(some)
            return seconds

        times = compare(many, lambda: together(add, 1, plan.count)[0], _rounds(plan))
    yield times.row("add_dead_task of 64 threads", "of one thread")
    worst, median = max(waits), statistics.median(waits)
    yield Figure("the longest wait of the 64", worst, "their median wait", median, worst / median)


# --- large stores -------------------------------------------------------------------------------


def retry_all(plan: Plan) -> list[Figure]:
    """Measure the time for each retried dead task, in a large store and in a small one."""
    many, few = max(2, plan.size * 64 // 1000), max(1, plan.size * 4 // 1000)
    plan.note(f"retrying {many:,} dead tasks")
    rounds = _rounds(plan, _BIG_ROUNDS)
    with scratch(plan, "retry-all") as base:
        times = compare(partial(_retry, base, many), partial(_retry, base, few), rounds)
    return [times.row(f"retry_all_dead of {many:,}, each", f"of {few:,}, each")]


def _retry(base: Path, size: int) -> float:
    """Retry all of `size` dead tasks, and return the seconds for each."""
    place = base / f"retry-{len(list(base.iterdir()))}"
    place.mkdir()
    tasks = Registry()
    tasks.task(name="work")(_work)
    context = {
        "task": "work",
        "args": [],
        "kwargs": {},
        "enqueued_at": 1.0,
        "attempts": 1,
        "crashes": 0,
    }
    with open(place / dead_data_name(PREFIX), "wb") as file:
        for number in range(size):
            dead = DeadTask(task_id(number), "work", 1, context, "ValueError", "no", 2.0, 1.0)
            file.write(dead_line(JsonCodec(), dead))
    with Queue(Disk(place), registry=tasks) as queue:
        start = time.perf_counter()
        assert len(queue.retry_all_dead()) == size
        return (time.perf_counter() - start) / size


def _work() -> None:
    """Do nothing, as the task that is retried."""
