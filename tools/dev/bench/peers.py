"""Compares the engine with other Python queues, its *peers* (`./dev bench peers`).

The peers are an optional extra. Each runs with its defaults, and with these durable settings:

    persist-queue  FIFOSQLiteQueue(auto_commit=True): WAL journal, SQLite's own synchronous=FULL
    litequeue      LiteQueue; its PRAGMA synchronous=NORMAL is set to FULL
    huey           SqliteStorage(fsync=True): WAL journal, synchronous=FULL
"""

from __future__ import annotations

import importlib
import json
from collections.abc import Callable
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

from dev.bench.measure import Figure, compare, timed, version_of
from dev.bench.store import PREFIX, TASK, Plan, dead_adder, scratch
from lychgate import Disk

INSTALL = "install them with .venv/bin/pip install -e .[bench]"


class PeerMissing(Exception):
    """A peer is not installed."""


def _import(module: str) -> Any:  # The peers have no type annotations.
    try:
        return importlib.import_module(module)
    except ImportError as error:
        raise PeerMissing(str(error)) from error


def _persist_queue(path: Path, durable: bool) -> Callable[[], object]:
    queue = _import("persistqueue").FIFOSQLiteQueue(
        str(path), auto_commit=True, multithreading=True
    )
    return lambda: queue.put(TASK)


def _litequeue(path: Path, durable: bool) -> Callable[[], object]:
    queue = _import("litequeue").LiteQueue(str(path / "queue.sqlite3"))
    if durable:
        queue.conn.execute("PRAGMA synchronous = FULL")
    return lambda: queue.put(json.dumps(TASK))


def _huey(path: Path, durable: bool) -> Callable[[], object]:
    options = {"fsync": True} if durable else {}
    storage = _import("huey.storage").SqliteStorage(filename=str(path / "queue.sqlite3"), **options)
    return lambda: storage.enqueue(json.dumps(TASK).encode())


PEERS: dict[str, tuple[str, Callable[[Path, bool], Callable[[], object]]]] = {
    "persist-queue": ("put", _persist_queue),
    "litequeue": ("put", _litequeue),
    "huey": ("enqueue", _huey),
}


def peers(plan: Plan) -> list[Figure]:
    """Compare the engine with each installed peer. Raise PeerMissing if none is installed."""
    results: list[Figure] = []
    missing: list[str] = []
    with scratch(plan, "peers") as base:
        with Disk(base / "own") as usual, Disk(base / "each", PREFIX, 0) as each:
            calls: dict[str, tuple[Callable[[], object], bool]] = {
                "add_task": (lambda: usual.add_task(TASK), False),
                "add_task, fsync_frequency=0": (lambda: each.add_task(TASK), True),
                "add_dead_task": (dead_adder(usual), True),
            }
            for name, (verb, make) in PEERS.items():
                plan.note(f"next to {name}")
                for what, (call, durable) in calls.items():
                    try:
                        put = make(Path(mkdtemp(dir=base)), durable)
                    except PeerMissing:
                        missing.append(name)
                        break
                    setting = "durable" if durable else "default settings"
                    times = compare(timed(call), timed(put), plan.rounds, plan.each)
                    label = f"{name} {version_of(name)} {verb}, {setting}"
                    results.append(times.row(what, label, goal=1.0))
    if not results:
        raise PeerMissing(f"the other queues are missing; {INSTALL}")
    if missing:
        plan.note(f"some queues are missing ({', '.join(missing)}); {INSTALL}")
    return results
