"""Keeps each log within reach of the user who owns the store.

A log has mode 0600, so only its owner and root can adopt its tasks. If root enqueues a task in the
store of a service, or runs its worker by hand, it therefore gives its log to the owner of the
dead-letter file. SQLite does the same for its own log. If that file is root's own, and others may
write it, the log goes to the owner of the directory.
"""

from __future__ import annotations

from contextlib import suppress

from lychgate.disk.damage import DamagedLines, SavingWal
from lychgate.disk.os_fs import ResolvingFs
from lychgate_core.wal import LogFile


class OwnedWal(SavingWal):
    """A log whose files get the owner of the dead-letter file before they get a task."""

    def __init__(
        self, fs: ResolvingFs, directory: str, prefix: str, damaged: DamagedLines, live_path: str
    ) -> None:
        super().__init__(fs, directory, prefix, damaged)
        self._give_to_owner = fs.give_to_owner
        self._live_path = live_path

    def _create(self) -> LogFile:
        log = super()._create()
        try:
            self._give_to_owner(log.fd, self._live_path)
        except OSError:
            with suppress(OSError):  # Each attempt would otherwise leave an empty file.
                self._delete(log)
            raise
        return log
