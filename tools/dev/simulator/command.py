"""`./dev explore`: every schedule, crash and fault of the engine, up to stated bounds.

Parts of the campaign share a budget; what one of them leaves goes to the next. An interrupt ends
the part under way, and what was done up to then is printed as it would have been at the end.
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
  ./dev explore --workload two;0;add:a/remove:p --preemptions 2
  ./dev explore --workload new;0;add:a --mutant no-fsync-data
  ./dev explore --throughput

exit codes:
  0 nothing found   1 a guarantee is violated   4 usage   130 interrupted (the summary is whole)"""
_SHRINK_S = 60.0
_COUNTS = ("workloads", "runs", "steps", "states", "choices", "images", "distinct", "recoveries")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--part",
        action="append",
        default=[],
        metavar="NAME",
        help=f"only this part (repeatable): {', '.join(part.name for part in PARTS)}",
    )
    parser.add_argument(
        "--workload",
        action="append",
        default=[],
        metavar="TEXT",
        help="this workload in the place of parts (repeatable): start;frequency;steps",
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
        help="time for everything (default: 60)",
    )
    parser.add_argument(
        "--seed", metavar="N", type=int, default=1, help="seed of the order of workloads"
    )
    parser.add_argument(
        "--distinct", action="store_true", help="count distinct crash states; needs memory"
    )
    only = "with --workload only: "
    parser.add_argument("--preemptions", type=int, default=2, help=f"{only}at most (default: 2)")
    parser.add_argument(
        "--kills", metavar="N", type=int, default=0, help=f"{only}processes killed, at most"
    )
    parser.add_argument("--depth", type=int, default=1, help=f"{only}crashes in a row")
    parser.add_argument(
        "--inject-errors", action="store_true", help=f"{only}every fault of every call"
    )
    parser.add_argument(
        "--revive", default="", metavar="STEPS", help=f"{only}what a new process does after a kill"
    )
    parser.add_argument(
        "--lock-attempts", type=int, default=ATTEMPTS, help=f"{only}until a call times out"
    )
    parser.add_argument(
        "--rotate-bytes", type=int, default=ROTATE_NEVER, help=f"{only}size at which a WAL rotates"
    )
    parser.add_argument("--mutant", metavar="NAME", help="explore this mutant of the engine")
    parser.add_argument(
        "--throughput", action="store_true", help="only measure how many crash states a core checks"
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
        except KeyboardInterrupt:  # between two parts, or while a run is being made smaller
            return _report(args, results, len(parts), True)
    interrupted = any(result.interrupted for result in results)
    return _report(args, results, len(parts), interrupted)


def _parts(args: argparse.Namespace) -> list[CampaignPart]:
    if not args.workload:
        return [find_part(name) for name in args.part] or list(PARTS)
    return [_part(parse_workload(text), args) for text in args.workload]


def _part(workload: Workload, args: argparse.Namespace) -> CampaignPart:
    """A part with one workload in it."""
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
        f"{rates.images:,} crash states, {rates.recoveries:,} recoveries; judged per second and"
        f" core:\n  {rates.first_pass:,.0f} at first, {rates.remembered:,.0f} with all recoveries"
        f" known, {rates.cold:,.0f} without memory\n"
        f"  (an empty loop runs {rates.loops:.1f} million times a second)"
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
                print(f"  fault {finding.plan.fault}")
            replay(finding.plan, finding.plan.engine(), print)
            print(f"replay: {command(finding.plan)}")
        words = f"{totals['images']:,} crash states, {len(results)} of {planned} parts"
        if args.distinct:
            words += f", {totals['distinct']:,} of them different"
        verdict = f"{len(found)} violations" if found else "every guarantee holds"
        print(f"{words}: {colour(verdict, 'bad' if found else 'good')}")
        if interrupted:
            print(f"interrupted; {planned - len(results)} parts were not begun")
    if interrupted:
        return ExitCode.INTERRUPTED
    return ExitCode.SHORT if found else ExitCode.OK


def _line(result: PartResult) -> str:
    """One part in one line, and a line for everything that was left out."""
    totals = result.totals
    words = (
        f"{result.part.name:22} {totals.workloads:6} workloads {totals.runs:8} runs "
        f"{totals.images:10} crash states {totals.recoveries:8} recoveries "
        f"{len(totals.findings):3} findings {result.seconds:7.1f} s"
    )
    if totals.distinct:
        words += f"\n    {totals.distinct} crash states differ in content from all before"
    return words + "".join(f"\n    PARTIAL: {text}" for text in result.partial)


def _fields(result: PartResult) -> dict[str, object]:
    """One part as a JSON value."""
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
