"""The walk of the composed store: full coverage, and what a changed engine is told.

A small model of TLC; the quick ones are walked by `./dev walk`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from unittest import mock

import pytest

from dev.walk import bindings, store
from dev.walk import graph as graphs
from dev.walk.graph import Graph
from dev.walk.tour import walk
from lychgate.backend import add_dead_task, remove_task
from lychgate.delivery.programs import lock
from lychgate.disk import backend
from lychgate.queue import lifecycle, requeue
from lychgate.queue.job import attempts_of, name_of
from lychgate.queue.scheduler import Core
from lychgate_tools.check import manifest
from lychgate_tools.check.spec_dir import locate

CONFIG = """SPECIFICATION Spec
CONSTANTS
  Workers = {w1}
  Fibers = {1, 2}
  Jobs = {j1}
  Retries = 1
  Nobody = Nobody
  KillMax = 0
  CrashMax = 0
  FailMax = 1
  TimeoutMax = 1
"""


@pytest.fixture(scope="module")
def pieces() -> Graph:
    """One worker of two fibers, one job and its retry, a failure, a time-out."""
    return graphs.load(locate().modules(), "Store", CONFIG)


def outcome(graph: Graph) -> str:
    """What the walk ends with, empty for full coverage."""
    with bindings.constants(CONFIG):
        done = walk(graph, store.StoreBinding(graph, CONFIG))
    assert (done.failure is None) == done.complete
    return "" if done.failure is None else done.failure[1]


def test_the_pieces_take_every_step(pieces: Graph) -> None:
    """Control of the mutants below (D14, D17, D19, D32, U3, U4)."""
    assert outcome(pieces) == ""


async def _remove_first(core: Core, task_id: str, context: object, error: BaseException) -> None:
    await remove_task(task_id)
    await add_dead_task(task_id, context, error, name_of(context), attempts_of(context))


async def _unsynced() -> None:
    """Nothing is made durable."""


async def _trusting(self: lock.StoreLock, held: lock.Held) -> bool:
    """The dirty flag is taken for clean, even after a failure."""
    return True


async def _no_mark(self: lock.StoreLock, held: lock.Held) -> None:
    """The dirty flag is never set."""


async def _forgetful(self: backend.DiskPrograms, task_id: str) -> None:
    """A removal that removes nothing."""


MUTANTS: list[tuple[object, str, Callable[..., Any], str]] = [
    (lifecycle, "dead_letter", _remove_first, '- model  fiber (w1, 1): <<"add"'),
    (requeue, "sync", _unsynced, '<<"sync", <<j1, 0>>>>'),
    (lock.StoreLock, "is_clean", _trusting, "+ engine mark is set: TRUE"),
    (lock.StoreLock, "set_mark", _no_mark, "- model  mark is set: TRUE"),
    (backend.DiskPrograms, "remove_task", _forgetful, "+ engine task (j1, 0)"),
]


@pytest.mark.parametrize(
    ("owner", "name", "broken", "said"), MUTANTS, ids=[mutant[2].__name__ for mutant in MUTANTS]
)
def test_pieces_put_together_otherwise_end_the_walk(
    pieces: Graph, owner: object, name: str, broken: Callable[..., Any], said: str
) -> None:
    """Each is a design that a model rejects (D32, U3, U4)."""
    with mock.patch.object(owner, name, broken):
        message = outcome(pieces)
    assert said in message


def test_every_quick_model_of_the_store_is_walked() -> None:
    """What is not walked says why; no model of the disk engine and its queue is among these."""
    models = bindings.possible(manifest.load(locate()).models)
    walked = {model.module for model in models if not bindings.excluded(model)}
    assert walked >= {"MCLock", "MCDeadTasks", "Wal", "WalRefines", "WalIds", "Queue", "Store"}
    assert all(bindings.excluded(model) for model in models if model.module not in walked)
