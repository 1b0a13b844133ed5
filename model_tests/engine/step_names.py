"""Gives each system call of the engine the name of its TLA+ action.

The name follows from the call and from the kind of file that it touches. Where one call on one file
serves several actions, the function of the engine that makes it decides.
"""

from __future__ import annotations

import inspect
import re
from functools import cache
from pathlib import Path
from typing import NamedTuple

import lychgate
from lychgate.core.wal import NAME_PATTERN
from lychgate.delivery import segments
from model_tests.harness.scheduler import SystemCall

LOCK, LIVE, COPY, LOG, DIRECTORY = "lock", "live", "copy", "log", "directory"
QUEUE_LOCK, META, SEGMENT = "queue lock", "meta", "segment"  # The delivery queue has these files.

_ENGINE = f"{Path(lychgate.__file__).parent}/"
_LOG_NAME = re.compile(f"{NAME_PATTERN}$")
_HELPERS = ("core/fs.py", "core/lines.py")


class Naming(NamedTuple):
    """Names the action of a call on one kind of file, optionally `inside` one engine function."""

    action: str
    call: str
    kind: str
    inside: str = ""


NAMINGS = (
    Naming("OpenLock", "open", LOCK),
    Naming("Lock", "try_lock", LOCK),
    Naming("CheckLock", "is_named", LOCK),
    Naming("Sleep", "sleep", DIRECTORY),
    Naming("Unlock", "unlock", LOCK),
    Naming("CloseLock", "close", LOCK),
    Naming("ReadFlag", "read", LOCK),
    Naming("SetFlag", "overwrite", LOCK, "set_dirty"),
    Naming("ClearFlag", "overwrite", LOCK),
    Naming("OpenLive", "open", LIVE),
    Naming("StatLive", "status", LIVE),
    Naming("ReadTail", "read", LIVE, "end_of_last_line"),
    Naming("ReadLive", "read", LIVE),
    Naming("Repair", "truncate", LIVE),
    Naming("Write", "append", LIVE),
    Naming("Fsync", "fsync", LIVE),
    Naming("CloseLive", "close", LIVE),
    Naming("CreateCopy", "open", COPY),
    Naming("UnlinkCopy", "unlink", COPY),
    Naming("SetOwner", "set_owner", COPY),
    Naming("Copy", "append", COPY),
    Naming("FsyncCopy", "fsync", COPY),
    Naming("Rename", "rename", COPY),
    Naming("CloseCopy", "close", COPY),
    Naming("MakeDir", "make_dir", DIRECTORY),
    Naming("FsyncParent", "fsync_dir", DIRECTORY, "make_directory"),
    Naming("FsyncDeletion", "fsync_dir", DIRECTORY, "_delete_old_files"),
    Naming("FsyncName", "fsync_dir", DIRECTORY, "_rewrite"),
    Naming("FsyncQueueDir", "fsync_dir", DIRECTORY, "publish"),
    Naming("FsyncQueueDir", "fsync_dir", DIRECTORY, "add_segment"),
    Naming("FsyncQueueDir", "fsync_dir", DIRECTORY, "replace"),
    Naming("ListQueue", "list_dir", DIRECTORY, "read_queue"),
    Naming("ListQueue", "list_dir", DIRECTORY, "reject_foreign"),
    Naming("FsyncDir", "fsync_dir", DIRECTORY),
    Naming("ListLogs", "list_dir", DIRECTORY),
    Naming("Create", "open", LOG, "_create"),
    Naming("OpenLog", "open", LOG),
    Naming("Own", "try_lock", LOG, "_create"),
    Naming("Claim", "try_lock", LOG),
    Naming("CheckLog", "is_named", LOG),
    Naming("StatLog", "status", LOG),
    Naming("ReadLog", "read", LOG),
    Naming("Copy", "append", LOG, "_rewrite"),
    Naming("Merge", "append", LOG, "adopt"),
    Naming("Write", "append", LOG),
    Naming("FsyncCopy", "fsync", LOG, "_rewrite"),
    Naming("FsyncMerge", "fsync", LOG, "adopt"),
    Naming("Fsync", "fsync", LOG),
    Naming("Unlink", "unlink", LOG, "_delete_old_files"),
    Naming("Discard", "unlink", LOG),
    Naming("CloseLog", "close", LOG),
    Naming("OpenLock", "open", QUEUE_LOCK),
    Naming("Lock", "try_lock", QUEUE_LOCK),
    Naming("CheckLock", "is_named", QUEUE_LOCK),
    Naming("ReadFlag", "read", QUEUE_LOCK),
    Naming("SetFlag", "overwrite", QUEUE_LOCK, "set_dirty"),
    Naming("ClearFlag", "overwrite", QUEUE_LOCK),
    Naming("CloseLock", "close", QUEUE_LOCK),
    Naming("CreateMeta", "open", META, "replace"),
    Naming("OpenMeta", "open", META),
    Naming("ReadMeta", "read", META),
    Naming("UnlinkMeta", "unlink", META),
    Naming("WriteMeta", "append", META),
    Naming("FsyncMeta", "fsync", META),
    Naming("CloseMeta", "close", META),
    Naming("RenameMeta", "rename", META),
    Naming("OpenSegment", "open", SEGMENT, "read_queue"),
    Naming("CreateSegment", "open", SEGMENT),
    Naming("ReadSegment", "read", SEGMENT),
    Naming("CopyItems", "append", SEGMENT, "publish"),
    Naming("AppendEvent", "append", SEGMENT),
    Naming("FsyncSegment", "fsync", SEGMENT),
    Naming("UnlinkSegment", "unlink", SEGMENT),
    Naming("CloseSegment", "close", SEGMENT),
)
"""The first row that fits gives the name."""


class Step(NamedTuple):
    """Holds a system call, its action, and the file and line of the engine that has made it."""

    action: str
    call: SystemCall
    place: tuple[str, int] | None

    @property
    def data(self) -> bytes | None:
        """Return the bytes that the call writes, or None if it is not a write."""
        return self.call.arguments[-1] if self.call.name in ("append", "overwrite") else None

    def __str__(self) -> str:
        return f"{self.action}({self.call.path.rpartition('/')[2]})"


def step_of(call: SystemCall) -> Step:
    """Name a call that this thread is about to make. A mutant's other calls keep their own name."""
    functions: set[str] = set()
    place = None
    frame = inspect.currentframe()
    while frame is not None:
        code = frame.f_code
        if code.co_filename.startswith(_ENGINE):
            functions.add(code.co_name)
            name = code.co_filename.removeprefix(_ENGINE)
            if place is None and name.startswith("core/") and name not in _HELPERS:
                place = name, frame.f_lineno
        frame = frame.f_back
    for naming in _namings(call.name, _kind_of(call.path)):
        if not naming.inside or naming.inside in functions:
            return Step(naming.action, call, place)
    return Step(call.name, call, place)


@cache
def _namings(call: str, kind: str) -> list[Naming]:
    return [naming for naming in NAMINGS if (naming.call, naming.kind) == (call, kind)]


def _kind_of(path: str) -> str:
    name = path.rpartition("/")[2]
    if name == segments.LOCK:
        return QUEUE_LOCK
    if name.removesuffix(segments.TEMPORARY) in (segments.FORMAT, segments.MANIFEST):
        return META
    if segments.parse_segment_name(name):
        return SEGMENT
    if "dead_tasks" not in name:
        return LOG if _LOG_NAME.search(path) else DIRECTORY
    return LOCK if path.endswith(".lock") else COPY if path.endswith(".tmp") else LIVE
