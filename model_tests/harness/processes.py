"""Finds processes in /proc, so that a test can check that a command leaves none behind."""

from __future__ import annotations

import re
import signal
from pathlib import Path

from lychgate_conformance.linux import procfs


def fields_of_stat() -> list[tuple[int, list[bytes]]]:
    """Return the id of each process, with its state, parent, group and session."""
    return [(pid, it.rpartition(b")")[2].split()) for pid, it in procfs.of_every_process("stat")]


def children_of(parent: int) -> list[int]:
    return [pid for pid, it in fields_of_stat() if int(it[1]) == parent]


def processes_below(path: Path) -> list[int]:
    """Return the ids of the processes whose environment variable MARK names this directory."""
    mark = f"MARK={path}".encode()
    return [pid for pid, it in procfs.of_every_process("environ") if mark in it.split(b"\0")]


def survivors(path: Path) -> list[int]:
    """Return the marked processes that nobody has killed.

    A killed process disappears only when it next gets the processor, and only its parent can wait
    for that. Until then, /proc shows SIGKILL among its pending signals.
    """
    statuses = dict(procfs.of_every_process("status"))
    return [pid for pid in processes_below(path) if not _is_killed(statuses.get(pid, b""))]


def _is_killed(status: bytes) -> bool:
    """Return True if /proc/PID/status has SIGKILL in its hexadecimal mask of pending signals."""
    pending = re.search(rb"ShdPnd:\t(\w+)", status)
    return pending is not None and bool(int(pending[1], 16) & 1 << (signal.SIGKILL - 1))
