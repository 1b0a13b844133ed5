"""Counts the tasks of all processes. It reads their logs while they are in use (U17)."""

from __future__ import annotations

from lychgate.backend import Depth, is_running
from lychgate.core.fs import Fs, OpenMode, closing
from lychgate.core.lines import body_of
from lychgate.core.wal import Wal, replay
from lychgate.disk.failures import Reporting
from lychgate.disk.foreign import is_foreign_log, not_understood
from lychgate.disk.format import WalAdd, decode_payload, parse_wal
from lychgate.ids import added_at
from lychgate.records import Codec
from lychgate.stats import Stats

Times = dict[str, tuple[float, float | None]]
"""Each task has its due time, and since when it has waited, which is None while it runs."""


def count_tasks(fs: Fs, directory: str, prefix: str, codec: Codec, stats: Stats) -> Depth:
    """Count the tasks, and report each log that had to be left out. Raises StorageError."""
    with Reporting("listing the logs", directory):
        paths = Wal(fs, directory, prefix).paths()
    tasks: Times = {}
    for path in paths:
        try:
            with closing(fs, fs.open(path, OpenMode.READ)) as log:
                if is_foreign_log(fs, log):
                    stats.report("foreign_files", not_understood(path))
                else:
                    tasks |= _times(fs, log, codec)
        except FileNotFoundError:
            pass  # A worker has adopted the log meanwhile.
        except OSError as error:
            message = f"the tasks in {path!r} are not counted ({error.strerror}); check that file"
            stats.report("wal_files_unreadable", message)
    now = fs.now()
    due = [since for due_at, since in tasks.values() if due_at <= now]
    ages = [max(0.0, now - since) for since in due if since is not None]
    return Depth(len(tasks), len(due), max(ages, default=None))


def _times(fs: Fs, log: int, codec: Codec) -> Times:
    """Return by id when each task is due, and since when it waits (None while it runs)."""
    times: Times = {}
    written_at = fs.status(log).modified_at  # This stands in for the time that a chosen id lacks.
    for line in replay(fs, log).tasks.values():
        if isinstance(task := parse_wal(body_of(line)), WalAdd):
            runs = is_running(decode_payload(codec, task.payload)) and _has_owner(fs, log)
            since = task.publish_at or added_at(task.task_id) or written_at
            times[task.task_id] = (task.publish_at or 0.0, None if runs else since)
    return times


def _has_owner(fs: Fs, log: int) -> bool:
    """Return True if the log is locked, as it is for as long as its worker has it open."""
    is_orphan = fs.try_lock(log)
    if is_orphan:
        fs.unlock(log)
    return not is_orphan
