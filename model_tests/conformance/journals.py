"""A correct store with a log and a snapshot, and copies of it with one or two bugs."""

from __future__ import annotations

import json
import os
import secrets
import string
from contextlib import suppress
from pathlib import Path
from typing import Any

from model_tests.conformance.small_stores import Folder, fsync


class Journal:
    """Each change is a line of a log. Above 500 bytes, the tasks move to a snapshot."""

    capabilities = {**Folder.capabilities, "fork_safe": True}
    unsynced: tuple[str, ...] = ()
    before_line = b"\n"  # This ends a torn line, so that the next one can be read.

    def __init__(self, path: str, prefix: str, fsync_frequency: float) -> None:
        self.folder = Path(path)
        self.folder.mkdir(exist_ok=True)
        self._fsync("parent", self.folder.parent)
        self.snapshot, self.copy = self.folder / "snapshot", self.folder / "copy"
        self.log = next(self.folder.glob("log*"), self.folder / self.new_log_name())
        if not self.log.exists():
            self.copy.write_bytes(b"")
            self.copy.rename(self.log)
        fsync(self.folder)

    def new_log_name(self) -> str:
        return "log"

    def _fsync(self, what: str, path: Path) -> None:
        if what not in self.unsynced:
            fsync(path)

    def tasks(self) -> dict[str, Any]:
        tasks = {}
        for file in filter(Path.exists, (self.snapshot, self.log)):
            for line in file.read_bytes().splitlines():
                with suppress(ValueError):
                    tasks.update(json.loads(line.decode()))
        return {task_id: task for task_id, task in tasks.items() if task}

    def change(self, task_id: str, task: object) -> None:
        with open(self.log, "ab") as log:
            log.write(self.before_line + json.dumps({task_id: task}).encode() + b"\n")
        self._fsync("log", self.log)
        if self.is_full():
            self.compact()

    def is_full(self) -> bool:
        return self.log.stat().st_size > 500

    def compact(self) -> None:
        self.copy.write_text(json.dumps(self.tasks()))
        self._fsync("copy", self.copy)
        self.copy.rename(self.snapshot)
        self._fsync("rename", self.folder)
        os.truncate(self.log, 0)
        fsync(self.log)

    def add_task(self, task: Any, publish_at: float | None, task_id: str | None) -> str:
        task_id = task_id or secrets.token_hex(8)
        self.change(task_id, [task, publish_at])
        return task_id

    def remove_task(self, task_id: str) -> None:
        self.change(task_id, None)

    def pending_tasks(self) -> list[Any]:
        return [(task_id, *task) for task_id, task in self.tasks().items()]

    def close(self) -> None:
        """Do nothing, because no call leaves anything open."""


class UnsyncedLog(Journal):
    unsynced = ("log",)


class UnsyncedCopy(Journal):
    unsynced = ("copy",)


class UnsyncedRename(Journal):
    unsynced = ("rename",)


class UnsyncedLogAndCopy(Journal):
    unsynced = ("log", "copy")


class JoinsLines(Journal):
    """It appends right after a torn line, and so loses the next change."""

    before_line = b""


class JoinsUnsyncedLines(JoinsLines):
    unsynced = ("log",)


class JoinsLinesInUnsyncedDirectory(JoinsLines):
    unsynced = ("parent",)


class JoinsLinesUnderRandomName(JoinsLines):
    def new_log_name(self) -> str:
        return "log" + "".join(secrets.choice(string.ascii_letters) for _ in range(9))


class JoinsLinesAndRejectsHalfLines(JoinsLines):
    """It also fails on a line that ends within a page, which no power cut on ext4 leaves."""

    def tasks(self) -> dict[str, Any]:
        if self.log.read_bytes()[-1:] not in b"\n\0":
            raise OSError("the log is damaged")
        return super().tasks()
