"""`lychgate check`: run TLC on the models of the manifest and compare everything.

Compared: the verdict by the full rule of `tlc.output`, the violated property by name, the length of
the counter-example, distinct states, depth; and over all quick models, that every action is taken
in one of them. Any drift is exit code 1, so that a spec that quietly shrinks is caught.
"""

from __future__ import annotations

import argparse
import json
from dataclasses import replace
from pathlib import Path
from typing import Any, NoReturn

from lychgate_tools.check import manifest as manifests
from lychgate_tools.check import trace_text
from lychgate_tools.check.manifest import TlcModel
from lychgate_tools.check.models import (
    ModelResult,
    TlcLimits,
    dead_actions,
    default_jobs,
    measurements,
    merged_coverage,
    run_models,
)
from lychgate_tools.check.options import duration, memory, positive
from lychgate_tools.check.spec_dir import Spec, in_words, locate, reports_dir
from lychgate_tools.tlc import toolchain
from lychgate_tools.tlc.runner import Runner
from lychgate_tools.ui import ExitCode, Progress, UserError, colour, print_json, table

EXAMPLE = """lychgate check --class quick
  lychgate check --trace Lock
  lychgate check --mutants"""
_TIMEOUT_S = {"quick": 300.0, "full": 7200.0}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("models", nargs="*", metavar="MODEL", help="only these models")
    parser.add_argument(
        "--class",
        dest="time_class",
        choices=manifests.CLASSES,
        help="all models of a time class (default: quick)",
    )
    parser.add_argument(
        "--main",
        action="store_true",
        help="only the main model of each subject, and one rejected design for each protocol",
    )
    parser.add_argument("--list", action="store_true", help="list the models and run nothing")
    parser.add_argument(
        "--trace", metavar="MODEL", help="print the counter-example of one model, step by step"
    )
    parser.add_argument(
        "--page", metavar="FILE", help="with --trace: write it as one HTML file (or as *.json)"
    )
    parser.add_argument(
        "--record", action="store_true", help="write the measured numbers into the manifest"
    )
    parser.add_argument(
        "--mutants",
        action="store_true",
        help="break the spec on purpose: does every property notice some mutant?",
    )
    parser.add_argument(
        "--budget",
        type=duration,
        metavar="TIME",
        help="time for --mutants, e.g. 90s, 15m, 2h (default: 15m)",
    )
    parser.add_argument(
        "--all", action="store_true", help="with --mutants: the whole matrix, not one killer each"
    )
    parser.add_argument(
        "--plain", action="store_true", help="let TLC repeat evaluations whose result is known"
    )
    parser.add_argument("--spec", metavar="DIR", help="the directory with manifest.toml")
    parser.add_argument("--reports", metavar="DIR", help="where to write the report")
    parser.add_argument(
        "--jobs",
        type=positive,
        metavar="N",
        help="models at once (default: 2 quick ones if there are more than 2 processors, else 1)",
    )
    parser.add_argument(
        "--memory", type=memory, metavar="SIZE", help="Java heap of each model, e.g. 2g"
    )
    parser.add_argument(
        "--timeout", type=duration, metavar="TIME", help="longest time for one model"
    )


def run(args: argparse.Namespace) -> int:
    spec = locate(args.spec)
    manifest = manifests.load(spec)
    _check_options(args)
    time_class = args.time_class or "quick"
    names = [args.trace] if args.trace else args.models
    chosen = manifest.chosen(names, time_class)
    left_out = []
    if args.main:
        left_out = [model.name for model in chosen if not model.main]
        chosen = [model for model in chosen if model.name not in left_out]
    if args.list:
        is_narrowed = names or args.time_class or args.main
        return _list(chosen if is_narrowed else list(manifest.models), args.json)
    if not chosen:
        raise UserError(f"{spec.root} has no {time_class} model", ExitCode.USAGE)
    if args.mutants:
        from lychgate_tools.check import mutant_matrix

        return mutant_matrix.run(args, spec, [model for model in chosen if model.positive])
    tools = toolchain.find()
    modules = in_words(spec.modules()) if args.trace and not chosen[0].positive else spec.modules()
    with Runner(tools) as runner, Progress("TLC", unit="states") as progress:
        results = run_models(spec, modules, chosen, runner, _limits(args, chosen), progress)
    if len(results) < len(chosen):
        _interrupted(args, spec, results, chosen, left_out)
    if args.trace:
        [result] = results
        if result.verdict.loop_to is not None and result.verdict.said == result.model.expect:
            result = replace(result, problems=())  # in words, TLC may find a loop of another length
        if args.page and result.verdict.trace:
            _write_page(spec, result, args.page)
        return _print_trace(result, args.json)
    if args.record:
        return _record(spec, results)
    whole = not args.models and time_class == "quick" and not args.main
    dead = dead_actions(results) if whole else []
    code = _exit_code(results, dead)
    _show(args, results, dead, {**_report(results, dead, code), "left_out": left_out})
    return code


def _check_options(args: argparse.Namespace) -> None:
    if args.page and not args.trace:
        raise UserError(
            "--page writes the trace of one model: name it with --trace", ExitCode.USAGE
        )
    if (args.budget or args.all) and not args.mutants:
        raise UserError(
            "--budget and --all need --mutants; --timeout limits each model", ExitCode.USAGE
        )


def _interrupted(
    args: argparse.Namespace,
    spec: Spec,
    results: list[ModelResult],
    chosen: list[TlcModel],
    left_out: list[str],
) -> NoReturn:
    """Show or record the results so far: they may have taken hours."""
    ended = {result.model.name for result in results}
    report = _report(results, [], ExitCode.INTERRUPTED) | {"left_out": left_out}
    report["not_checked"] = [model.name for model in chosen if model.name not in ended]
    if results and args.record:
        _record(spec, results)
    elif results:
        _show(args, results, [], report)
    raise KeyboardInterrupt


def _show(
    args: argparse.Namespace,
    results: list[ModelResult],
    dead: list[tuple[str, str]],
    report: dict[str, Any],
) -> None:
    if args.reports:
        _write(reports_dir(args.reports) / "check.json", report)
    if args.json:
        print_json(report)
    else:
        _print(results, dead, args.reports)
        if names := report["left_out"]:
            print(f"left out: {', '.join(names)}")
        if names := report["not_checked"]:
            print(f"not checked before the interrupt: {' '.join(names)}")


def _limits(args: argparse.Namespace, chosen: list[TlcModel]) -> TlcLimits:
    """The limits that were asked for, else those of the class. Each Java process compiles TLC
    again, so there are few of them."""
    largest = max((model.time_class for model in chosen), key=manifests.CLASSES.index)
    return TlcLimits(
        args.jobs or max(1, default_jobs(largest) // 2),
        args.memory or ("1g" if largest == "quick" else "2g"),
        args.timeout or _TIMEOUT_S[largest],
        cached=not args.plain,
    )


# --- results ----------------------------------------------------------------------------------


def _exit_code(results: list[ModelResult], dead: list[tuple[str, str]]) -> int:
    """A check that fell short outweighs a fault, and that outweighs what could not be measured."""
    codes = {result.code for result in results}
    if ExitCode.SHORT in codes or dead:
        return ExitCode.SHORT
    for code in (ExitCode.FAULT, ExitCode.INCONCLUSIVE):
        if code in codes:
            return code
    return ExitCode.OK


def _report(results: list[ModelResult], dead: list[tuple[str, str]], code: int) -> dict[str, Any]:
    return {
        "schema": "lychgate-check-1",
        "exit_code": int(code),
        "models": [_result_json(result) for result in results],
        "not_checked": [],
        "actions": [
            {"module": module, "action": action, "generated": steps}
            for (module, action), steps in merged_coverage(results).items()
        ],
        "dead_actions": [{"module": module, "action": action} for module, action in dead],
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
    }


def _print(results: list[ModelResult], dead: list[tuple[str, str]], reports: str | None) -> None:
    rows = [
        (
            result.model.name,
            "as expected" if not result.problems else "DRIFT",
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
    for module, action in dead:
        print(colour(f"{module}.{action}: no quick model ever takes this action", "bad"))
    wrong = sum(bool(result.problems) for result in results) + len(dead)
    states = sum(result.verdict.distinct or 0 for result in results)
    summary = f"{len(results)} models, {states:,} distinct states: "
    print(summary + (colour("all as expected", "good") if not wrong else f"{wrong} fell short"))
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


def _print_trace(result: ModelResult, as_json: bool) -> int:
    if as_json:
        print_json(trace_text.as_json(result.verdict))
        return result.code
    if not result.verdict.trace:
        detail = f" ({result.verdict.detail})" if result.verdict.detail else ""
        print(f"{result.model.name}: {result.verdict.said}{detail}; no counter-example")
        return result.code
    print(f"{result.model.name}: {result.verdict.said}, {len(result.verdict.trace)} states")
    for line in trace_text.lines(result.verdict):
        print(line)
    return result.code


def _write_page(spec: Spec, result: ModelResult, path: str) -> None:
    from lychgate_tools.page import from_tlc, output  # nobody else needs the simulator

    output.write(from_tlc.document(spec, result.model, result.verdict), Path(path))


def _record(spec: Spec, results: list[ModelResult]) -> int:
    """Write the numbers of every model whose verdict is the expected one; complain of the rest."""
    good = [result for result in results if result.verdict.said == result.model.expect]
    numbers = {result.model.name: measurements(result.model, result.verdict) for result in good}
    manifests.record(spec, numbers)
    print(f"recorded {len(good)} of {len(results)} models in {spec.root}")
    for result in results:
        if result not in good:
            print(colour(f"{result.model.name}: not recorded: {result.problems[0]}", "bad"))
    return ExitCode.OK if len(good) == len(results) else ExitCode.SHORT


def _write(path: Path, report: dict[str, Any]) -> None:
    try:
        path.write_text(json.dumps(report, indent=2) + "\n", encoding="utf-8")
    except OSError as error:
        raise UserError(f"cannot write {path}: {error.strerror}") from error
