"""`./dev mutants engine`: inject faults into the engine, and see the simulator find every one.

A mutant is led by default: its entry names the part, the workload and the steps that are known to
show it. With `--search` it gets no hint and all parts are gone through. The finding is shrunk, and
`lychgate replay --mutant NAME` shows it step by step. A mutant that survives is exit code 1, and so
is an engine that fails in one of the same runs. `./dev mutants suite` does
the same to the conformance suite.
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
  ./dev mutants engine no-tail-repair ghost-inode --json
  ./dev mutants engine --search 60 --jobs 2
  ./dev mutants suite --level 0 --level 1 --jobs 2
  ./dev mutants suite --quick --json

`suite`: backends with one injected fault each, in Python and over stdio in other languages, on the
cases that they name; then backends without a fault. A case that no mutant fails and
that has no reason to stay counts as a survivor.

exit codes:
  0 every mutant is killed, no control is   1 a survivor, or a false alarm
  2 some could not be tried here, or the budget ended first   4 usage"""

_REQUIREMENT = re.compile(r"\b[DWUF]\d+\b")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "what", choices=["engine", "suite"], help="mutants of the engine, or of the suite"
    )
    parser.add_argument("names", nargs="*", metavar="NAME", help="only these mutants")
    parser.add_argument(
        "--budget", type=duration, metavar="DURATION", help="start no mutant after this time"
    )
    parser.add_argument(
        "--search",
        type=duration,
        default=0.0,
        metavar="DURATION",
        help="engine: no hints, search all parts for so long per mutant",
    )
    parser.add_argument("--seed", metavar="N", type=int, default=1, help="seed of a search")
    parser.add_argument(
        "--level", metavar="N", type=int, action="append", default=[], help="suite: only this level"
    )
    parser.add_argument(
        "--jobs", type=positive, default=1, metavar="N", help="processes (default: 1)"
    )
    parser.add_argument(
        "--quick",
        action="store_true",
        help="engine: runs as they are found, not the smallest; suite: one case for each mutant",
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
    """One mutant, and what the engine without it shows in the same run."""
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


_HEADERS = ("mutant", "breaks", "killed by", "part", "crash states", "seconds", "shortest schedule")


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
            print(colour(f"FALSE ALARM: the engine itself, led like {it['mutant']}: {text}", "bad"))
        if not it["killed"]:
            print(colour(f"SURVIVES: {it['mutant']}: {it['about']}", "bad"))
            if it["finding"]:
                print(f"  The run failed for another reason: {it['finding']}")
    killed, states = sum(it["killed"] for it in rows), sum(it["images"] for it in rows)
    print(f"{killed} of {len(rows)} mutants killed, after {states:,} crash states in all")
    if left:
        print(f"{left} were not tried")
    if rows:
        print(f"step by step, for any of them: lychgate replay --mutant {rows[0]['mutant']}")
