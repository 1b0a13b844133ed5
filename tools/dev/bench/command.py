"""`./dev bench` measures the engine next to bare system calls and other queues, in the same run.

It prints what it measured and on which machine. It asserts nothing, because times differ between
machines, and even the ratios depend on how long the disk takes for an fsync.
"""

from __future__ import annotations

import argparse
import shlex
import shutil
import tempfile
from collections.abc import Callable
from dataclasses import asdict
from functools import partial
from pathlib import Path

from dev.bench import (
    delivery,
    designs,
    loads,
    peers,
    programs,
    queue_peers,
    sql,
    start_peers,
    store,
    suite,
    workers,
)
from dev.bench.measure import Figure, surroundings
from dev.bench.store import Plan
from lychgate_tools.operate.doctor.mounts import mount_of
from lychgate_tools.ui import ExitCode, Progress, UserError, print_json, table, unknown

EXAMPLE = "./dev bench dead-add compaction --path /srv/queue --size 100000"
BENCHES: dict[str, Callable[[Plan], list[Figure]]] = {
    "callers": loads.callers,
    "retry-all": loads.retry_all,
    "dead-add": store.dead_add,
    "wal-add": store.wal_add,
    "compaction": store.compaction,
    "first-page": store.first_page,
    "reads": store.reads,
    "recovery": store.recovery,
    "lock-timeout": store.lock_timeout,
    "designs": designs.designs,
    "peers": peers.peers,
    "sql": sql.sql,
    "spread": workers.spread,
    "delayed": workers.delayed,
    "queue-peers": queue_peers.peers,
    "start-peers": start_peers.peers,
    "delivery": delivery.delivery,
    "suite": suite.suite,
    "crash": programs.crash,
}

SIZE = 1_000_000
COUNT = 1000
_BYTES_A_RECORD = 300
_COPIES = 4  # This many copies of the largest store may exist at once.


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "names", nargs="*", metavar="NAME", help=f"run only these benchmarks: {', '.join(BENCHES)}"
    )
    parser.add_argument(
        "--path",
        metavar="DIR",
        help="measure in a temporary directory inside DIR (default: the system's own)",
    )
    parser.add_argument(
        "--size",
        type=_at_least_100,
        default=SIZE,
        metavar="N",
        help="put N records into the large stores (default: %(default)s)",
    )
    parser.add_argument(
        "--count",
        type=_at_least_1,
        default=COUNT,
        metavar="N",
        help="call each small operation N times (default: %(default)s)",
    )


def _at_least_100(text: str) -> int:
    return _whole(text, 100)


def _at_least_1(text: str) -> int:
    return _whole(text, 1)


def _whole(text: str, least: int) -> int:
    if not text.isascii() or not text.isdigit() or int(text) < least:
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number of at least {least}")
    return int(text)


def run(args: argparse.Namespace) -> int:
    for name in args.names:
        if name not in BENCHES:
            raise unknown("benchmark", name, BENCHES)
    names = args.names or list(BENCHES)
    try:
        with tempfile.TemporaryDirectory(prefix="lychgate-bench-", dir=args.path) as directory:
            _check_space(directory, names, args.size)
            return _measure(Path(directory), names, args)
    except OSError as error:
        raise UserError(f"cannot measure here: {error}; name another place with --path") from error


def _check_space(directory: str, names: list[str], size: int) -> None:
    small = {"wal-add", "peers", "suite", "crash"}
    wanted = size * _BYTES_A_RECORD * _COPIES if set(names) - small else 0
    free = shutil.disk_usage(directory).free
    if free < wanted:
        raise UserError(
            f"{wanted // 1_000_000:,} MB are needed, but only {free // 1_000_000:,} MB are free; "
            "give a smaller --size or another --path",
            ExitCode.INCONCLUSIVE,
        )


def _measure(directory: Path, names: list[str], args: argparse.Namespace) -> int:
    where = surroundings(str(directory), [shlex.quote(word) for word in _words(args)])
    results: list[tuple[str, Figure]] = []
    missing: dict[str, str] = {}
    with Progress("measuring", total=len(names), unit="benchmarks") as progress:
        for done, name in enumerate(names):
            note = partial(_note, progress, done, name)
            plan = Plan(directory, args.size, args.count, note)
            try:
                results += [(name, result) for result in BENCHES[name](plan)]
            except peers.PeerMissing as error:
                missing[name] = str(error)
    mount = mount_of(str(directory))
    notes = [f"{name}: {text}" for name, text in missing.items()]
    if mount is not None and mount.kind in ("tmpfs", "ramfs"):
        notes.append(f"{mount.kind} is in memory, so an fsync is free; name a disk with --path")
    if args.json:
        rows = [{"bench": name, **asdict(result)} for name, result in results]
        print_json({"where": where, "results": rows, "notes": notes})
    else:
        _show(where, results, notes)
    return ExitCode.INCONCLUSIVE if missing and args.names else ExitCode.OK


def _note(progress: Progress, done: int, name: str, text: str) -> None:
    progress.update(done, f"{name}: {text}")


def _words(args: argparse.Namespace) -> list[str]:
    """Return the arguments that repeat this run, including the defaults."""
    place = ["--path", args.path] if args.path else []
    return [*args.names, *place, "--size", str(args.size), "--count", str(args.count)]


def _show(where: dict[str, str], results: list[tuple[str, Figure]], notes: list[str]) -> None:
    for name, text in where.items():
        print(f"{name + ':':13}{text}")
    if results:
        headers = ("bench", "measured", "median", "compared with", "its median", "ratio", "goal")
        print()
        print(table(headers, [(name, *_row(result)) for name, result in results]))
        notes = [f"{name}: {r.what}: {r.note}" for name, r in results if r.note] + notes
    if notes:
        print()
    for note in notes:
        print(note)


def _row(result: Figure) -> tuple[object, ...]:
    goal = "-"
    if result.goal is not None:
        goal = f"{result.goal:.3g} {'met' if result.ratio <= result.goal else 'missed'}"
    return (
        result.what,
        _amount(result.value, result.unit),
        result.reference,
        _amount(result.reference_value, result.unit),
        f"{result.ratio:.2f}",
        goal,
    )


def _amount(value: float, unit: str) -> str:
    if unit == "bytes":
        return f"{value / 1e6:,.1f} MB"
    if value < 1e-3:
        return f"{value * 1e6:.1f} µs"
    return f"{value * 1e3:.2f} ms" if value < 1 else f"{value:.2f} s"
