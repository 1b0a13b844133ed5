"""Checks the files in a store's directory: stores by prefix, leftovers, files of other programs.

Reads names, sizes and the dirty flag. Takes no lock: a start that meets one leaves the file to
the next start. Who holds which lock is read from /proc/locks, as far as this process may see it.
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
    rf"(.*)(?:dead_tasks(?:(?P<lock>\.lock)|(?P<staging>-{VERSION}\.tmp)|(?P<data>-{VERSION}))"
    rf"|(?P<wal>{VERSION}-\d{{8}}-\d+-[0-9a-f]{{16}}))",
    re.ASCII | re.DOTALL,
)
_NAMED_MAX = 5


_Files = dict[str, list[os.stat_result]]
"""The files of one prefix: `lock`, `data`, `staging`, `wal`."""


def look(directory: str) -> list[Check]:
    """One check per store, one for everything else."""
    try:
        names = sorted(os.listdir(directory))
    except OSError as error:
        fix = "let this user read the directory"
        return [Check("files", FAILS, f"cannot be listed: {error.strerror}", fix)]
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
                continue  # a worker has just removed it
            wrong = "a link that leads nowhere", f"rm {shlex.quote(path)}"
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
        checks.append(Check("other files", NOTE, f"left alone: {shown}{more}"))
    return checks


def _distrust(path: str, found: os.stat_result, owners: set[int]) -> tuple[str, str] | None:
    """What is wrong with a file at one of the store's names, and how to fix it."""
    shown = shlex.quote(path)
    if not stat.S_ISREG(found.st_mode):
        return "not a regular file, where the store has one", f"mv {shown} {shown}.moved"
    if os.path.islink(path) and os.lstat(path).st_uid not in owners:
        return "a link that another user put here", f"rm {shown}"
    if found.st_uid not in owners:
        return f"it belongs to user {found.st_uid}, who can change it", f"move it away: {shown}"
    if found.st_nlink > 1:
        return "it has a second name, and changes with it", f"find it: find / -samefile {shown}"
    if found.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        return "other users may change it", f"chmod go-w {shown}"
    return None


def _describe(directory: str, prefix: str, store: _Files, locked: frozenset[int] | None) -> Check:
    state, parts, fix = OK, [], ""
    if store["data"]:
        parts.append(f"{store['data'][0].st_size:,} bytes of dead tasks")
    busy = any(file.st_ino in (locked or ()) for file in store["lock"])
    if busy:
        parts.append("somebody works on it now")
    elif store["lock"]:
        parts.append(_mark(os.path.join(directory, f"{prefix}dead_tasks.lock")))
    if store["staging"] and not busy:
        state = NOTE
        parts.append("an unfinished copy (staging), which the next copy replaces")
    if store["wal"]:
        parts.append(_describe_wals(store["wal"], locked))
        if locked is not None and any(wal.st_ino not in locked for wal in store["wal"]):
            state = NOTE
    if store["data"] and not store["lock"]:
        state = WARNING
        parts.append("no lock file: restored from a copy, or the lock was deleted")
        fix = "keep clean-up jobs away from here; the next change makes a new lock file"
    return Check(f"store {prefix!r}", state, "; ".join(parts), fix)


def _describe_wals(wals: list[os.stat_result], locked: frozenset[int] | None) -> str:
    size = sum(wal.st_size for wal in wals)
    text = f"{len(wals):,} WAL file{'s' if len(wals) > 1 else ''}, {size:,} bytes"
    if locked is None:
        return text
    orphans = sum(wal.st_ino not in locked for wal in wals)
    if not orphans:
        return text
    return f"{text}, {orphans:,} with no owner in sight: the next start takes them over"


def _mark(path: str) -> str:
    """What the lock file says (docs/formats.md)."""
    try:
        with open(path, "rb") as file:
            mark = file.read(len(DIRTY_FLAG) + 1)
        with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as file:
            boot = file.read().strip()
    except OSError:
        return "its dirty flag cannot be read"
    if mark.split() == [b"clean", boot.encode("ascii")]:
        return "finished and durable"
    if mark.startswith(b"clean "):
        return "last changed before this boot: the next change copies it first"
    return "a change was left unfinished: the next change copies it first"


def _locked_inodes() -> frozenset[int] | None:
    """The inodes that somebody holds a flock on, None where the system does not say.

    `1: FLOCK  ADVISORY  WRITE 708 08:01:1234 0 EOF`: the device is not compared, because some file
    systems give another one here than in stat.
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
