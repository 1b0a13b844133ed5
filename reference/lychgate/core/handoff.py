"""The handoff between the write-ahead log and the dead letters. Specification: DeadLetter.tla,
section 5.

No file system changes two files atomically. So a task is made durable in its new place before it
leaves the old one. A crash may then leave the task in both places, but never in neither.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol


class Store(Protocol):
    """The methods of a backend that the handoff calls. `lychgate.Disk` describes them."""

    def add_task(self, task: object, /) -> str: ...

    def remove_task(self, task_id: str, /) -> None: ...

    def sync(self) -> None: ...

    def add_dead_task(
        self, task_id: str, context: object, error: object, task_class: str, attempts: int, /
    ) -> None: ...

    def remove_dead_tasks(self, task_ids: Iterable[str], /) -> int: ...


def give_up(
    store: Store, task_id: str, task: object, error: object, task_class: str, attempts: int
) -> None:
    """Move a task from the log to the dead letters. If this raises, the task may be in both."""
    store.add_dead_task(task_id, task, error, task_class, attempts)  # It is durable on return.
    store.remove_task(task_id)  # Release


def retry(store: Store, dead_ids: Iterable[str], tasks: Sequence[object]) -> list[str]:
    """Put `tasks` into the log in place of these dead letters, and return their new ids."""
    task_ids = [store.add_task(task) for task in tasks]
    store.sync()  # The log is fsynced only in batches, so the tasks may not be durable yet.
    store.remove_dead_tasks(dead_ids)
    return task_ids
