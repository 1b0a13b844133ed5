"""The backend `disk` is the engine's disk backend in a process that runs tasks.

The suite expects that a process adopts the tasks of dead processes when it opens the store.
`lychgate.Disk` does that only in `pending_tasks`, so this class calls that.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import lychgate


class Disk(lychgate.Disk):
    """This backend becomes a worker as soon as it is opened."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        become_worker(self)


def become_worker(disk: lychgate.Disk) -> None:
    """Let a backend that was just opened adopt every orphan. Close it if that fails."""
    try:
        disk.pending_tasks()
    except BaseException:
        with suppress(lychgate.StorageError):
            # Nobody gets this object, so its locks would keep the tasks from other workers.
            disk.close()
        raise
