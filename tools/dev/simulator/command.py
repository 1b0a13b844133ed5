"""`./dev explore` tries every schedule, crash and injected error on the engine, within bounds.

The parts of the campaign share one time budget. After Ctrl-C, the command stops the current part
and still prints the summary of what it has done.
"""

from __future__ import annotations

import argparse
import time
from dataclasses import replace

from dev.simulator.throughput import measure
from lychgate_conformance.crash.models import KNOBS, MODELS, VERDICT_MODELS, find_model
from lychgate_tools.options import duration
from lychgate_tools.simulator.campaign import (
    PARTS,
    CampaignPart,
    PartResult,
    Search,
    find_part,
    run_parts,
)
from lychgate_tools.simulator.explorer import ExplorerBounds
from lychgate_tools.simulator.replay import command, replay
from lychgate_tools.simulator.shrink import shrink
from lychgate_tools.simulator.starts import find_start
from lychgate_tools.simulator.target import ATTEMPTS, ENGINE, ROTATE_NEVER
from lychgate_tools.simulator.workload import Workload, parse_workload, steps_of
from lychgate_tools.ui import ExitCode, Progress, UserError, colour, print_json

EXAMPLE = """./dev explore --budget 600
  ./dev explore --part kills --part rotation --model ext4 --json
  ./dev explore --workload 'two;0;add:a/remove:p' --preemptions 2
  ./dev explore --workload 'new;0;add:a' --mutant no-fsync-data
  ./dev explore --throughput

A workload names the starting files, fsync_frequency, and the steps. A slash separates workers, a
bar separates threads, and a comma separates steps.

The exit code is 1 if a guarantee is violated."""
_SHRINK_S = 60.0
_COUNTS = ("workloads", "runs", "steps", "states", "choices", "images", "distinct", "recoveries")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--part",
        action="append",
        default=[],
        metavar="NAME",
        help=f"explore only this part (repeatable): {', '.join(part.name for part in PARTS)}",
    )
    parser.add_argument(
        "--workload",
        action="append",
        default=[],
        metavar="TEXT",
        help="explore this workload, written as start;frequency;steps, and no part (repeatable)",
    )
    parser.add_argument(
        "--model",
        choices=VERDICT_MODELS,
        default="portable",
        help="try only what a power cut may do on this file system (default: portable)",
    )
    parser.add_argument(
        "--custom-model",
        metavar="NAME[+VARIANT]",
        help=f"use this file-system model instead of --model: {', '.join(MODELS)}; "
        f"the variants are {', '.join(f'+{knob}' for knob in KNOBS)}",
    )
    parser.add_argument(
        "--budget",
        type=duration,
        default=60.0,
        metavar="DURATION",
        help="stop after this time (default: 60 seconds)",
    )
    parser.add_argument(
        "--seed", metavar="N", type=int, default=1, help="shuffle the workloads with this seed"
    )
    parser.add_argument(
        "--distinct", action="store_true", help="count distinct crash states, which needs memory"
    )
    only = "with --workload: "
    for option, default, what in (
        ("--preemptions", 2, "interrupt running threads at most N times (default: %(default)s)"),
        ("--kills", 0, "kill at most N processes (default: %(default)s)"),
        ("--depth", 1, "cut the power N times in a row (default: %(default)s)"),
        ("--lock-attempts", ATTEMPTS, "time out after N attempts (default: %(default)s)"),
        ("--rotate-bytes", ROTATE_NEVER, "rotate a WAL at N bytes (default: never)"),
    ):
        parser.add_argument(option, metavar="N", type=int, default=default, help=only + what)
    parser.add_argument(
        "--inject-errors", action="store_true", help=f"{only}make each call fail in every way"
    )
    parser.add_argument(
        "--revive",
        default="",
        metavar="STEPS",
        help=f"{only}run STEPS in a new process after a kill",
    )
    parser.add_argument("--mutant", metavar="NAME", help="explore this mutant of the engine")
    parser.add_argument(
        "--throughput", action="store_true", help="only measure how fast crash states are checked"
    )


def run(args: argparse.Namespace) -> int:
    if args.throughput:
        return _rate()
    try:
        parts = _parts(args)
        model = find_model(args.custom_model or args.model)
    except ValueError as error:
        raise UserError(str(error), ExitCode.USAGE) from error
    results: list[PartResult] = []
    began = time.monotonic()
    with Progress("exploring", 0, "crash states") as progress:

        def watch(result: PartResult) -> None:
            done = sum(earlier.totals.images for earlier in results) + result.totals.images
            share = min(0.99, (time.monotonic() - began) / args.budget)
            progress.update(done, result.part.name, share)

        distinct = set[int]() if args.distinct else None
        search = Search(model, args.seed, args.mutant or ENGINE, distinct, watch)
        try:
            for result in run_parts(parts, search, args.budget):
                results.append(result)
                if result.totals.findings and not result.interrupted:
                    progress.message(f"{result.part.name}: looking for the smallest run")
                    bounds = replace(result.part.bounds, seconds=_SHRINK_S)
                    found = result.totals.findings
                    found[:] = [shrink(finding, result.target, bounds) for finding in found]
                if not args.json:
                    progress.clear()
                    print(_line(result), flush=True)
        except KeyboardInterrupt:  # Ctrl-C came between two parts, or while a finding was shrunk.
            return _report(args, results, len(parts), True)
    interrupted = any(result.interrupted for result in results)
    return _report(args, results, len(parts), interrupted)


def _parts(args: argparse.Namespace) -> list[CampaignPart]:
    if not args.workload:
        return [find_part(name) for name in args.part] or list(PARTS)
    return [_part(parse_workload(text), args) for text in args.workload]


def _part(workload: Workload, args: argparse.Namespace) -> CampaignPart:
    """Return a part that consists of this one workload."""
    find_start(workload.start)
    return CampaignPart(
        str(workload),
        (),
        (),
        bounds=ExplorerBounds(
            args.preemptions, args.kills, args.depth, revival=steps_of(args.revive)
        ),
        faults=None if args.inject_errors else (),
        rotate_bytes=args.rotate_bytes,
        length_max=1,
        lock_attempts=args.lock_attempts,
        only=workload,
    )


def _rate() -> int:
    rates = measure()
    print(
        f"The workload has {rates.images:,} crash states, which need {rates.recoveries:,} "
        "recoveries. Each second, one core checks:\n"
        f"  {rates.first_pass:,.0f} crash states while the cache of recoveries fills,\n"
        f"  {rates.remembered:,.0f} once it is full, and\n"
        f"  {rates.cold:,.0f} without the cache.\n"
        f"For comparison, an empty loop runs {rates.loops:.1f} million times a second here."
    )
    return ExitCode.OK


def _report(
    args: argparse.Namespace, results: list[PartResult], planned: int, interrupted: bool
) -> int:
    found = [finding for result in results for finding in result.totals.findings]
    totals = {
        name: sum(getattr(result.totals, name) for result in results)
        for name in ("workloads", "runs", "states", "images", "distinct", "recoveries")
    }
    if args.json:
        print_json(
            {
                "model": args.custom_model or args.model,
                "seed": args.seed,
                "budget": args.budget,
                "interrupted": interrupted,
                "parts": [_fields(result) for result in results],
                "parts_left": planned - len(results),
                "totals": totals,
            }
        )
    else:
        for finding in found:
            print(f"VIOLATED {finding.text}\n  workload {finding.plan.workload}")
            if finding.plan.fault is not None:
                print(f"  injected error: {finding.plan.fault}")
            replay(finding.plan, finding.plan.engine(), print)
            print(f"replay: {command(finding.plan)}")
        words = f"parts explored: {len(results)} of {planned}; crash states: {totals['images']:,}"
        if args.distinct:
            words += f", of which {totals['distinct']:,} distinct"
        verdict = f"violations: {len(found)}" if found else "every guarantee holds"
        print(f"{words}; {colour(verdict, 'bad' if found else 'good')}")
        if interrupted:
            print(f"The command was interrupted. Parts not begun: {planned - len(results)}")
    if interrupted:
        return ExitCode.INTERRUPTED
    return ExitCode.SHORT if found else ExitCode.OK


def _line(result: PartResult) -> str:
    """Format one line for a part, and one more for each thing that it left out."""
    totals = result.totals
    words = (
        f"{result.part.name:23} workloads: {totals.workloads:<6} runs: {totals.runs:<8} "
        f"crash states: {totals.images:<10} recoveries: {totals.recoveries:<8} "
        f"findings: {len(totals.findings):<3} {result.seconds:7.1f} s"
    )
    if totals.distinct:
        words += f"\n    {totals.distinct} crash states differ in content from all earlier ones"
    return words + "".join(f"\n    PARTIAL: {text}" for text in result.partial)


def _fields(result: PartResult) -> dict[str, object]:
    """Return the result of one part as a JSON object."""
    totals = result.totals
    return {
        "part": result.part.name,
        **{name: getattr(totals, name) for name in _COUNTS},
        "seconds": round(result.seconds, 3),
        "partial": result.partial,
        "findings": [
            {"text": found.text, "plan": str(found.plan), "replay": command(found.plan)}
            for found in totals.findings
        ],
    }
