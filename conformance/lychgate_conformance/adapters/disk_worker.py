"""The engine's disk backend as a process sees it that runs tasks.

The suite asks every process for its tasks, as a worker does, and expects that opening takes over
what has no owner. `lychgate.Disk` does that only at the first call about tasks, so we make one.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import lychgate


class Disk(lychgate.Disk):
    """A worker from the start."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        try:
            self.read_tasks([])
        except BaseException:
            with suppress(lychgate.StorageError):
                self.close()  # Nobody gets this object, so its locks would keep the tasks.
            raise
