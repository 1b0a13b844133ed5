"""Compares the cost of rejected designs with that of the chosen ones (`./dev bench designs`).

    a compaction by journal, instead of by rename                    (D21, decision 6)
    an add with a second fsync between truncation and append         (D29, decision 4)
    an add that also fsyncs the directory                            (D32, decision 1)
    eight writers that share fsyncs under a second lock              (decision 14)

It makes only the bare system calls that reach the disk, because the designs share everything else.
"""

from __future__ import annotations

import fcntl
import os
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from dev.bench.measure import Figure, Side, compare, timed, together
from dev.bench.store import Plan, read_files, scratch, write_dead
from lychgate.core.lock import FIRST_PAUSE_SECONDS

_LINE = b"x" * 299 + b"\n"
_ROUNDS = 3


def designs(plan: Plan) -> list[Figure]:
    with scratch(plan, "designs") as base:
        plan.note("journal next to rename")
        source = write_dead(base / "big", plan.size)
        big = f"{source.stat().st_size / 1e6:.0f} MB"
        compacted = compare(
            timed(lambda: _by_journal(base, source)),
            timed(lambda: _by_rename(base, source)),
            _ROUNDS,
        )
        plan.note("two fsyncs next to one")
        twice = compare(_adder(base, truncate=True), _adder(base), plan.rounds, plan.each)
        plan.note("directory fsync in every add")
        named = compare(_adder(base, directory=True), _adder(base), plan.rounds, plan.each)
        plan.note("a second lock for the fsync")
        shared = compare(partial(_writers, plan, True), partial(_writers, plan, False), _ROUNDS)
    return [
        shared.row("8 writers share fsyncs under a second lock", "fsync under the lock"),
        compacted.row(f"compaction by journal, {big}", "compaction by rename"),
        twice.row("append with truncate and fsync before it", "append, fsync"),
        named.row("append, fsync, fsync of the directory", "append, fsync"),
    ]


def _sync_directory(path: Path) -> None:
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    os.fsync(fd)
    os.close(fd)


def _by_rename(base: Path, source: Path) -> None:
    """Compact as the engine does: copy to a temporary file, fsync, rename, fsync the directory."""
    fd = os.open(base / "temporary", os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    read_files(source, into=fd)
    os.fsync(fd)
    os.close(fd)
    os.rename(base / "temporary", base / "live")
    _sync_directory(base)


def _by_journal(base: Path, source: Path) -> None:
    """Compact as Journal.tla does: make a journal durable, overwrite, and discard the journal."""
    journal = os.open(base / "journal", os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    live = os.open(base / "live", os.O_WRONLY | os.O_CREAT, 0o600)
    read_files(source, into=journal)
    os.fsync(journal)
    _sync_directory(base)
    os.ftruncate(live, 0)
    read_files(source, into=live)
    os.fsync(live)
    os.ftruncate(journal, 0)
    os.fsync(journal)
    os.unlink(base / "journal")
    os.close(live)
    os.close(journal)


def _adder(base: Path, truncate: bool = False, directory: bool = False) -> Side:
    path = base / f"add-{truncate}-{directory}"

    def add() -> None:
        fd = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        if truncate:
            os.ftruncate(fd, os.fstat(fd).st_size)
            os.fsync(fd)
        os.write(fd, _LINE)
        os.fsync(fd)
        os.close(fd)
        if directory:
            _sync_directory(base)

    return timed(add)


def _writers(plan: Plan, second_lock: bool) -> float:
    """Return the seconds for each add of eight writers that poll for locks (D14)."""
    synced = 0

    def add() -> None:
        nonlocal synced
        with open(base / "live", "ab", buffering=0) as file, open(base / "lock", "ab") as second:
            _lock(file.fileno())
            file.write(_LINE)
            if second_lock:
                fcntl.flock(file, fcntl.LOCK_UN)
                _lock(second.fileno(), lambda: file.tell() > synced)
            if file.tell() > synced:
                size = os.fstat(file.fileno()).st_size
                os.fsync(file)
                synced = size

    with scratch(plan, "writers") as base:
        return together(add, 8, plan.count)[0]


def _lock(fd: int, is_needed: Callable[[], bool] = lambda: True) -> None:
    seconds = FIRST_PAUSE_SECONDS
    while is_needed():
        try:
            return fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            time.sleep(seconds)
            seconds = max(0.95 * seconds, 0.05 * FIRST_PAUSE_SECONDS)  # The core does the same.
