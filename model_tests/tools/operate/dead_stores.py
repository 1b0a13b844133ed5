"""Create the stores on which the tests run `lychgate dead`: a directory and an SQLite database."""

from __future__ import annotations

from pathlib import Path

from lychgate import Disk, Sql
from lychgate_tools.cli import main

KINDS = ("disk", "sqlite")


def make(kind: str, directory: Path, name: str = "s") -> str:
    """Create an empty store, and return the argument that names it on the command line."""
    if kind == "disk":
        Disk(directory / name).close()
        return str(directory / name)
    url = f"sqlite:///{directory / name}.db"
    assert main(["sql", "apply", url]) == 0
    return url


def backend(target: str) -> Disk | Sql:
    """Open the store as a worker does."""
    return Sql(target) if "://" in target else Disk(target, fsync_frequency=0)


def job(name: str = "shop.send", *args: object) -> dict[str, object]:
    """Return the value that a queue stores for a task."""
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
