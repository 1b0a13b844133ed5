"""`lychgate crash` finds what a power cut may do to the files that any program writes."""

from __future__ import annotations

import argparse
import re
import shlex
import shutil
import sys
import tempfile
import traceback
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from lychgate_conformance.powercut.models import PORTABLE, VERDICT_MODELS
from lychgate_conformance.program.checked import RECOVERIES, STATES, judge_by
from lychgate_conformance.program.checker import CommandChecker
from lychgate_conformance.program.findings import CrashVerdict, finding_lines
from lychgate_conformance.program.judge import judge
from lychgate_conformance.program.kept import keep, load
from lychgate_conformance.program.record import ProgramRun, run_command
from lychgate_conformance.verdict import NotMeasured
from lychgate_tools.options import positive
from lychgate_tools.ui import ExitCode, Progress, UserError, colour, counted, plain, print_json

EXAMPLE = """lychgate crash -- ./save-settings
  lychgate crash --files ~/.config/shop --ignore '*.log' -- shop set colour blue
  lychgate crash --check 'python3 check.py' --success '^committed' -- ./fill-the-database

The program runs once and changes its real files, as it always does. strace records its calls.
Every line that the program prints counts as a report of success, and so does exit code 0.
Everything that the program has written before a report must survive a power cut.

A crash state is one way in which a power cut may leave the files. A checker is a command of
yours that judges crash states. It is started in a directory that holds one crash state, and
finds the reports in LYCHGATE_REPORTED. It exits with 0 if the state is good. Otherwise its last
line says what is wrong.

exit codes:
  0 every changed file and every moment was judged, and no damage was found
  1 a power cut may do damage
  2 no damage was found, but something was not judged
  3 this tool has failed
  4 the command line is wrong"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--files",
        metavar="DIR",
        default=".",
        help="check the files in this directory (default: the current one)",
    )
    parser.add_argument(
        "--ignore",
        metavar="PATTERN",
        action="append",
        default=[],
        help="leave out the files and directories that match this shell pattern (may be repeated)",
    )
    parser.add_argument(
        "--success",
        metavar="REGEX",
        type=_pattern,
        default=r"\S",
        help="count only the lines that contain this pattern as reports of success",
    )
    parser.add_argument(
        "--check", metavar="COMMAND", help="let this command judge each crash state"
    )
    parser.add_argument(
        "--model",
        choices=VERDICT_MODELS,
        default=PORTABLE.name,
        help="try only what a power cut may do on this file system "
        "(default: everything that POSIX allows)",
    )
    parser.add_argument(
        "--stays",
        action="store_true",
        help="keep the checker running: it reads one JSON line for each crash state (path, "
        "reported), and prints 'ok' or what is wrong",
    )
    parser.add_argument(
        "--states",
        metavar="N",
        type=positive,
        help="show the checker at most N crash states "
        f"(default: the basic states of every moment, and {STATES:,} more)",
    )
    parser.add_argument(
        "--recoveries",
        metavar="N",
        type=int,
        default=RECOVERIES,
        help="also simulate a second power cut during N runs in which the checker repairs the "
        f"files (default: {RECOVERIES}; 0 turns this off)",
    )
    parser.add_argument("--page", metavar="FILE", help="write the first finding as an HTML page")
    parser.add_argument(
        "--keep",
        metavar="DIR",
        help="keep the crash state of each finding (DIR/1, DIR/2, …) in this new directory "
        "(default: a temporary directory)",
    )
    parser.add_argument(
        "--replay",
        metavar="DIR/N",
        type=Path,
        help="show a kept finding again, without running the program; with --check, let that "
        "checker judge its crash state",
    )
    parser.set_defaults(adapter=None)


def _pattern(text: str) -> re.Pattern[str]:
    try:
        return re.compile(text)
    except re.error as error:
        problem = f"{text!r} is not a regular expression: {error}"
        raise argparse.ArgumentTypeError(problem) from error


def run(args: argparse.Namespace) -> int:
    if mistake := _mistake(args):
        raise UserError(mistake, ExitCode.USAGE)
    try:
        return _replay(args) if args.replay else _measure(args)
    except NotMeasured as error:
        raise UserError(f"not measured: {error}", ExitCode.INCONCLUSIVE) from error
    except MemoryError as error:
        raise UserError("not measured: the run needs more memory", ExitCode.INCONCLUSIVE) from error
    except BrokenPipeError:
        raise
    except OSError as error:
        raise UserError(f"not measured: {error}", ExitCode.FAULT) from error
    except UserError:
        raise
    except Exception:  # Python would end with exit code 1, which here means damage.
        traceback.print_exc()
        return ExitCode.FAULT


def _mistake(args: argparse.Namespace) -> str:
    """Say what is wrong with the command line, before the program changes anything."""
    if args.keep and Path(args.keep).exists():
        return f"{args.keep} already exists. Give --keep the name of a new directory."
    if args.recoveries < 0:
        return "--recoveries must be at least 0"
    if args.check is not None:
        try:
            words = shlex.split(args.check)
        except ValueError as error:
            return f"the checker {args.check!r} cannot be split into words: {error}"
        if not words or shutil.which(words[0]) is None:
            return f"the checker {args.check!r} was not found, or is not executable"
    elif args.stays:
        return "--stays needs a checker. Name one with --check."
    if args.replay:
        return (
            "--page must run the program, so it cannot be used with --replay" if args.page else ""
        )
    if not args.adapter:
        return "name the program after `--`: lychgate crash -- ./save"
    if shutil.which(args.adapter[0]) is None:
        return f"the program {args.adapter[0]!r} was not found, or is not executable"
    if not Path(args.files).expanduser().is_dir():
        return f"{args.files} is not a directory. Give --files the directory that the program uses."
    return ""


def _measure(args: argparse.Namespace) -> int:
    files, model = Path(args.files).expanduser().resolve(), VERDICT_MODELS[args.model]
    print(f"The program now runs once, and changes the real files in {files}.", file=sys.stderr)
    sys.stderr.flush()
    done = run_command(args.adapter, files, _echo, args.ignore, args.success)
    with ExitStack() as stack:
        with Progress("crash states") as progress:
            if args.check:
                checker = CommandChecker(shlex.split(args.check), files, args.stays)
                stack.enter_context(checker)
                verdict = judge_by(
                    checker, done, model, args.states, args.recoveries, progress.update
                )
            else:
                verdict = judge(done, model, args.states, progress.update)
        _keep(args, verdict)
        found = _as_json(args, done, verdict)
        (print_json if args.json else _print)(found)
        if args.page:
            _write_page(args, verdict)
    return {"damage": ExitCode.SHORT, "good": ExitCode.OK}.get(
        found["verdict"], ExitCode.INCONCLUSIVE
    )


def _echo(data: bytes) -> None:
    sys.stderr.buffer.write(data)
    sys.stderr.flush()


def _keep(args: argparse.Namespace, verdict: CrashVerdict) -> None:
    if not verdict.findings:
        return
    place = Path(args.keep or tempfile.mkdtemp(prefix="lychgate-crash-")).absolute()
    check = ["--check", args.check] if args.check else []
    words = ["lychgate", "crash", *check, *(["--stays"] if args.stays else []), "--replay"]
    for number, finding in enumerate(verdict.findings, 1):
        finding.replay = shlex.join([*words, f"{place}/{number}"])
        keep(finding, place / str(number))


def _write_page(args: argparse.Namespace, verdict: CrashVerdict) -> None:
    from lychgate_tools.page import from_program, output  # Most runs need none of these modules.

    if verdict.findings:
        output.write(from_program.trace_of(verdict.findings[0], args.adapter), Path(args.page))
        print(f"The first finding was written to {args.page}.", file=sys.stderr)
    else:
        print("No damage was found, so no page was written.", file=sys.stderr)


def _as_json(args: argparse.Namespace, done: ProgramRun, verdict: CrashVerdict) -> dict[str, Any]:
    outcome = "not measured" if verdict.not_judged else "good"
    return {
        "verdict": "damage" if verdict.findings else outcome,
        "model": args.model,
        "findings": [it.as_json() for it in verdict.findings],
        "files_judged": verdict.files,
        "calls": len(done.recording.steps),
        "reports": len(done.replay.reports),
        "crash_states": verdict.states,
        "during_recovery": verdict.during_recovery,
        "sampled": str(verdict.coverage),
        "not_judged": verdict.not_judged,
        "notes": list(dict.fromkeys(verdict.notes)),
        "exit_code": done.exit_code,
    }


def _print_finding(finding: dict[str, Any]) -> None:
    first, *others = map(plain, finding_lines(finding))
    print(colour(first, "bad"), *others, sep="\n")


def _print(found: dict[str, Any]) -> None:
    for it in found["findings"]:
        _print_finding(it)
        print()
    for note in found["notes"]:
        print(plain(note))
    if found["sampled"]:
        print(f"The tool tried only a sample of the {found['sampled']}.")
    for reason in found["not_judged"]:
        print(colour(f"NOT JUDGED: {plain(reason)}", "note"))
    outcome = {
        "damage": f"Damage was found, with {counted(len(found['findings']), 'cause')},",
        "not measured": "Not measured, although no damage was found",
        "good": "No damage was found",
    }[found["verdict"]]
    where = "" if found["model"] == PORTABLE.name else f" on {found['model']}"
    size = f"{counted(found['calls'], 'call')}, {counted(found['reports'], 'report')}"
    again = f", {found['during_recovery']:,} of them during a recovery" * bool(
        found["during_recovery"]
    )
    print(
        f"{outcome} in {counted(found['crash_states'], 'crash state')}{where}{again} "
        f"({counted(found['files_judged'], 'changed file')}, {size})."
    )


def _replay(args: argparse.Namespace) -> int:
    place = args.replay.absolute()
    finding, question, files = load(place)
    if not args.check:
        (print_json if args.json else _print_finding)(finding)
        return ExitCode.SHORT
    with CommandChecker(shlex.split(args.check), files, args.stays) as checker:
        problem = checker.problem(question)
    if args.json:
        print_json({"problem": problem})
    else:
        print(plain(problem) or "The checker accepts this crash state.")
    return ExitCode.SHORT if problem else ExitCode.OK
