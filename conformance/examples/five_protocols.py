"""A task store on files with all five protocols, as docs/tutorials/five-protocols.md builds it.

Pending tasks are in one JSON file, and each dead task is a line of another. A comment that is only
a name gives the step of spec/DeadLetter.tla. In place of that design's dirty flag, the store writes
a newline before each record, as spec/file-system/NewlineLog.tla does.

It is made for learning: it reads a whole file in each call, its records have no checksum, and it
waits for the lock without a timeout.
"""

from __future__ import annotations

import fcntl
import json
import os
import uuid
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any


def fsync_directory(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def locked(method: Callable[..., Any]) -> Callable[..., Any]:
    """Let a method hold the store's lock. It must not call another method that takes the lock."""

    def call(self: Store, *args: object, **kwargs: object) -> Any:
        with self.lock_file.open("a") as file:  # Closing the file frees the lock.
            fcntl.flock(file, fcntl.LOCK_EX)  # Lock
            return method(self, *args, **kwargs)

    return call


class Store:
    """A store in the directory `path`, which any number of processes may share."""

    capabilities = {
        "uses_path": True,
        "multi_process": True,
        "pending_scope": "all",
        "survives_host_crash": True,
        "fsync_policy": "always",
    }

    def __init__(self, path: str, prefix: str, fsync_frequency: float) -> None:
        Path(path).mkdir(parents=True, exist_ok=True)
        fsync_directory(Path(path).parent)
        self.file = Path(path, f"{prefix}tasks.json")
        self.dead_file = Path(path, f"{prefix}dead.jsonl")
        self.lock_file = Path(path, f"{prefix}lock")

    @locked
    def add_task(self, task: object, *, publish_at: float | None, task_id: str | None) -> str:
        if task_id is None:
            task_id = uuid.uuid4().hex
        tasks = self.load()
        tasks[task_id] = (task_id, task, publish_at)
        self.save(tasks)
        return task_id

    @locked
    def remove_task(self, task_id: str) -> None:
        tasks = self.load()
        tasks.pop(task_id, None)
        self.save(tasks)

    @locked
    def pending_tasks(self) -> list[Any]:
        return list(self.load().values())

    def give_up(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        """Move a task to the dead tasks. A fault may leave it in both files, never in neither."""
        self.append({"task_id": task_id, "context": context})
        self.remove_task(task_id)  # RemoveFromWal

    @locked
    def append(self, record: dict[str, Any]) -> None:
        with self.dead_file.open("ab") as file:
            file.truncate(len(self.complete_lines()))  # Repair
            # A failed fsync may have lost the newline that ends the record before this one.
            file.write(b"\n" + json.dumps(record).encode() + b"\n")  # Write
            file.flush()
            os.fsync(file.fileno())  # Fsync
        # The worker that created or replaced the file may have died before this fsync.
        fsync_directory(self.dead_file.parent)

    @locked
    def list_dead_tasks(self, *, limit: int | None, offset: int) -> list[dict[str, Any]]:
        return self.records()[offset:][:limit]

    @locked
    def remove_dead_tasks(self, task_ids: list[str]) -> int:
        records = self.records()
        kept = [record for record in records if record["task_id"] not in task_ids]
        text = "".join(json.dumps(record) + "\n" for record in kept)
        # Replace the file even if all records stay, since an earlier rename may not be durable.
        self.replace(self.dead_file, text)
        return len({record["task_id"] for record in records} & set(task_ids))

    def records(self) -> list[dict[str, Any]]:
        records = []
        for line in self.complete_lines().splitlines():
            with suppress(ValueError):  # A damaged line must not hide the others.
                records.append(json.loads(line))
        return records

    def complete_lines(self) -> bytes:
        """Return the file of the dead tasks up to its last newline."""
        try:
            data = self.dead_file.read_bytes()
        except FileNotFoundError:
            return b""
        return data[: data.rfind(b"\n") + 1]

    def close(self) -> None:
        pass  # Nothing stays open. With this method, the suite can reuse the process.

    def load(self) -> Any:
        try:
            return json.loads(self.file.read_text())
        except FileNotFoundError:
            return {}

    def save(self, tasks: dict[str, Any]) -> None:
        self.replace(self.file, json.dumps(tasks))

    def replace(self, path: Path, text: str) -> None:
        """Give a file a new content. A fault leaves either the old one or the new one."""
        temporary = path.with_suffix(".tmp")
        with temporary.open("w") as file:
            file.write(text)  # Copy
            file.flush()
            os.fsync(file.fileno())  # FsyncCopy
        temporary.replace(path)  # Rename
        fsync_directory(path.parent)  # FsyncDir
