"""The walk of the queue: full coverage, and what a changed engine is told.

Small models of TLC; the quick ones are walked by `./dev walk`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from unittest import mock

import pytest

from derived.mismatch import mismatch_of
from dev.walk import bindings, queue
from dev.walk import graph as graphs
from dev.walk.graph import Graph
from dev.walk.tour import walk
from lychgate.backend import add_dead_task, add_task, remove_task
from lychgate.queue import lifecycle, requeue, run_loop
from lychgate.queue.job import Item, Job, attempts_of, name_of, to_json
from lychgate.queue.scheduler import Core
from lychgate_tools.check.spec_dir import locate

QUEUE = """SPECIFICATION Spec
CONSTANTS
  Workers = {w1}
  Fibers = {1}
  Jobs = {j1}
  Retries = 1
  MaxAttempts = 3
  DeathsMax = 2
  Poison = {}
  Nobody = Nobody
  Producer = TRUE
  Adopts = TRUE
  KillMax = 1
  CrashMax = 0
  TimeoutMax = 1
"""


@pytest.fixture(scope="module")
def jobs() -> Graph:
    """One worker, one job: retry, give-up, retry of the dead task, a kill, a time-out."""
    return graphs.load(locate().modules(), "Queue", QUEUE)


def of_queue(graph: Graph) -> str:
    """What the walk ends with, empty for full coverage."""
    with bindings.constants(QUEUE):
        done = walk(graph, queue.QueueBinding(graph, QUEUE))
    return mismatch_of(done)


def test_the_queue_takes_every_step(jobs: Graph) -> None:
    """Control of the mutants below (U1, U2, U3, U4, U7, U8)."""
    assert of_queue(jobs) == ""


# --- mutants ------------------------------------------------------------------------------------


async def _remove_first(core: Core, task_id: str, context: object, error: BaseException) -> None:
    await remove_task(task_id)
    await add_dead_task(task_id, context, error, name_of(context), attempts_of(context))


async def _uncounted(core: Core, item: Item) -> bool:
    return True


async def _counted_twice(core: Core, item: Item) -> bool:
    item.job = item.job._replace(attempts=item.job.attempts + 1)
    await add_task(to_json(item.job), item.publish_at, item.task_id)
    return True


async def _unsynced() -> None:
    """Nothing is made durable."""


def _forgiving(job: Job) -> Job:
    """A run that nobody saw end is no death."""
    return job._replace(running=False)


def _ended(job: Job) -> Job:
    """A run that was seen to end leaves the count of deaths as it was."""
    return job._replace(running=False)


async def _unscheduled(core: Core, *rest: Any) -> str:
    return await add_task(to_json(rest[1]), rest[2])


async def _left_running(core: Core, *item: Item) -> None:
    """A worker that stops does not store that a task no longer runs."""


MUTANTS: list[tuple[object, str, Callable[..., Any], str]] = [
    (lifecycle, "dead_letter", _remove_first, '+ engine fiber (w1, 1): <<"remove", "j1/0">>'),
    (lifecycle, "_count", _uncounted, "the model takes Count"),
    (lifecycle, "_count", _counted_twice, "+ engine task j1/0"),
    (requeue, "sync", _unsynced, '+ engine fiber (w1, 1): <<"drop", "j1/0">>'),
    (run_loop, "found", _forgiving, "+ engine task j1/0"),
    (lifecycle, "ended", _ended, "+ engine task j1/"),
    (lifecycle, "enqueue", _unscheduled, "+ engine memory of w1"),
    (run_loop, "give_back", _left_running, "+ engine task j1/"),
    (run_loop, "close_runs", _left_running, "+ engine task j1/"),
]


@pytest.mark.parametrize(
    ("owner", "name", "broken", "said"), MUTANTS, ids=[mutant[2].__name__ for mutant in MUTANTS]
)
def test_another_order_of_calls_ends_the_walk(
    jobs: Graph, owner: object, name: str, broken: Callable[..., Any], said: str
) -> None:
    """Each is a design that the spec rejects (U1, U2, U3, U4, U7)."""
    with mock.patch.object(owner, name, broken):
        message = of_queue(jobs)
    assert said in message
