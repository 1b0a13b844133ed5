"""Fill one store of each kind. `freeze.py` runs this module on the engine of an old commit."""

from __future__ import annotations

import logging
import os
from collections.abc import Callable
from functools import partial
from importlib import import_module
from typing import Any

from lychgate import Disk, Limits, Queue, Registry, Sql
from lychgate.delivery import DeliveryQueue
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from model_tests.engine.stored.contents import (
    HOUR_MS,
    KEY,
    LATER,
    ODD_IDS,
    OUTBOX_LIMITS,
    OUTBOX_NOW,
    PLAIN,
    RICH,
    payload,
)


def write(kind: str, end: str, place: str) -> None:
    """Write a store at a path or URL. To abandon it, the process dies at the last moment."""

    def maybe_die() -> None:
        if end == "abandoned":
            os._exit(0)

    logging.disable()
    if kind == "minimal":
        _write_minimal(place, maybe_die)
    elif kind == "outbox":
        _write_outbox(place, maybe_die)
    elif kind == "disk":
        _write_queue(partial(Disk, place), maybe_die)
    else:
        apply(driver_of(place, str))
        _write_queue(partial(Sql, place), maybe_die)


def _write_queue(open_backend: Callable[[], Disk | Sql], maybe_die: Callable[[], None]) -> None:
    tasks = Registry()

    @tasks.task(name="keep")
    def keep(number: int, value: object = None) -> None:
        pass

    @tasks.task(name="fail", max_retries=0)
    def fail(number: int, value: object) -> None:
        raise ValueError(f"no é {number}")

    @tasks.task(name="last", retry_in={ValueError: 0.0})
    def last() -> None:
        """Enqueue the tasks that are to wait. This one is left claimed, or waits for its retry."""
        for number, value in enumerate(RICH):
            queue.enqueue(keep, number, value=value)
        key = KEY if isinstance(backend, Sql) else None
        queue.options(key=key, delay_until=LATER).enqueue(keep, 999)
        maybe_die()
        queue.stop()
        raise ValueError

    with Queue(open_backend(), Limits(concurrency=1), registry=tasks) as queue:
        for number, value in enumerate(RICH):
            queue.enqueue(fail, number, value=value)
        queue.run(until_idle=True)

    backend = open_backend()
    for task_id in ["removed", *ODD_IDS]:
        backend.add_dead_task(task_id, {"id": task_id}, KeyError("to"), "by.hand", 21)
    backend.remove_dead_tasks(["removed"])  # On disk, this is a compaction.

    with Queue(backend, Limits(concurrency=1), registry=tasks) as queue:
        queue.enqueue(keep, -1)  # This task gets done, and must not come back.
        queue.enqueue(last)
        queue.run(until_idle=True)


def _write_minimal(path: str, maybe_die: Callable[[], None]) -> None:
    # The first commit of this format has the class here, and that of the other formats lacks it.
    Minimal = import_module("lychgate.core.minimal").Minimal

    store = Minimal(path)
    for number, value in enumerate(PLAIN):
        store.add_task(value, None, f"waiting-{number}")
        store.add_dead_task(f"dead-{number}", value, ValueError("é"), "Send", 3)
    for task_id in ["removed", *ODD_IDS]:
        store.add_task(task_id, LATER, task_id)
        store.add_dead_task(task_id, task_id, ValueError("é"), "Send", 3)
    store.remove_task("removed")
    store.remove_dead_tasks(["removed"])
    maybe_die()
    store.close()


def _write_outbox(path: str, maybe_die: Callable[[], None]) -> None:
    """Leave items in several states in the snapshot of a compaction, and in the log after it."""
    limits: dict[str, Any] = OUTBOX_LIMITS
    queue = DeliveryQueue(path, clock=lambda: OUTBOX_NOW, **limits)

    for number in range(1, 61):
        queue.enqueue(payload(number))
        queue.claim(HOUR_MS)
        if number in (1, 57):
            queue.quarantine(number, "unknown é")
        elif number in (2, 58):
            queue.retry(number, 2 * HOUR_MS)
        elif number not in (3, 59):
            queue.ack(number)
        assert number < 56 or queue.stats()["compactions"] == 1

    queue.enqueue(payload(61))
    maybe_die()
    queue.close()
