"""Stores to try `lychgate dead` on: a directory and a SQLite database, filled the same way."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from lychgate import Disk, Sql
from lychgate_tools.cli import main
from lychgate_tools.operate.dead.database import SqlDeadLetters
from lychgate_tools.operate.dead.disk import DiskDeadLetters
from lychgate_tools.operate.dead.records import DeadLetters

KINDS = ("disk", "sqlite")


def make(kind: str, directory: Path, name: str = "s") -> str:
    """An empty store; what the command line calls it."""
    if kind == "disk":
        Disk(directory / name).close()
        return str(directory / name)
    url = f"sqlite:///{directory / name}.db"
    assert main(["sql", "apply", url]) == 0
    return url


def backend(target: str) -> Disk | Sql:
    """The store as a worker has it."""
    return Sql(target) if "://" in target else Disk(target, fsync_frequency=0)


@contextmanager
def opened(target: str) -> Iterator[DeadLetters]:
    """The store as the command has it."""
    store: DeadLetters = (
        SqlDeadLetters(target) if "://" in target else DiskDeadLetters(target, "deferred-")
    )
    try:
        yield store
    finally:
        store.close()


def job(name: str = "shop.send", *args: object) -> dict[str, object]:
    """What a queue stores of a task."""
    return {
        "task": name,
        "args": list(args),
        "kwargs": {},
        "enqueued_at": 1.5,
        "attempts": 3,
        "crashes": 0,
        "running": False,
        "retry_of": None,
    }


def add_dead(target: str, *task_ids: str, error: object = "no", name: str = "shop.send") -> None:
    """Add dead tasks, as a worker does."""
    with backend(target) as worker:
        for task_id in task_ids:
            worker.add_dead_task(task_id, job(name, task_id), error, name, 3)


def dead_ids(target: str) -> list[str]:
    with backend(target) as worker:
        return [dead.task_id for dead in worker.list_dead_tasks()]
