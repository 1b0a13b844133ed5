"""A disk backend with hooks, through which a mutant changes its files around the opening."""

from __future__ import annotations

import fcntl
import os
from contextlib import suppress

from lychgate import Disk


def is_wal(name: str, prefix: str) -> bool:
    return name.startswith(f"{prefix}0-")


class OpenedDisk(Disk):
    """A disk backend that adopts the orphans when it opens, with a hook before and after that."""

    def __init__(
        self, path: str = "storage", prefix: str = "deferred-", fsync_frequency: float = 0.5
    ) -> None:
        self.directory, self.prefix = os.path.abspath(path), prefix
        self.before_open()
        super().__init__(path, prefix, fsync_frequency)
        super().pending_tasks()
        self.after_open()

    def before_open(self) -> None:
        """Apply `rewrite` to each WAL file that no process owns."""
        for path, content in self.free().items():
            if (changed := self.rewrite(content)) != content:
                with open(path, "wb") as file:
                    file.write(changed)

    def rewrite(self, content: bytes) -> bytes:
        return content

    def after_open(self) -> None:
        """Do nothing. When this is called, the backend has adopted the orphaned tasks."""

    def files(self) -> list[str]:
        """Return the WAL files of all processes."""
        names = os.listdir(self.directory) if os.path.isdir(self.directory) else []
        return [
            os.path.join(self.directory, name)
            for name in sorted(names)
            if is_wal(name, self.prefix)
        ]

    def free(self) -> dict[str, bytes]:
        """Return the content of each regular WAL file that no process owns."""
        found = {}
        for path in self.files():
            if os.path.isfile(path) and not os.path.islink(path):
                with open(path, "rb") as file, suppress(BlockingIOError):
                    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    found[path] = file.read()
        return found
