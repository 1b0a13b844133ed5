"""`./dev mutants` checks that the conformance suite finds the deliberate bugs that it should.

Each mutant is run on the scenario that its note `suite` names. The suite must report the effect of
that note, and the same scenario must pass without the bug. `--search` finds such a note for a new
mutant, by running the whole suite on it until something fails.
"""

from __future__ import annotations

import argparse
from collections import Counter
from functools import partial
from typing import NamedTuple

from dev.parallel import each
from lychgate_conformance.mutants import catalogue
from lychgate_tools.options import positive
from lychgate_tools.sql_server import missing_server, server_for
from lychgate_tools.ui import ExitCode, Progress, named, print_json, table
from mutants import trial

EXAMPLE = """./dev mutants --jobs 2
  ./dev mutants first-wins no-fsync
  ./dev mutants --search my-new-bug

exit codes:
  0 every mutant was caught   1 one was missed   2 one needs a program that is not installed"""

CAUGHT, MISSED, NOT_TRIED = "caught", "MISSED", "not tried"


class Result(NamedTuple):
    """The verdict on one mutant."""

    name: str
    verdict: str
    detail: str
    """The note `suite` of a mutant that was caught, or else the reason for the verdict."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("names", nargs="*", metavar="NAME", help="try only these mutants")
    parser.add_argument(
        "--search", action="store_true", help="ignore the notes, and try the whole suite"
    )
    parser.add_argument("--jobs", type=positive, default=1, metavar="N", help="use N processes")


def run(args: argparse.Namespace) -> int:
    """Run the suite on the chosen mutants, and fail if it misses one."""
    noted = trial.suite_mutants()
    known = (
        {name: mutant for name, mutant in catalogue().items() if mutant.backend}
        if args.search
        else noted
    )
    names = [named("mutant", name, known).name for name in args.names] or list(noted)
    results: list[Result] = []
    with Progress("trying", len(names), "mutants") as progress:
        for result in each(names, partial(_try, searches=args.search), args.jobs, None):
            results.append(result)
            progress.update(len(results), result.name)
    counts = Counter(result.verdict for result in results)
    left_out = [] if args.names else sorted(catalogue().keys() - noted.keys())
    if args.json:
        mutants = [result._asdict() for result in sorted(results)]
        print_json({"counts": counts, "mutants": mutants, "left_out": left_out})
    else:
        print(table(("mutant", "verdict", "kind, scenario and effect"), sorted(results)))
        print(f"\nThe suite has caught {counts[CAUGHT]} of {len(results)} mutants.")
        if left_out:
            print(f"Left out: {len(left_out)} mutants for which no note names a scenario.")
    if counts[MISSED]:
        return ExitCode.FAILED
    return ExitCode.INCONCLUSIVE if counts[NOT_TRIED] else ExitCode.OK


def _try(name: str, searches: bool) -> Result:
    """Run the suite on a mutant: the scenario that should catch it, or all if `searches`."""
    mutant = catalogue()[name]
    if why := trial.missing_program(mutant) or missing_server(mutant.backend):
        return Result(name, NOT_TRIED, why)
    if searches:
        with server_for(mutant.backend):
            catch = trial.search(mutant)
        return Result(name, CAUGHT, str(catch)) if catch else Result(name, MISSED, "nothing failed")
    with server_for(mutant.backend):
        problem = trial.problem(mutant)
    return Result(name, MISSED if problem else CAUGHT, problem or mutant.notes["suite"])
