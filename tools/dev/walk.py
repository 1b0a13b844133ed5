"""`./dev walk` lets the engine take the steps of a model's state graph, and compares the states.

The engine takes every edge of each MODEL. A graph that is too large for that can be sampled:
Hypothesis then begins each example deep in the graph, takes random steps, and shrinks a failure.
Without any model, the command walks all small models that hold, and says which modules are bound
to no code.
"""

from __future__ import annotations

import argparse
from typing import Any

from dev import harness
from lychgate_tools.check.models import default_jobs
from lychgate_tools.options import positive
from lychgate_tools.ui import ExitCode, counted, print_json, seconds, table

EXAMPLE = """./dev walk DeadLetterAlone
  ./dev walk --sample DeadLetterTasks --examples 5000
  ./dev walk"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("models", nargs="*", metavar="MODEL", help="take every edge of this model")
    parser.add_argument(
        "--sample",
        action="append",
        default=[],
        metavar="MODEL",
        help="let Hypothesis take random edges of this model",
    )
    parser.add_argument(
        "--examples",
        type=positive,
        default=300,
        metavar="N",
        help="run N random examples for each sample (default: 300)",
    )
    parser.add_argument("--jobs", type=positive, default=0, metavar="N", help="use N processes")


def run(args: argparse.Namespace) -> int:
    jobs = args.jobs or default_jobs()
    report = harness.ask(
        "walk", walked=args.models, sampled=args.sample, examples=args.examples, jobs=jobs
    )
    failed = [row for row in report["models"] if row["failure"]]
    if args.json:
        print_json(report)
        return ExitCode.FAILED if failed else ExitCode.OK
    print(table(("model", "states", "edges", "taken", "time"), map(_cells, report["models"])))
    for name, reason in report["not_walked"].items():
        print(f"{name} was not walked, because {reason}.")
    for row in failed:
        print(f"\n{row['model']}: {row['failure']}\nTo repeat this, run {command_of(row)}")
    omitted = "the models that were not named"
    if report["not_walked"]:
        omitted = "what is listed above, and the large models"
    print(f"{summary(report)[:1].upper()}{summary(report)[1:]}. Left out: {omitted}.")
    return ExitCode.FAILED if failed else ExitCode.OK


def summary(report: dict[str, Any]) -> str:
    """Say in one clause on which edges the engine has matched the specification."""
    rows = report["models"]
    if failed := [row for row in rows if row["failure"]]:
        first_line = failed[0]["failure"].splitlines()[0]
        return f"the engine differs from {', '.join(row['model'] for row in failed)}: {first_line}"
    shares = []
    if walked := [row for row in rows if not row["examples"]]:
        graphs = walked[0]["model"] if len(walked) == 1 else counted(len(walked), "model")
        shares.append(f"all {sum(row['edges'] for row in walked):,} edges of {graphs}")
    for row in rows:
        if row["examples"]:
            shares.append(f"{row['taken']:,} of the {row['edges']:,} edges of {row['model']}")
    return f"the engine matched the specification on {', and on '.join(shares)}"


def command_of(row: dict[str, Any]) -> str:
    """Return the command that repeats the check of one model."""
    return f"./dev walk {'--sample ' if row['examples'] else ''}{row['model']}"


def _cells(row: dict[str, Any]) -> tuple[object, ...]:
    if row["failure"]:
        return row["model"], row["states"], "", "FAILED", ""
    return row["model"], row["states"], row["edges"], row["taken"], seconds(row["seconds"])
