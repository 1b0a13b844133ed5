"""`./dev machine` lets Hypothesis test the real code against the state graph of a TLA+ model.

Each example begins deep in TLC's state graph, and then takes random steps that the graph allows.
The command reports how many of the graph's edges the examples took. `./dev walk` takes them all.
"""

from __future__ import annotations

import argparse
import traceback

from dev.walk import bindings
from lychgate_tools.check import manifest
from lychgate_tools.check.spec_dir import own_spec
from lychgate_tools.options import positive
from lychgate_tools.ui import ExitCode, Progress, UserError, counted, print_json

EXAMPLE = """./dev machine
  ./dev machine DeadLetterTasks --examples 5000"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "model",
        nargs="?",
        default="DeadLetter",
        metavar="MODEL",
        help="the model (default: DeadLetter)",
    )
    parser.add_argument(
        "--examples",
        type=positive,
        default=300,
        metavar="N",
        help="run N random examples (default: 300)",
    )


def run(args: argparse.Namespace) -> int:
    [model] = manifest.load(own_spec()).chosen([args.model], "")
    if model.module not in bindings.MACHINES or not model.positive:
        modules = ", ".join(bindings.MACHINES)
        raise UserError(
            f"{model.name} has no Hypothesis machine; name a model that holds, "
            f"and whose module is one of these: {modules}",
            ExitCode.USAGE,
        )
    harness, machine = bindings.machine(model.module)
    report = {"machine": model.name, "examples": args.examples, "failure": ""}
    with Progress("Hypothesis", 2, "phases") as progress:
        progress.update(0, "TLC makes the state graph")
        harness.load(machine, model.name)
        progress.update(1, "the examples run")
        try:
            share = harness.run_examples(machine, model.name, args.examples)
            report |= {"taken": share.taken, "edges": share.edges, "actions": share.actions}
        except AssertionError as error:  # Hypothesis has added the shrunk steps to it as notes.
            report["failure"] = "".join(traceback.format_exception_only(error))
        except Exception as error:  # The code has raised this, so the traceback says where.
            report["failure"] = "".join(traceback.format_exception(error))
    if args.json:
        print_json(report)
    elif report["failure"]:
        print(f"{report['failure']}The code differs from the model {model.name}.")
    else:
        print(f"In {counted(args.examples, 'example')}, the code matched the specification.")
        print(f"{share} Left out: the other edges (./dev walk {model.name}).")
    return ExitCode.SHORT if report["failure"] else ExitCode.OK
