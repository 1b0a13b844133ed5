"""These small stores test the suite's verdicts. `Folder` is correct, and the others vary it."""

from __future__ import annotations

import json
import os
import secrets
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, ClassVar


def fsync(path: Path) -> None:
    fd = os.open(path, os.O_RDONLY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


class Folder:
    """Each task is a file, which is replaced in the safe way. The store has no dead tasks."""

    capabilities: ClassVar[Mapping[str, object]] = {
        "pending_scope": "all",
        "fsync_policy": "always",
        "survives_host_crash": True,
        "uses_path": True,
        "multi_process": False,
        "any_text": False,
    }

    def __init__(self, path: str, prefix: str, fsync_frequency: float) -> None:
        self.folder, self.prefix = Path(path), prefix
        self.folder.mkdir(exist_ok=True)
        fsync(self.folder.parent)
        fsync(self.folder)

    def file(self, task_id: str) -> Path:
        return self.folder / f"{self.prefix}task-0{task_id.encode().hex()}"

    def put(self, file: Path, text: str) -> None:
        temporary = self.folder / f"{self.prefix}tmp"
        temporary.write_text(text)
        fsync(temporary)
        temporary.rename(file)
        fsync(self.folder)

    def add_task(self, task: Any, publish_at: float | None, task_id: str | None) -> str:
        task_id = task_id or secrets.token_hex(8)
        self.put(self.file(task_id), json.dumps([task_id, task, publish_at]))
        return task_id

    def remove_task(self, task_id: str) -> None:
        self.file(task_id).unlink(missing_ok=True)
        fsync(self.folder)

    def pending_tasks(self) -> list[Any]:
        names = (it for it in os.listdir(self.folder) if it.startswith(f"{self.prefix}task-"))
        return [json.loads((self.folder / it).read_text()) for it in names]

    def close(self) -> None:
        """Do nothing, because no call leaves anything open."""


class ForgetsTheDirectory(Folder):
    """It chooses its own ids, and does not fsync the directory after a rename."""

    capabilities = {**Folder.capabilities, "caller_ids": False}

    def put(self, file: Path, text: str) -> None:
        temporary = self.folder / f"{self.prefix}tmp"
        temporary.write_text(text)
        fsync(temporary)
        temporary.rename(file)


class DeletesFirst(Folder):
    """It removes a task before it replaces it. It has every fsync."""

    def put(self, file: Path, text: str) -> None:
        file.unlink(missing_ok=True)
        fsync(self.folder)
        super().put(file, text)


class KeepsRemoved(Folder):
    def remove_task(self, task_id: str) -> None:
        """Do nothing, which is the bug."""


class TwoBugs(DeletesFirst):
    """It also reports a failed removal as done."""

    def remove_task(self, task_id: str) -> None:
        try:
            super().remove_task(task_id)
        except OSError:
            return


class OverlooksOneError(Folder):
    """Among hundreds of harmless system calls, it ignores the failure of one."""

    def put(self, file: Path, text: str) -> None:
        for _ in range(400):
            os.stat(self.folder)
        if os.access(self.folder, os.W_OK):
            super().put(file, text)


class LiesAboutErrors(Folder):
    """It says that an add had no effect, even if only the last fsync has failed."""

    def put(self, file: Path, text: str) -> None:
        try:
            super().put(file, text)
        except OSError as error:
            vars(error)["definite"] = True
            raise


class LacksAnArgument(Folder):
    def remove_task(self) -> None:  # type: ignore[override]  # This is the bug.
        """Python says that an argument is unexpected, which does not mean that a task is lost."""


class RefusesDueTasks(Folder):
    def add_task(self, task: Any, publish_at: float | None, task_id: str | None) -> str:
        if publish_at is None:
            raise TypeError("a task needs a time")
        return super().add_task(task, publish_at, task_id)


class Hangs(Folder):
    def remove_task(self, task_id: str) -> None:
        time.sleep(600)


class Waits(Folder):
    """A correct store that sleeps as a client does while its server works."""

    capabilities = {**Folder.capabilities, "uses_path": False, "survives_host_crash": False}

    def remove_task(self, task_id: str) -> None:
        time.sleep(2)
        super().remove_task(task_id)


class Dies(Folder):
    def remove_task(self, task_id: str) -> None:
        os.write(2, b"out of luck\n")
        os._exit(9)


class SaysNothingOfFiles(Folder):
    capabilities = {**Folder.capabilities, "uses_path": False}


class Untidy(Folder):
    """It keeps the bytes of removed tasks, in a file without the prefix, which all can read."""

    capabilities = {**Folder.capabilities, "private_files": True}

    def put(self, file: Path, text: str) -> None:
        with open(self.folder / "history", "a") as history:
            history.write(text)
        super().put(file, text)


class OneTemporaryFile(Folder):
    """It declares threads, forks and processes, which then share its one temporary file."""

    capabilities = {
        **Folder.capabilities,
        **dict.fromkeys(("multi_process", "multi_thread", "fork_safe"), True),
    }

    def put(self, file: Path, text: str) -> None:
        temporary = self.folder / f"{self.prefix}tmp"
        temporary.write_text(text)
        time.sleep(0.002)  # This lets the others in, because no example schedules them.
        temporary.rename(file)


class RarelyCareless(Folder):
    """Its hundredth removal is not durable."""

    removals = 0

    def remove_task(self, task_id: str) -> None:
        self.removals += 1
        self.file(task_id).unlink(missing_ok=True)
        if self.removals % 100:
            fsync(self.folder)
