"""`./dev mutants engine` puts deliberate bugs into the engine, and lets the simulator find them.

By default the simulator explores only the run that each mutant names. With `--search` it explores
the whole campaign without that hint. `lychgate replay --mutant NAME` shows the shrunk finding step
by step. `./dev mutants suite` tests the conformance suite in the same way.
"""

from __future__ import annotations

import argparse
import re
from functools import partial
from typing import Any

from dev.parallel import each
from dev.results import mutants
from lychgate_tools.options import duration, positive
from lychgate_tools.simulator.mutant import MUTANTS, find_mutant
from lychgate_tools.simulator.mutant_search import control, free, led, shrunk
from lychgate_tools.simulator.plan import RunPlan
from lychgate_tools.simulator.replay import command
from lychgate_tools.ui import ExitCode, Progress, colour, print_json, table

EXAMPLE = """./dev mutants engine
  ./dev mutants engine no-tail-repair no-dir-fsync --json
  ./dev mutants engine --search 60 --jobs 2
  ./dev mutants suite --level 0 --level 1 --jobs 2
  ./dev mutants suite --quick --json

A mutant is a program with one deliberate bug. `engine` lets the simulator find bugs in the engine.
`suite` runs conformance cases on broken backends, and then on correct ones. It also fails if a
case catches no mutant and has no stated reason to exist.

exit codes:
  0  all mutants were caught, and no correct backend was reported
  1  a mutant survived, a correct backend was reported, or `engine` ran out of time
  2  `suite` could not try some mutants on this machine, or ran out of time"""

_REQUIREMENT = re.compile(r"\b[DWUF]\d+\b")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "what", choices=["engine", "suite"], help="test the simulator, or the conformance suite"
    )
    parser.add_argument("names", nargs="*", metavar="NAME", help="try only these mutants")
    parser.add_argument(
        "--budget", type=duration, metavar="DURATION", help="start no mutant after this time"
    )
    parser.add_argument(
        "--search",
        type=duration,
        default=0.0,
        metavar="DURATION",
        help="with engine: search all parts of `./dev explore` this long for each mutant, "
        "and not only the run that is known to catch it",
    )
    parser.add_argument(
        "--seed", metavar="N", type=int, default=1, help="with --search: shuffle with this seed"
    )
    parser.add_argument(
        "--level",
        metavar="N",
        type=int,
        action="append",
        default=[],
        help="with suite: try only the mutants of this level (repeatable)",
    )
    parser.add_argument(
        "--jobs", type=positive, default=1, metavar="N", help="use N processes (default: 1)"
    )
    parser.add_argument(
        "--quick",
        action="store_true",
        help="with engine: do not shrink the findings; with suite: run one case for each mutant",
    )


def run(args: argparse.Namespace) -> int:
    if args.what == "suite":
        return mutants.run(args)
    names = [find_mutant(name).name for name in args.names] or [it.name for it in MUTANTS]
    work = partial(_try, search=args.search, seed=args.seed, quick=args.quick)
    done: dict[str, dict[str, Any]] = {}
    interrupted = False
    with Progress("mutants", len(names)) as progress:
        try:
            for row in each(names, work, args.jobs, args.budget):
                done[row["mutant"]] = row
                progress.update(len(done), row["mutant"])
        except KeyboardInterrupt:
            interrupted = True
    rows = [done[name] for name in names if name in done]
    left, survivors = len(names) - len(rows), sum(not it["killed"] for it in rows)
    if args.json:
        print_json({"mutants": rows, "survivors": survivors, "not_tried": left})
    else:
        _print(rows, left)
    if interrupted:
        return ExitCode.INTERRUPTED
    alarms = any(it["false_alarms"] for it in rows)
    return ExitCode.SHORT if survivors or alarms or left else ExitCode.OK


def _try(name: str, search: float, seed: int, quick: bool) -> dict[str, Any]:
    """Search for one mutant, and check that the correct engine passes the same run."""
    mutant = find_mutant(name)
    kill = free(mutant, search, seed) if search else led(mutant)
    alarm = None if search else control(mutant)
    kill = kill if quick else shrunk(kill)
    return {
        "mutant": name,
        "about": mutant.about,
        "breaks": _REQUIREMENT.findall(mutant.about),
        "like": mutant.like or None,
        "killed": kill.is_killed,
        "tool": kill.tool or None,
        "finding": kill.finding and kill.finding.text,
        "part": kill.part,
        "led": kill.led,
        "images": kill.images,
        "runs": kill.runs,
        "seconds": round(kill.seconds, 3),
        "schedule": kill.finding and _schedule(kill.finding.plan),
        "replay": kill.finding and command(kill.finding.plan),
        "false_alarms": [alarm.text] if alarm else [],
    }


_HEADERS = ("mutant", "breaks", "caught by", "part", "crash states", "seconds", "shortest schedule")


def _row(it: dict[str, Any]) -> tuple[object, ...]:
    how = f"{it['tool']}: {it['finding'].partition(':')[0]}" if it["killed"] else "SURVIVES"
    part = it["part"] if it["led"] else f"{it['part']} (search)"
    breaks = " ".join(it["breaks"])
    return it["mutant"], breaks, how, part, it["images"], f"{it['seconds']:.2f}", it["schedule"]


def _schedule(plan: RunPlan) -> str:
    steps = sum(len(phase.choices) for phase in plan.phases)
    fault = f", {plan.fault}" if plan.fault is not None else ""
    return f"{plan.workload} ({steps} steps{fault})"


def _print(rows: list[dict[str, Any]], left: int) -> None:
    print(table(_HEADERS, map(_row, rows)))
    for it in rows:
        for text in it["false_alarms"]:
            alarm = f"FALSE ALARM: the correct engine fails the run of {it['mutant']}: {text}"
            print(colour(alarm, "bad"))
        if not it["killed"]:
            print(colour(f"SURVIVES: {it['mutant']}: {it['about']}", "bad"))
            if it["finding"]:
                print(f"  The run failed for another reason: {it['finding']}")
    killed, states = sum(it["killed"] for it in rows), sum(it["images"] for it in rows)
    print(f"mutants caught: {killed} of {len(rows)}; crash states: {states:,}")
    if left:
        print(f"mutants not tried: {left}")
    if rows:
        print(f"To see one step by step, run: lychgate replay --mutant {rows[0]['mutant']}")
