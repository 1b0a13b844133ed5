"""Checks the files in a directory: the store of each prefix, leftovers, and unrelated files.

This reads only names, sizes and the dirty flag. It takes no lock, because a worker does not adopt a
WAL that is locked. It learns from /proc/locks which files other processes have locked.
"""

from __future__ import annotations

import os
import re
import shlex
import stat
from collections import defaultdict

from lychgate.core.lock import DIRTY_FLAG
from lychgate.disk.names import VERSION
from lychgate_tools.operate.doctor.check import FAILS, NOTE, OK, WARNING, Check
from lychgate_tools.operate.doctor.foreign import foreign_files

_NAME = re.compile(
    rf"(.*)(?:dead_tasks(?:(?P<lock>\.lock)|(?P<temporary>-{VERSION}\.tmp)|(?P<data>-{VERSION}))"
    rf"|(?P<wal>{VERSION}-\d{{8}}-\d+-[0-9a-f]{{16}}))",
    re.ASCII | re.DOTALL,
)
_NAMED_MAX = 5


_Files = dict[str, list[os.stat_result]]
"""This groups the files of one prefix by their kind: `lock`, `data`, `temporary` or `wal`."""


def look(directory: str) -> list[Check]:
    """Return a check for each store, for each unsafe or foreign file, and for all other files."""
    try:
        names = sorted(os.listdir(directory))
    except OSError as error:
        fix = "let this user read the directory"
        return [Check("files", FAILS, f"the directory cannot be listed: {error.strerror}", fix)]
    owners = {0, os.geteuid(), os.stat(directory).st_uid}
    stores: dict[str, _Files] = {}
    foreign: list[str] = []
    checks = foreign_files(directory, names)
    for name in names:
        kind = _NAME.fullmatch(name)
        if kind is None:
            foreign.append(name)
            continue
        path = os.path.join(directory, name)
        try:
            found = os.stat(path)
            wrong = _distrust(path, found, owners)
        except FileNotFoundError:
            if not os.path.islink(path):
                continue  # A worker has removed the file since we listed the directory.
            wrong = "it is a symlink whose target does not exist", f"rm {shlex.quote(path)}"
        except OSError as error:
            wrong = f"{error.strerror}", f"look at it: ls -l {shlex.quote(path)}"
        if wrong is not None:
            checks.append(Check(f"file {name!r}", FAILS, *wrong))
            continue
        stores.setdefault(kind[1], defaultdict(list))[str(kind.lastgroup)].append(found)
    locked = _locked_inodes()
    for prefix, store in sorted(stores.items()):
        checks.append(_describe(directory, prefix, store, locked))
    if foreign:
        shown = ", ".join(repr(name) for name in foreign[:_NAMED_MAX])
        more = f" and {len(foreign) - _NAMED_MAX:,} more" if len(foreign) > _NAMED_MAX else ""
        checks.append(Check("other files", NOTE, f"the disk backend leaves alone {shown}{more}"))
    return checks


def _distrust(path: str, found: os.stat_result, owners: set[int]) -> tuple[str, str] | None:
    """Return why a file of the store is unsafe and the suggested fix, or None if it is safe."""
    shown = shlex.quote(path)
    if not stat.S_ISREG(found.st_mode):
        return "the store needs a regular file with this name", f"mv {shown} {shown}.moved"
    if os.path.islink(path) and os.lstat(path).st_uid not in owners:
        return "it is a symlink that another user created", f"rm {shown}"
    if found.st_uid not in owners:
        return f"it belongs to user {found.st_uid}, who can change it", f"move it away: {shown}"
    if found.st_nlink > 1:
        fix = f"find the other name, and replace it by a copy: find / -samefile {shown}"
        return "it has a second hard link, so the store will not write to it", fix
    if found.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        return "other users may change it", f"chmod go-w {shown}"
    return None


def _describe(directory: str, prefix: str, store: _Files, locked: frozenset[int] | None) -> Check:
    state, parts, fix = OK, [], ""
    if store["data"]:
        parts.append(f"{store['data'][0].st_size:,} bytes of dead tasks")
    busy = any(file.st_ino in (locked or ()) for file in store["lock"])
    if busy:
        parts.append("a process holds its lock now")
    elif store["lock"]:
        parts.append(_describe_flag(os.path.join(directory, f"{prefix}dead_tasks.lock")))
    if store["temporary"] and not busy:
        state = NOTE
        parts.append("a temporary file was left, which the next compaction replaces")
    if store["wal"]:
        parts.append(_describe_wals(store["wal"], locked))
        if locked is not None and any(wal.st_ino not in locked for wal in store["wal"]):
            state = NOTE
    if store["data"] and not store["lock"]:
        state = WARNING
        parts.append("the lock file is missing, so it was deleted or left out of a backup")
        fix = "keep clean-up jobs away from this directory; the store creates a new lock file"
    return Check(f"store {prefix!r}", state, "; ".join(parts), fix)


def _describe_wals(wals: list[os.stat_result], locked: frozenset[int] | None) -> str:
    size = sum(wal.st_size for wal in wals)
    text = f"{len(wals):,} WAL file{'s' if len(wals) > 1 else ''}, {size:,} bytes"
    if locked is None:
        return text
    orphans = sum(wal.st_ino not in locked for wal in wals)
    if not orphans:
        return text
    return f"{text}; a worker will adopt the files with no owner ({orphans:,})"


def _describe_flag(path: str) -> str:
    """Say what the dirty flag in a lock file means (docs/formats.md)."""
    try:
        with open(path, "rb") as file:
            flag = file.read(len(DIRTY_FLAG) + 1)
        with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as file:
            boot = file.read().strip()
    except OSError:
        return "its dirty flag cannot be read"
    if flag.split() == [b"clean", boot.encode("ascii")]:
        return "the last change is finished and durable"
    if flag.startswith(b"clean "):
        return "the host has restarted, so the next change first copies the dead-letter file"
    return "a change was left unfinished, so the next change first copies the dead-letter file"


def _locked_inodes() -> frozenset[int] | None:
    """Return the inodes on which a process holds a flock, or None if the system does not say.

    A line of /proc/locks reads `1: FLOCK  ADVISORY  WRITE 708 08:01:1234 0 EOF`. We ignore the
    device, because some file systems report different device numbers there and in stat.
    """
    found: set[int] = set()
    try:
        with open("/proc/locks", encoding="ascii", errors="replace") as file:
            for line in file:
                fields = line.split()
                if len(fields) > 5 and fields[1] == "FLOCK":
                    found.add(int(fields[5].rpartition(":")[2]))
    except (OSError, ValueError):
        return None
    return frozenset(found)
