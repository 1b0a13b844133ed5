"""The handoff from the write-ahead log to the dead letters.

No file system changes two files atomically. So a task is made durable in its new place before it
leaves the old one. A crash may then leave the task in both places, but never in neither. The next
worker then adopts the log (`Wal.adopt`, which is TakeOver), and runs the task again.

Specification: DeadLetter.tla, THE HANDOFF. The queue calls this in `queue/backend_store.py`.
"""

from __future__ import annotations

from typing import Protocol


class Store(Protocol):
    """The methods of a backend that the handoff calls. `lychgate.Disk` describes them."""

    def remove_task(self, task_id: str, /) -> None: ...

    def add_dead_task(
        self, task_id: str, context: object, error: object, task_class: str, attempts: int, /
    ) -> None: ...


def give_up(
    store: Store, task_id: str, task: object, error: object, task_class: str, attempts: int
) -> None:
    """Move a task from the log to the dead letters. If this raises, the task may be in both."""
    store.add_dead_task(task_id, task, error, task_class, attempts)  # It is durable on return.
    store.remove_task(task_id)  # RemoveFromWal
