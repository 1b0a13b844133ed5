"""`./dev trace`: record what the engine does, and let TLC say whether the spec allows it.

`record` writes traces from one of the sources; `check` runs TLC on any number of traces at once. A
rejected trace is shown with the step that no step of the spec matches, and with the guard that is
false there.
"""

from __future__ import annotations

import argparse
import io
from collections.abc import Callable
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any, TextIO

from dev.trace import fibers, processes
from dev.trace.check import Batch, TraceChecker, coverage
from dev.trace.dead_tasks_observer import DeadTasksRecorder
from dev.trace.delivery_observer import DeliveryRecorder
from dev.trace.explain import Rejection, explain
from dev.trace.format import read
from dev.trace.simulated import DeadTasksRun, DeliveryRun, WalRun
from dev.trace.wal_observer import WalRecorder
from lychgate_tools.check.options import positive
from lychgate_tools.check.spec_dir import locate
from lychgate_tools.tlc import toolchain
from lychgate_tools.tlc.runner import Runner
from lychgate_tools.ui import ExitCode, Progress, UserError, add_command, print_json, seconds, table

EXAMPLE = """./dev trace record simulator --count 20 --out traces
  ./dev trace check traces/simulator-1.jsonl"""
Record = Callable[[TextIO, int, int], int]
"""Writes the trace of a seed and a number of calls; how many steps it has."""

ALL_FAULTS = ("fail", "kill", "crash", "meddle", "fail", "remount")

SOURCES: dict[str, tuple[Record, str]] = {
    "simulator": (
        lambda out, seed, calls: DeadTasksRun(seed, calls).record(out),
        "dead tasks, 2 workers of 2 fibers on the simulated file system",
    ),
    "simulator-faults": (
        lambda out, seed, calls: DeadTasksRun(seed, calls, faults=ALL_FAULTS).record(out),
        "the same with failed calls, kills and crashes",
    ),
    "simulator-wal": (
        lambda out, seed, calls: WalRun(seed, calls, eager=bool(seed % 2)).record(out),
        "tasks, 3 workers on the simulated file system, killed now and then",
    ),
    "simulator-wal-faults": (
        lambda out, seed, calls: WalRun(seed, calls, eager=bool(seed % 2), fails=4).record(out),
        "the same with failed calls and short writes",
    ),
    "simulator-delivery": (
        lambda out, seed, calls: DeliveryRun(seed, calls).record(out),
        "a delivery queue on the simulated file system, killed now and then",
    ),
    "simulator-delivery-faults": (
        lambda out, seed, calls: DeliveryRun(seed, calls, fails=4).record(out),
        "the same with failed calls and short writes",
    ),
    "fibers": (
        partial(fibers.record, kind=DeadTasksRecorder),
        "dead tasks, one process of 4 asyncio tasks on real files",
    ),
    "fibers-wal": (partial(fibers.record, kind=WalRecorder), "tasks, the same"),
    "fibers-delivery": (
        partial(fibers.record, kind=DeliveryRecorder, fibers=1),
        "a delivery queue, one asyncio task on real files",
    ),
    "processes": (
        partial(processes.record, kind=DeadTasksRecorder),
        "dead tasks, 3 processes on real files, killed now and then",
    ),
    "processes-wal": (partial(processes.record, kind=WalRecorder), "tasks, the same"),
    "processes-delivery": (
        partial(processes.record, kind=DeliveryRecorder, workers=1),
        "a delivery queue of one process on real files, killed now and then",
    ),
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    verbs = parser.add_subparsers(dest="verb", metavar="record|check", required=True)

    known = "\n".join(f"  {name:25} {about}" for name, (_, about) in SOURCES.items())
    example = f"./dev trace record processes --calls 40 --out traces\n\nsources:\n{known}"
    record = add_command(verbs, "record", "write traces, one file for each seed", example)
    record.add_argument("source", choices=list(SOURCES), metavar="SOURCE")
    record.add_argument("--out", default=".", metavar="DIR", help="write traces to this directory")
    record.add_argument("--seed", type=positive, default=1, metavar="N", help="the first seed")
    record.add_argument("--count", type=positive, default=1, metavar="N", help="number of traces")
    record.add_argument(
        "--calls", type=positive, default=20, metavar="N", help="calls of each task or process"
    )

    summary = "check traces against the spec, all in one run of TLC for each module"
    check = add_command(verbs, "check", summary, "./dev trace check traces/*.jsonl")
    check.add_argument("files", nargs="+", metavar="FILE")
    check.add_argument("--spec", metavar="DIR", help="the directory with manifest.toml")
    check.add_argument(
        "--memory", default="2g", metavar="SIZE", help="memory of Java (default: 2g)"
    )
    check.add_argument(
        "--timeout", type=positive, default=600, metavar="S", help="seconds for one run of TLC"
    )
    check.add_argument(
        "--explain", type=int, default=3, metavar="N", help="rejected traces to explain"
    )
    check.add_argument(
        "--invariants", action="store_true", help="also check the invariants of the specification"
    )


def run(args: argparse.Namespace) -> int:
    return _record(args) if args.verb == "record" else _check(args)


# --- record -----------------------------------------------------------------------------------


def _record(args: argparse.Namespace) -> int:
    record, _ = SOURCES[args.source]
    out = Path(args.out)
    written: list[dict[str, object]] = []
    with Progress("record", total=args.count, unit="traces") as progress:
        try:
            out.mkdir(parents=True, exist_ok=True)
            for seed in range(args.seed, args.seed + args.count):
                path = out / f"{args.source}-{seed}.jsonl"
                lines = io.StringIO()
                steps = record(lines, seed, args.calls)
                path.write_text(lines.getvalue(), encoding="utf-8")
                written.append({"file": str(path), "steps": steps})
                progress.update(len(written))
        except OSError as error:
            raise UserError(f"cannot record to {out}: {error.strerror}") from error
    if args.json:
        print_json(written)
    else:
        print(table(("file", "steps"), [(one["file"], one["steps"]) for one in written]))
    return ExitCode.OK


# --- check ------------------------------------------------------------------------------------


def _check(args: argparse.Namespace) -> int:
    traces = [read(Path(name)) for name in args.files]
    spec = locate(args.spec)
    steps = sum(len(trace.events) for trace in traces)
    tools = toolchain.find()
    with Runner(tools) as runner, Progress("check", steps, "steps") as progress:
        checker = TraceChecker(spec, runner, args.memory, float(args.timeout), args.invariants)
        batches = checker.check(traces, lambda states: progress.update(min(states, steps)))
        wrong = [
            (it, one)
            for it in batches
            for one, ok in zip(it.traces, it.accepted, strict=False)
            if not ok
        ]
        rejections = [explain(checker, *it) for it in wrong[: args.explain]]
        covered = coverage(checker, batches)
    rejected, rows = len(wrong), [_batch_json(batch) for batch in batches]
    code = ExitCode.SHORT if rejected else ExitCode.OK
    if args.json:
        visited = {name: asdict(found) for name, found in covered.items()}
        explained = [_rejection_json(one) for one in rejections]
        report = {"batches": rows, "coverage": visited, "rejected": explained}
        print_json({**report, **tools.subject(spec.root)})
        return code
    counts = ("module", "traces", "steps", "distinct", "states", "rejected")
    print(table((*counts, "time"), [[*map(it.get, counts), seconds(it["seconds"])] for it in rows]))
    print(tools.subject_line(spec.root))
    for name, found in covered.items():
        missing = f"; not {', '.join(found.not_visited)}" if found.not_visited else ""
        of = len(found.actions) + len(found.not_visited)
        print(f"{name}: {len(found.actions)} of {of} actions of the spec visited{missing}")
    for one in rejections:
        print(f"\n{one}")
    if rejected > len(rejections):
        print(f"\n{rejected - len(rejections)} more rejected traces are not explained (--explain)")
    return code


def _batch_json(batch: Batch) -> dict[str, Any]:
    return {
        "module": batch.kind.module,
        "constants": dict(batch.traces[0].constants),
        "traces": len(batch.traces),
        "steps": batch.steps,
        "distinct": batch.distinct,
        "states": batch.states,
        "accepted": batch.accepted.count(True),
        "rejected": batch.accepted.count(False),
        "seconds": round(batch.seconds, 1),
    }


def _rejection_json(one: Rejection) -> dict[str, Any]:
    return {
        "file": one.trace.name,
        "line": one.event.line,
        "step": one.event.action,
        "who": one.event.who,
        "action": one.action,
        "guard": one.guard,
        "place": one.place,
        "reason": one.reason,
    }
