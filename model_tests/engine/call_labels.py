"""Labels for the system calls that the tests of `Disk` count, or after which they stop it.

A label follows from the call, the kind of its file, and sometimes the function that makes it. Many
labels borrow the name of a TLA+ action, but nothing here is compared with a specification. Add a
row only when a test needs it, because any other call is labelled with its own name.
"""

from __future__ import annotations

import inspect
import re
from traceback import walk_stack
from typing import NamedTuple

from lychgate_core.wal import NAME_PATTERN

LOCK, LIVE, COPY, LOG, DIRECTORY = "lock", "live", "copy", "log", "directory"

_LOG_NAME = re.compile(f"{NAME_PATTERN}$")


class Naming(NamedTuple):
    """The label of a call on one kind of file, optionally `inside` one function of the engine."""

    label: str
    call: str
    kind: str
    inside: str = ""


NAMINGS = (
    Naming("Lock", "try_lock", LOCK),
    Naming("Sleep", "sleep", DIRECTORY),
    Naming("SetFlag", "overwrite", LOCK, "set_dirty"),
    Naming("ClearFlag", "overwrite", LOCK),
    Naming("ReadTail", "read", LIVE, "end_of_last_line"),
    Naming("ReadLive", "read", LIVE),
    Naming("Repair", "truncate", LIVE),
    Naming("Write", "append", LIVE),
    Naming("Fsync", "fsync", LIVE),
    Naming("CreateCopy", "open", COPY),
    Naming("Copy", "append", COPY),
    Naming("FsyncCopy", "fsync", COPY),
    Naming("Rename", "rename", COPY),
    Naming("FsyncDir", "fsync_dir", DIRECTORY, "_publish"),
    Naming("Copy", "append", LOG, "_rewrite"),
    Naming("Merge", "append", LOG, "adopt"),
    Naming("Write", "append", LOG),
    Naming("FsyncCopy", "fsync", LOG, "_rewrite"),
    Naming("FsyncMerge", "fsync", LOG, "adopt"),
    Naming("Fsync", "fsync", LOG),
)
"""The first row that fits gives the label."""


def label_of(call: str, path: str) -> str:
    """Return the label of a system call that this thread is about to make."""
    kind = _kind_of(path)
    functions = {frame.f_code.co_name for frame, _ in walk_stack(inspect.currentframe())}
    for naming in NAMINGS:
        is_inside = not naming.inside or naming.inside in functions
        if naming.call == call and naming.kind == kind and is_inside:
            return naming.label
    return call


def _kind_of(path: str) -> str:
    name = path.rpartition("/")[2]
    if "dead_tasks" not in name:
        return LOG if _LOG_NAME.search(path) else DIRECTORY
    return LOCK if path.endswith(".lock") else COPY if path.endswith(".tmp") else LIVE
