"""What most stores in Python need: a durable directory, and the record of a dead task."""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Any


def _fsync(directory: Path) -> None:
    fd = os.open(directory, os.O_RDONLY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def _make_directory(directory: Path) -> None:
    """Create a directory with its parents, and make each new directory entry durable.

    We fsync even if the directory exists, because its creator may have died before its own fsync.
    """
    missing = [parent for parent in directory.parents if not parent.exists()]
    for parent in reversed([directory, *missing]):
        parent.mkdir(exist_ok=True)
        _fsync(parent.parent)


def file_prefix(path: str, prefix: str) -> str:
    """Create the directory of a store, and return the start of the paths of all its files."""
    if "/" in prefix or "\0" in prefix:
        raise ValueError("a prefix is the start of a file name")
    _make_directory(Path(path).absolute())
    return os.path.join(Path(path).absolute(), prefix)


def dead_record(
    task_id: str, context: object, exception: object, task_class: str, attempts: int
) -> dict[str, Any]:
    """Return the fields of a dead task."""
    try:
        message = str(exception)
    except Exception:  # `__str__` has raised, and the task must not be lost for that.
        message = ""

    return {
        "task_id": task_id,
        "task_class": task_class,
        "attempts": attempts,
        "context": context,
        "error_class": type(exception).__qualname__,
        "error_message": message,
        "failed_at": time.time(),
        "enqueued_at": None,
    }
