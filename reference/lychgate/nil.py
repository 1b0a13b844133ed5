"""`Nil` is the backend that stores nothing. Tasks run, and are lost when the process ends.

It accepts any options, so that a configuration can switch to it without further changes.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import count
from typing import ClassVar

from lychgate.backend import PendingTask
from lychgate.records import DeadTask


class Nil:
    """Has the methods of `Disk`, but stores nothing. Its ids are unique within the object."""

    capabilities: ClassVar[Mapping[str, object]] = {
        "survives_restart": False,
        "survives_process_kill": False,
        "multi_process": False,
        "multi_thread": True,
        "fork_safe": True,
    }

    def __init__(self, **options: object) -> None:
        self._ids = count(1)

    def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        return f"nil-{next(self._ids)}" if task_id is None else task_id

    def remove_task(self, task_id: str) -> None:
        pass

    def pending_tasks(self) -> list[PendingTask]:
        return []

    def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        pass

    def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[DeadTask]:
        return []

    def find_dead_task(self, task_id: str) -> DeadTask | None:
        return None

    def remove_dead_tasks(self, task_ids: Iterable[str]) -> int:
        return 0

    def tick(self, now: float) -> float | None:
        return None

    def sync(self) -> None:
        pass

    def stats(self) -> dict[str, int]:
        return {}

    def close(self) -> None:
        pass
