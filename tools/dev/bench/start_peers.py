"""Measures how soon a worker starts another process's task (`./dev bench start-peers`, U10).

Each queue has one worker process, which is idle, and its own defaults. The enqueuer sends the time
of the monotonic clock, which all processes share, and the task prints how long ago that was.
"""

from __future__ import annotations

import random
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from importlib import import_module

from dev.bench.measure import Figure, version_of
from dev.bench.peers import INSTALL, PeerMissing
from dev.bench.store import Plan, scratch
from lychgate import Disk, Queue, Registry, Sql
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from lychgate_tools.sql_server import PostgresServer

Enqueue = Callable[[float], object]
_STARTS = 10


def note(sent: float) -> None:
    """Print how long ago this task was enqueued."""
    print(time.monotonic() - sent, flush=True)


def _own(place: str, is_worker: bool) -> Enqueue:
    tasks = Registry()
    target = tasks.task(name="note")(note)
    queue = Queue(Sql(place) if "://" in place else Disk(place), registry=tasks)
    if is_worker:
        queue.run()
    return lambda sent: queue.enqueue(target, sent)


def _huey(place: str, is_worker: bool) -> Enqueue:
    huey = import_module("huey").SqliteHuey(filename=place, fsync=True)
    target: Enqueue = huey.task(name="note")(note)
    if is_worker:
        huey.create_consumer().run()
    return target


def _procrastinate(place: str, is_worker: bool) -> Enqueue:
    module = import_module("procrastinate")
    kind = module.PsycopgConnector if is_worker else module.SyncPsycopgConnector
    app = module.App(connector=kind(conninfo=place))
    target = app.task(name="note")(note)
    if is_worker:
        app.run_worker()
    app.open()
    app.schema_manager.apply_schema()
    return lambda sent: target.defer(sent=sent)


QUEUES = {"lychgate": _own, "huey": _huey, "procrastinate": _procrastinate}


def _starts(name: str, place: str) -> list[float]:
    """Return the seconds from each enqueue to its start. The warm-up is left out."""
    enqueue = QUEUES[name](place, False)
    work = f"import {__name__} as it; it.QUEUES[{name!r}]({place!r}, True)"
    command = [sys.executable, "-c", work]
    worker = subprocess.Popen(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    assert worker.stdout is not None
    found = []
    try:
        for _ in range(_STARTS + 1):
            enqueue(time.monotonic())
            found.append(float(worker.stdout.readline()))
            time.sleep(random.uniform(0.5, 2.5))
    finally:
        worker.kill()
        worker.communicate()
    return found[1:]


def peers(plan: Plan) -> list[Figure]:
    """Compare each kind of store with a peer. Raise PeerMissing if no peer is installed."""
    results = []
    with scratch(plan, "starts") as base, ExitStack() as stack:
        url = f"sqlite:///{base}/own.db"
        apply(driver_of(url, str))
        pairs = [
            ("disk", str(base / "own"), "huey", str(base / "huey.db")),
            ("SQLite", url, "huey", str(base / "huey2.db")),
        ]
        if PostgresServer.missing() is None:
            server = stack.enter_context(PostgresServer())
            apply(driver_of(own := server.new_schema(), str))
            pairs.append(("PostgreSQL", own, "procrastinate", server.new_schema()))
        for what, place, peer, other in pairs:
            plan.note(f"{what}, next to {peer}")
            try:
                theirs = _starts(peer, other)
            except ImportError:
                continue
            ours = _starts("lychgate", place)
            first, second = statistics.median(ours), statistics.median(theirs)
            results.append(
                Figure(
                    f"start of a task, {what}",
                    first,
                    f"{peer} {version_of(peer)}",
                    second,
                    first / second,
                    note=f"longest {max(ours):.2f} s, {max(theirs):.2f} s",
                )
            )
    if not results:
        raise PeerMissing(f"huey and procrastinate are missing; {INSTALL}")
    return results
