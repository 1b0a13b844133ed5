"""Two small correct logs that processes share. `../shared_logs.txt` has their mutants."""

from __future__ import annotations

import fcntl
import os
import secrets
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from typing import ClassVar

from lychgate_conformance.mutants.stores.durable import Durable, Row, opened
from lychgate_selftest.stores.log_queue import Fields, LogQueue

TOMBSTONES_MAX = 5
TIMEOUT_S = 0.5


class Tombstones(Durable):
    """A store that logs the removal of a task, compacts after a few, and has a lock timeout."""

    @contextmanager
    def locked(self) -> Iterator[None]:
        with opened(self.lock, os.O_RDWR | os.O_CREAT) as fd:
            self.wait_for_lock(fd)
            yield

    def wait_for_lock(self, fd: int) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline:
            try:
                return fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                time.sleep(0.01)
        raise TimeoutError("the store is locked")

    def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        new = secrets.token_hex(12) if task_id is None else task_id
        with self.changing(self.tasks):
            self.append(self.tasks, {"id": new, "task": task, "publish_at": publish_at})
        return new

    def remove_task(self, task_id: str) -> None:
        with self.changing(self.tasks):
            self.append(self.tasks, {"id": task_id})

            rows = self.rows(self.tasks)
            if sum("task" not in row for row in rows) >= TOMBSTONES_MAX:
                self.replace(self.tasks, _live(rows))

    def pending_tasks(self) -> list[tuple[str, object, float | None]]:
        with self.locked():
            rows = _live(self.rows(self.tasks))
        return [(row["id"], row["task"], row["publish_at"]) for row in rows]


def _live(rows: list[Row]) -> list[Row]:
    """Return the newest row of each id, unless that is a tombstone."""
    newest = {row["id"]: row for row in rows}
    return [row for row in newest.values() if "task" in row]


class SharedQueue:
    """A delivery queue that several workers can have open, because each call replays its log."""

    capabilities: ClassVar[Mapping[str, object]] = {**LogQueue.capabilities, "exclusive": False}

    def __init__(self, path: str) -> None:
        os.makedirs(path, mode=0o700, exist_ok=True)
        self.path = path
        self.items()

    @contextmanager
    def queue(self) -> Iterator[LogQueue]:
        """Wait for the other workers, and open the queue, which cuts off a torn event."""
        with opened(self.path, os.O_RDONLY) as directory:
            fcntl.flock(directory, fcntl.LOCK_EX)
            with closing(LogQueue(self.path)) as queue:
                yield queue

    def enqueue(self, payload: bytes) -> Fields:
        with self.queue() as queue:
            return queue.enqueue(payload)

    def claim(self, lease_ms: int) -> Fields:
        with self.queue() as queue:
            return queue.claim(lease_ms)

    def items(self) -> list[Fields]:
        with self.queue() as queue:
            return queue.items()

    def close(self) -> None:
        """Do nothing, because nothing is held between two calls."""
