"""`./dev walk` lets the engine take every edge of a model's state graph.

At each edge, the engine takes the same step on the simulated file system, and its whole state is
compared with the model's. If one of them can take a step that the other cannot, the test ends and
shows both. The command fails unless the engine has taken all edges of every graph.
"""

from __future__ import annotations

import argparse
import gc
import time
from contextlib import nullcontext
from functools import partial
from typing import Any

from dev.parallel import each
from dev.walk import bindings, graph
from dev.walk.compare import EngineBinding
from dev.walk.tour import walk
from lychgate_tools.check import manifest as manifests
from lychgate_tools.check.manifest import TlcModel
from lychgate_tools.check.models import default_jobs
from lychgate_tools.check.spec_dir import Spec, locate
from lychgate_tools.options import positive
from lychgate_tools.tlc import toolchain
from lychgate_tools.ui import ExitCode, Progress, UserError, counted, print_json, seconds, table

EXAMPLE = """./dev walk
  ./dev walk DeadLetterAlone --json"""
_COUNTS = ("model", "states", "edges", "walked", "steps")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("models", nargs="*", metavar="MODEL", help="test only these models")
    parser.add_argument(
        "--spec", metavar="DIR", help="use this specification (default: the nearest spec/)"
    )
    parser.add_argument(
        "--states",
        type=positive,
        default=0,
        metavar="N",
        help="skip models with more than N states",
    )
    parser.add_argument(
        "--each-module",
        action="store_true",
        help="also test the smallest model of each module, however many states it has",
    )
    parser.add_argument(
        "--jobs", type=positive, default=0, metavar="N", help="test N models at once"
    )


def run(args: argparse.Namespace) -> int:
    spec = locate(args.spec)
    models, left_out = _chosen(spec, args.models, args.states, args.each_module)
    tools = toolchain.find()  # Otherwise each process might download TLC for itself.
    by_size = sorted(models, key=lambda model: -(model.distinct or 0))
    found = {}
    with Progress("testing", len(models), "models") as progress:
        for it in each(by_size, partial(_test, spec), args.jobs or default_jobs("quick"), None):
            found[it["model"]] = it
            progress.update(len(found), it["model"])
    rows = [found[model.name] for model in models]
    is_short = any(it["failure"] or it["walked"] < it["edges"] for it in rows)
    code = ExitCode.SHORT if is_short else ExitCode.OK
    if args.json:
        print_json({"models": rows, "not_walked": left_out, **tools.subject(spec.root)})
        return code
    print(table((*_COUNTS, "coverage", "time"), map(_row, rows)))
    print(tools.subject_line(spec.root))
    for name, reason in left_out.items():
        print(f"{name} was not tested, because {reason}.")
    for it in rows:
        if failure := it["failure"]:
            print(f"\n{it['model']}: {failure['message']}", *failure["path"], sep="\n  ")
            print(f"To repeat this, run ./dev walk {it['model']}")
    passed = sum(not it["failure"] and it["walked"] == it["edges"] for it in rows)
    omitted = "the models that were not named"
    if not args.models:
        omitted = "the small models that are listed above, and all large models"
    graphs = counted(len(rows), "graph")
    print(f"The engine took every edge of {passed} of {graphs}. Left out: {omitted}.")
    return code


def _chosen(
    spec: Spec, names: list[str], states_max: int, each_module: bool
) -> tuple[list[TlcModel], dict[str, str]]:
    """Return the models to test, and for each other one the reason why it is left out."""
    manifest = manifests.load(spec)
    reasons = {model.name: bindings.excluded(model) for model in manifest.models}
    if not names:
        asked = bindings.possible(manifest.models)
        too_large = f"it has more than {states_max:,} states"
        largest_first = sorted(asked, key=lambda model: -(model.distinct or 0))
        smallest = {model.module: model for model in largest_first}
        for model in asked:
            if each_module and model is smallest[model.module]:
                continue
            if states_max and (model.distinct or 0) > states_max:
                reasons[model.name] = reasons[model.name] or too_large
        left_out = {model.name: reasons[model.name] for model in asked if reasons[model.name]}
        return [model for model in asked if not reasons[model.name]], left_out
    chosen = manifest.chosen(names, "quick")
    for model in chosen:
        if reasons[model.name]:
            message = f"{model.name} cannot be tested, because {reasons[model.name]}"
            raise UserError(message, ExitCode.USAGE)
    return chosen, {}


def _test(spec: Spec, model: TlcModel) -> dict[str, Any]:
    """Test all edges of one model, or stop at the first one where the engine differs from it."""
    begun = time.monotonic()
    side = _side(spec, model)
    found = side.graph
    gc.freeze()  # The garbage collector would spend a third of the time on searching the graph.
    has_machine = model.module in bindings.MACHINES
    with nullcontext() if has_machine else bindings.constants(spec.config(model.config)):
        done = walk(found, side)
    failure = done.failure
    return {
        "model": model.name,
        "states": len(found.states),
        "edges": done.edges,
        "walked": done.walked,
        "coverage": round(100 * done.walked / done.edges, 2) if done.edges else 100.0,
        "steps": done.steps,
        "seconds": round(time.monotonic() - begun, 1),
        "failure": failure and {"message": failure[1], "path": _explain(found, failure[0])},
    }


def _side(spec: Spec, model: TlcModel) -> EngineBinding:
    """Return the graph of a model, together with the code that takes its steps."""
    if model.module in bindings.MACHINES:
        harness, machine = bindings.machine(model.module)
        side: EngineBinding = harness.Model(machine, spec, model.name)
        _require_recorded_size(model, side.graph)
        return side
    root, config = model.module, spec.config(model.config)
    found = graph.load(spec.modules(), root, config)
    _require_recorded_size(model, found)
    return bindings.SIDES[root](found, config)


def _require_recorded_size(model: TlcModel, found: graph.Graph) -> None:
    if model.distinct not in (None, len(found.states)):
        raise UserError(
            f"the graph of {model.name} has {len(found.states)} states, but the manifest says "
            f"{model.distinct}. Run `lychgate check {model.name}`",
            ExitCode.SHORT,
        )


def _explain(found: graph.Graph, path: list[tuple[int, str, int]]) -> tuple[str, ...]:
    lines = [action for _, action, _ in path]
    if path:
        source, _, target = path[-1]
        lines += [
            f"{name}: {found.value(source, name)} -> {found.value(target, name)}"
            for name in found.variables
            if found.value(source, name) != found.value(target, name)
        ]
    return tuple(lines)


def _row(it: dict[str, Any]) -> tuple[object, ...]:
    return *map(it.get, _COUNTS), f"{it['coverage']:.1f} %", seconds(it["seconds"])
