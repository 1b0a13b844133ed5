"""Counts the tasks of all processes. It reads their logs while they are in use."""

from __future__ import annotations

from typing import NamedTuple

from lychgate.backend import Depth, is_running
from lychgate.disk.failures import Reporting
from lychgate.disk.foreign import is_foreign_log, not_understood
from lychgate.disk.format import WalAdd, decode_payload, parse_wal
from lychgate.disk.names import log_prefix
from lychgate.ids import added_at
from lychgate.records import Codec
from lychgate.stats import Stats
from lychgate_core.fs import Fs, OpenMode, closing
from lychgate_core.lines import body_of
from lychgate_core.wal import Wal, replay


class _Times(NamedTuple):
    """The times of one task, in seconds since the epoch."""

    due_at: float
    waiting_since: float | None  # This is None while the task runs.


def count_tasks(fs: Fs, directory: str, prefix: str, codec: Codec, stats: Stats) -> Depth:
    """Count the tasks, and report each log that cannot be read. Raises StorageError.

    The count is no snapshot, so it may miss tasks that move to another log meanwhile.
    """
    with Reporting("listing the logs", directory):
        paths = Wal(fs, directory, log_prefix(prefix)).paths()

    tasks: dict[str, _Times] = {}  # During an adoption, two logs may have the same id.
    for path in paths:
        try:
            with closing(fs, fs.open(path, OpenMode.READ)) as log:
                if is_foreign_log(fs, log):
                    stats.report("foreign_files", not_understood(path))
                else:
                    tasks |= _times(fs, log, codec)
        except FileNotFoundError:
            pass  # A worker has adopted or rotated the log meanwhile.
        except OSError as error:
            message = f"the tasks in {path!r} are not counted ({error.strerror}); check that file"
            stats.report("wal_files_unreadable", message)

    now = fs.now()
    due = [task for task in tasks.values() if task.due_at <= now]
    ages = [max(0.0, now - task.waiting_since) for task in due if task.waiting_since is not None]
    return Depth(waiting=len(tasks), due=len(due), oldest_s=max(ages, default=None))


def _times(fs: Fs, log: int, codec: Codec) -> dict[str, _Times]:
    """Return the times of each task in an open log, by the task's id."""
    times: dict[str, _Times] = {}
    written_at = fs.status(log).modified_at
    for line in replay(fs, log).tasks.values():
        task = parse_wal(body_of(line))
        if not isinstance(task, WalAdd):
            continue

        # A task that is stored as running waits again if its worker has died.
        if is_running(decode_payload(codec, task.payload)) and _has_owner(fs, log):
            waiting_since = None
        else:
            # Our ids contain their time. For an id that a caller chose, the log's time must do.
            waiting_since = task.publish_at or added_at(task.task_id) or written_at
        times[task.task_id] = _Times(task.publish_at or 0.0, waiting_since)
    return times


def _has_owner(fs: Fs, log: int) -> bool:
    """Return True if the log is locked, as it is for as long as its worker has it open."""
    is_orphan = fs.try_lock(log)
    if is_orphan:
        fs.unlock(log)
    return not is_orphan
