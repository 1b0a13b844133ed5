"""A correct store with a snapshot and segments, whose limits no short scenario reaches.

Each change is a line in the newest segment. A segment ends at 256 kB, and a snapshot replaces four
of them. The snapshot names the first segment that it does not cover.
"""

from __future__ import annotations

import json
import os
import secrets
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, ClassVar

SEGMENT_BYTES = 256_000
SEGMENTS_MAX = 4


def fsync(path: Path) -> None:
    fd = os.open(path, os.O_RDONLY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


class Segments:
    """A store for one process at a time. After an error it must be opened again."""

    capabilities: ClassVar[Mapping[str, object]] = {
        "uses_path": True,
        "survives_host_crash": True,
        "pending_scope": "all",
        "duplicates": "newest",
        "multi_process": False,
        "fork_safe": True,
    }

    def __init__(self, path: str, prefix: str, fsync_frequency: float) -> None:
        self.folder, self.prefix, self.is_batched = Path(path), prefix, fsync_frequency > 0
        self.snapshot = self.folder / f"{prefix}snapshot"
        self.folder.mkdir(exist_ok=True)
        fsync(self.folder.parent)
        self.tables: dict[str, dict[str, Any]] = {"tasks": {}, "dead": {}}
        self.first, self.has_failed = 0, False
        with suppress(FileNotFoundError):
            self.first, self.tables = json.loads(self.snapshot.read_bytes())
        for number in self.numbers():
            if number >= self.first:
                for line in self.segment(number).read_bytes().splitlines():
                    with suppress(ValueError):  # A torn line was never acknowledged.
                        self.apply(*json.loads(line.decode()))
        self.begin_segment(max([self.first, *self.numbers()]))

    def segment(self, number: int) -> Path:
        return self.folder / f"{self.prefix}log-{number}"

    def numbers(self) -> list[int]:
        names = (name for name in os.listdir(self.folder) if name.startswith(f"{self.prefix}log-"))
        return sorted(int(name.rpartition("-")[2]) for name in names)

    def begin_segment(self, number: int) -> None:
        self.newest = number
        self.segment(number).touch()
        fsync(self.folder)

    def apply(self, table: str, key: str, value: Any) -> None:
        self.tables[table].pop(key, None)
        if value is not None:
            self.tables[table][key] = value

    def change(self, table: str, key: str, value: Any) -> None:
        line = f"\n{json.dumps([table, key, value])}\n"  # The first newline ends a torn line.
        self.check()
        self.has_failed = True
        with self.segment(self.newest).open("a") as file:
            file.write(line)
            size = file.tell()
        is_full = size > SEGMENT_BYTES
        if is_full or table == "dead" or not self.is_batched:
            fsync(self.segment(self.newest))
        self.apply(*json.loads(line))
        if is_full:
            self.begin_segment(self.newest + 1)
            if self.newest - self.first >= SEGMENTS_MAX:
                self.compact()
        self.has_failed = False

    def compact(self) -> None:
        copy = self.snapshot.with_suffix(".tmp")
        with copy.open("w") as file:
            file.write(json.dumps([self.newest, self.tables]))
        fsync(copy)
        copy.rename(self.snapshot)
        fsync(self.snapshot.parent)
        self.first = self.newest
        for old in self.numbers():
            if old < self.first:
                self.segment(old).unlink()

    def check(self) -> None:
        if self.has_failed:
            raise OSError("a change has failed, so open the store again")

    def sync(self) -> None:
        self.check()
        self.has_failed = True
        fsync(self.segment(self.newest))
        self.has_failed = False

    def close(self) -> None:
        self.sync()

    def add_task(self, task: Any, *, publish_at: float | None, task_id: str | None) -> str:
        task_id = secrets.token_hex(12) if task_id is None else task_id
        self.change("tasks", task_id, [task, publish_at])
        return task_id

    def remove_task(self, task_id: str) -> None:
        self.change("tasks", task_id, None)

    def pending_tasks(self) -> list[Any]:
        return [(key, *task) for key, task in self.tables["tasks"].items()]

    def add_dead_task(
        self, task_id: str, context: Any, exception: Exception, task_class: str, attempts: int
    ) -> None:
        dead = {"task_id": task_id, "context": context, "task_class": task_class}
        dead |= {"attempts": attempts, "failed_at": time.time(), "enqueued_at": None}
        dead |= {"error_class": type(exception).__name__, "error_message": ""}
        with suppress(Exception):  # An exception may have no text.
            dead["error_message"] = str(exception)
        self.change("dead", task_id, dead)

    def list_dead_tasks(self, *, limit: int | None, offset: int) -> list[Any]:
        return list(self.tables["dead"].values())[offset:][:limit]

    def find_dead_task(self, task_id: str) -> Any:
        return self.tables["dead"].get(task_id)

    def remove_dead_tasks(self, task_ids: list[str]) -> int:
        count = len(self.tables["dead"].keys() & task_ids)
        for task_id in task_ids:
            self.change("dead", task_id, None)
        return count
