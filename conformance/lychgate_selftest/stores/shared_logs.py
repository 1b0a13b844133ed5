"""Small correct logs that processes share. Their mutants are in the folder above."""

from __future__ import annotations

import fcntl
import os
import secrets
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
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


class NamedOwners(Durable):
    """A store in which each file has a lock for changes, which is a link to its owner's process id.

    It survives kills and races. It is not meant for errors, because a failed unlink keeps a lock.
    """

    capabilities: ClassVar[Mapping[str, object]] = {"pending_scope": "all", "uses_path": True}

    @contextmanager
    def changing(self, file: str) -> Iterator[None]:
        while not self.try_lock(file):
            time.sleep(0.01)
        try:
            yield
        finally:
            with suppress(FileNotFoundError):
                os.unlink(f"{file}.owner")

    def try_lock(self, file: str) -> bool:
        try:
            os.symlink(str(os.getpid()), f"{file}.owner")
        except FileExistsError:
            with self.locked():  # Those who break a lock must take turns.
                self.break_if_stale(f"{file}.owner")
            return False
        return True

    def break_if_stale(self, lock: str) -> None:
        with suppress(FileNotFoundError):
            owner = os.readlink(lock)
            has_ended = not os.path.exists(f"/proc/{owner}/cwd")  # Unlike kill, this sees a zombie.
            if has_ended and os.readlink(lock) == owner:  # It may have unlocked before its end.
                os.unlink(lock)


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
