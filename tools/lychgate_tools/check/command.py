"""`lychgate check` runs TLC on the models, and compares each result with its manifest.

It compares the verdict, the name of the violated property, the length of the counterexample, and
the size of the state graph. A model must reach the condition of each of its properties (see
`conditions`), and each action must be taken in some quick model. Every difference gives exit code
1, because a state graph that has shrunk may no longer contain the states that matter.
"""

from __future__ import annotations

import argparse
import json
import shlex
import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NoReturn

from lychgate_tools.check import manifest as manifests
from lychgate_tools.check import trace_text
from lychgate_tools.check.manifest import TlcModel
from lychgate_tools.check.models import (
    ModelResult,
    TlcLimits,
    cannot_fail,
    dead_actions,
    dead_clauses,
    default_jobs,
    measurements,
    merged_coverage,
    run_models,
)
from lychgate_tools.check.spec_dir import Spec, in_words, locate, reports_dir
from lychgate_tools.options import duration, memory, positive
from lychgate_tools.tlc import toolchain
from lychgate_tools.tlc.runner import Runner
from lychgate_tools.tlc.toolchain import Toolchain
from lychgate_tools.tlc.values import render
from lychgate_tools.ui import ExitCode, Progress, UserError, colour, counted, print_json, table

EXAMPLE = """lychgate check --main
  lychgate check --trace DeadLetterOriginal"""
_TIMEOUT_S = {"quick": 900.0, "full": 7200.0}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("models", nargs="*", metavar="MODEL", help="check only these models")
    parser.add_argument(
        "--time-class",
        dest="time_class",
        choices=manifests.CLASSES,
        help="check all quick models, or all large ones (default: quick)",
    )
    parser.add_argument(
        "--main",
        action="store_true",
        help="check only the main models, and one rejected design for each protocol",
    )
    parser.add_argument("--list", action="store_true", help="list the models and run nothing")
    parser.add_argument(
        "--trace", metavar="MODEL", help="print the counterexample of one model, step by step"
    )
    parser.add_argument(
        "--page",
        metavar="FILE",
        help="with --trace: also write the counterexample as an HTML page",
    )
    parser.add_argument(
        "--record", action="store_true", help="write the measured numbers into the manifest"
    )
    parser.add_argument(
        "--spec", metavar="DIR", help="check this directory (default: the nearest spec/)"
    )
    parser.add_argument("--report", metavar="DIR", help="write the report check.json to DIR")
    parser.add_argument(
        "--jobs",
        type=positive,
        metavar="N",
        help="check N models at once (default: up to 4 quick models, or 1 large one)",
    )
    parser.add_argument(
        "--memory", type=memory, metavar="SIZE", help="give TLC this much Java heap, such as 2g"
    )
    parser.add_argument(
        "--timeout", type=duration, metavar="DURATION", help="give up on a model after this time"
    )


def run(args: argparse.Namespace) -> int:
    spec = locate(args.spec)
    manifest = manifests.load(spec)
    _check_options(args)
    time_class = args.time_class or "quick"
    names = [args.trace] if args.trace else args.models
    chosen = [model for model in manifest.chosen(names, time_class) if model.main or not args.main]
    if args.list:
        is_narrowed = names or args.time_class or args.main
        return _list(chosen if is_narrowed else list(manifest.models), args.json)
    if not chosen:
        kind = "main" if args.main else time_class
        raise UserError(f"{spec.root} has no {kind} model", ExitCode.USAGE)
    is_whole = not (names or args.main or args.record) and time_class == "quick"
    scope = _Scope(spec, toolchain.find(), manifest.models, chosen, is_whole)
    modules = in_words(spec.modules()) if args.trace and not chosen[0].positive else spec.modules()
    limits = _limits(args, chosen)
    with Runner(scope.tools) as runner, Progress("TLC", unit="states") as progress:
        results = run_models(spec, modules, chosen, runner, limits, progress, is_whole)
    if len(results) < len(chosen):
        _interrupted(args, scope, results)
    if args.trace:
        [result] = results
        if args.page:
            _write_page(args, spec, result)
        return _print_trace(scope, result, args.json)
    if args.record:
        return _record(scope, results)
    dead = _Dead(dead_actions(results), dead_clauses(results)) if is_whole else _Dead()
    code = _exit_code(results, dead)
    _show(args, scope, results, dead, code)
    return code


@dataclass(frozen=True)
class _Dead:
    """Holds the actions that no quick model takes, and the clauses that none of them reaches."""

    actions: Sequence[tuple[str, str]] = ()  # Each pair is a module and an action.
    clauses: Sequence[tuple[str, str]] = ()  # Each pair is a property and a place.

    def lines(self) -> list[str]:
        return [
            f"{module}.{action}: no quick model ever takes this action"
            for module, action in self.actions
        ] + [
            f"{place}: no quick model reaches the condition of this clause of {name}"
            for name, place in self.clauses
        ]


@dataclass(frozen=True)
class _Scope:
    """Holds the specification, the TLC and the models that a verdict is about."""

    spec: Spec
    tools: Toolchain
    models: Sequence[TlcModel]
    chosen: Sequence[TlcModel]
    finds_dead_actions: bool  # This needs the steps of all quick models.

    @property
    def left_out(self) -> list[TlcModel]:
        return [model for model in self.models if model not in self.chosen]

    @property
    def subject_line(self) -> str:
        return self.tools.subject_line(self.spec.root)

    def left_out_line(self) -> str:
        """Say which checks were not run, and which commands run them."""
        counts = Counter(model.time_class for model in self.left_out)
        parts = []
        if counts["quick"]:
            parts.append(f"{counted(counts['quick'], 'quick model')} (lychgate check)")
        if counts["full"]:
            large = counted(counts["full"], "large model")
            parts.append(f"{large} (lychgate check --time-class full)")
        if not self.finds_dead_actions:
            parts.append("the search for actions and clauses that no model reaches")
        return f"Left out: {', '.join(parts) or 'nothing'}."


def _check_options(args: argparse.Namespace) -> None:
    if args.page and not args.trace:
        raise UserError(
            "--page writes the counterexample of one model. Name the model with --trace",
            ExitCode.USAGE,
        )


def _interrupted(args: argparse.Namespace, scope: _Scope, results: list[ModelResult]) -> NoReturn:
    """Show or record the results so far, because they may have taken hours."""
    if results and args.record:
        _record(scope, results)
    elif results:
        scope = replace(scope, finds_dead_actions=False)
        _show(args, scope, results, _Dead(), ExitCode.INTERRUPTED)
    raise KeyboardInterrupt


def _show(
    args: argparse.Namespace,
    scope: _Scope,
    results: list[ModelResult],
    dead: _Dead,
    code: int,
) -> None:
    report = _report(scope, results, dead, code)
    if args.report:
        _write(reports_dir(args.report) / "check.json", report)
    if args.json:
        print_json(report)
        return
    _print(results, dead, args.report)
    print(scope.subject_line)
    if names := report["not_checked"]:
        print(f"These models were not checked before the interrupt: {' '.join(names)}")
    print(scope.left_out_line())


def _limits(args: argparse.Namespace, chosen: list[TlcModel]) -> TlcLimits:
    """Return the limits that were asked for, or else those of the largest class."""
    largest = max((model.time_class for model in chosen), key=manifests.CLASSES.index)
    return TlcLimits(
        args.jobs or default_jobs(largest),
        args.memory or ("1g" if largest == "quick" else "2g"),
        args.timeout or _TIMEOUT_S[largest],
    )


# --- results ----------------------------------------------------------------------------------


def _exit_code(results: list[ModelResult], dead: _Dead) -> int:
    """Return the worst result. A difference is worse than a tool error, and that than a timeout."""
    codes = {result.code for result in results}
    if ExitCode.SHORT in codes or dead.lines():
        return ExitCode.SHORT
    for code in (ExitCode.FAULT, ExitCode.INCONCLUSIVE):
        if code in codes:
            return code
    return ExitCode.OK


def _report(scope: _Scope, results: list[ModelResult], dead: _Dead, code: int) -> dict[str, Any]:
    ended = {result.model.name for result in results}
    return {
        "schema": "lychgate-check-1",
        "exit_code": int(code),
        **scope.tools.subject(scope.spec.root),
        "models": [_result_json(result) for result in results],
        "not_checked": [model.name for model in scope.chosen if model.name not in ended],
        "left_out": [model.name for model in scope.left_out],
        "searched_for_dead_actions": scope.finds_dead_actions,
        "actions": [
            {"module": module, "action": action, "generated": steps}
            for (module, action), steps in merged_coverage(results).items()
        ],
        "dead_actions": [{"module": module, "action": action} for module, action in dead.actions],
        "dead_clauses": [{"property": name, "place": place} for name, place in dead.clauses],
    }


def _result_json(result: ModelResult) -> dict[str, Any]:
    return {
        "name": result.model.name,
        "class": result.model.time_class,
        "expect": result.model.expect,
        "verdict": result.verdict.said,
        "detail": result.verdict.detail,
        "distinct": result.verdict.distinct,
        "generated": result.verdict.generated,
        "depth": result.verdict.depth,
        "trace_length": len(result.verdict.trace) or None,
        "seconds": round(result.seconds, 2),
        "problems": list(result.problems),
        "conditions_reached": result.reach.shown if result.reach else [],
        "conditions_not_judged": list(result.unjudged),
        "trace": _trace_json(result) if result.model.main else None,
    }


def _trace_json(result: ModelResult) -> list[dict[str, Any]]:
    """Return the counterexample, with values in TLA+ notation. The page of `./run` draws it."""
    return [
        {"action": state.action, "values": {name: render(it) for name, it in state.values.items()}}
        for state in result.verdict.trace
    ]


def _print(results: list[ModelResult], dead: _Dead, reports: str | None) -> None:
    rows = [
        (
            result.model.name,
            "as expected" if not result.problems else "UNEXPECTED",
            result.verdict.said,
            result.verdict.distinct,
            result.verdict.depth,
            len(result.verdict.trace) or None,
            f"{result.seconds:.1f}",
        )
        for result in results
    ]
    print(table(("model", "", "TLC says", "distinct", "depth", "trace", "seconds"), rows))
    print()
    for result in results:
        for problem in result.problems:
            print(colour(f"{result.model.name}: {problem}", "bad"))
    for line in dead.lines():
        print(colour(line, "bad"))
    if unjudged := sorted({name for result in results for name in result.unjudged}):
        print(
            "No condition could be read from these properties, so it is unknown whether they can "
            f"fail: {', '.join(unjudged)}."
        )
    wrong = sum(bool(result.problems) for result in results) + len(dead.lines())
    states = sum(result.verdict.distinct or 0 for result in results)
    summary = f"{counted(len(results), 'model')}, {states:,} distinct states: "
    print(summary + (counted(wrong, "problem") if wrong else colour("all as expected", "good")))
    if reports:
        print(f"report: {Path(reports) / 'check.json'}")


def _list(models: list[TlcModel], as_json: bool) -> int:
    rows = [(m.name, m.time_class, m.expect, m.about) for m in models]
    if as_json:
        keys = ("name", "class", "expect", "about")
        print_json([dict(zip(keys, row, strict=True)) for row in rows])
    else:
        print(table(("model", "class", "expected", "about"), rows))
    return ExitCode.OK


def _print_trace(scope: _Scope, result: ModelResult, as_json: bool) -> int:
    verdict = result.verdict
    if as_json:
        print_json({**trace_text.as_json(verdict), **scope.tools.subject(scope.spec.root)})
        return result.code
    if verdict.trace:
        print(f"{result.model.name}: {verdict.said}, {len(verdict.trace)} states")
        print(*trace_text.lines(verdict), sep="\n")
    else:
        detail = f" ({verdict.detail})" if verdict.detail else ""
        print(f"{result.model.name}: {verdict.said}{detail}; no counterexample")
    print(scope.subject_line)
    return result.code


def _write_page(args: argparse.Namespace, spec: Spec, result: ModelResult) -> None:
    from lychgate_tools.page import from_tlc, output  # Only this option needs the simulator.

    if not result.verdict.trace:
        print(f"There is no counterexample, so {args.page} was not written.", file=sys.stderr)
        return
    trace = from_tlc.trace_of(spec, result.model, result.verdict)
    if args.spec:
        trace = replace(trace, command=f"{trace.command} --spec {shlex.quote(args.spec)}")
    output.write(trace, Path(args.page))


def _record(scope: _Scope, results: list[ModelResult]) -> int:
    """Record the numbers of each model that has its expected verdict, and report the others."""
    good = [result for result in results if result.verdict.said == result.model.expect]
    numbers = {result.model.name: measurements(result.model, result.verdict) for result in good}
    manifests.record(scope.spec, numbers)
    print(f"recorded {len(good)} of {counted(len(results), 'model')}")
    print(scope.subject_line)
    for result in results:
        if result not in good:
            print(colour(f"{result.model.name}: not recorded: {result.problems[0]}", "bad"))
    vacuous = [(it.model.name, name) for it in good if it.reach for name in it.reach.vacuous]
    for model, name in vacuous:
        print(colour(f"{model}: {cannot_fail(name)}", "bad"))
    return ExitCode.OK if len(good) == len(results) and not vacuous else ExitCode.SHORT


def _write(path: Path, report: dict[str, Any]) -> None:
    try:
        path.write_text(json.dumps(report, indent=2) + "\n", encoding="utf-8")
    except OSError as error:
        raise UserError(f"cannot write {path}: {error.strerror}") from error
