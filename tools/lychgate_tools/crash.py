"""`lychgate crash`: what a power cut may leave of the files that any program writes."""

from __future__ import annotations

import argparse
import re
import shlex
import shutil
import sys
import tempfile
from collections.abc import Sequence
from itertools import chain
from pathlib import Path
from typing import Any

from lychgate_conformance.blackbox.crash_states import Partial
from lychgate_conformance.blackbox.recording import Recording
from lychgate_conformance.crash.models import FILE_SYSTEMS, PORTABLE
from lychgate_conformance.crash.state import CrashState
from lychgate_conformance.program.checker import CommandChecker
from lychgate_conformance.program.judge import example, possible_on
from lychgate_conformance.program.kept import keep, load
from lychgate_conformance.program.record import ProgramRun, run_command
from lychgate_conformance.program.report import (
    CrashReport,
    DamagedFile,
    Problem,
    cure_text,
    report_on,
    short,
)
from lychgate_conformance.program.states import (
    STATES_MAX,
    PowerCut,
    reports_by,
    states,
    without_power_cut,
)
from lychgate_conformance.verdict import NotMeasured
from lychgate_tools.page import from_program
from lychgate_tools.page.output import write
from lychgate_tools.ui import ExitCode, Progress, UserError, colour, plain, print_json

EXAMPLE = """lychgate crash -- ./save-settings
  lychgate crash --files ~/.config/shop -- shop set colour blue
  lychgate crash --check 'sqlite3 shop.db "pragma integrity_check"' -- ./fill-the-database

The program runs once, as always, and its calls are recorded with strace. Every line that it prints,
and its exit code 0, count as reports of success: what it has reported must survive.
A checker is started in the directory of each crash state, with the reports in LYCHGATE_REPORTED.
Its exit code 0 means that the state is good. What it prints last says what is wrong.

exit codes:
  0 every crash state is good   1 a power cut may do damage   2 could not be measured here
  4 wrong command line"""

_KINDS_MAX = 5
_MODELS = {PORTABLE.name: PORTABLE, **FILE_SYSTEMS}
RECOVERIES = 6


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--files",
        metavar="DIR",
        default=".",
        help="check the files in this directory (default: the current one)",
    )
    parser.add_argument("--check", metavar="COMMAND", help="command that checks each crash state")
    parser.add_argument(
        "--model",
        choices=_MODELS,
        default=PORTABLE.name,
        help="show only what a power cut may do on this file system "
        "(default: everything that POSIX allows)",
    )
    parser.add_argument(
        "--stays",
        action="store_true",
        help="the checker reads one JSON line for each state (path, reported), and answers "
        "'ok' or what is wrong",
    )
    parser.add_argument(
        "--states",
        metavar="N",
        type=int,
        default=STATES_MAX,
        help=f"show the checker at most so many crash states (default: {STATES_MAX:,})",
    )
    parser.add_argument(
        "--recoveries",
        metavar="N",
        type=int,
        default=RECOVERIES,
        help="cut the power again during so many recoveries of the checker "
        f"(default: {RECOVERIES}; 0: never)",
    )
    parser.add_argument("--page", metavar="FILE", help="write the first finding as an HTML page")
    parser.add_argument(
        "--keep",
        metavar="DIR",
        help="keep the run and the crash state of each finding (DIR/1, "
        "DIR/2, …) in this new directory, and not in a temporary one",
    )
    parser.add_argument(
        "--replay",
        metavar="DIR/N",
        type=Path,
        help="show a finding again, or its crash state to another checker, without the program",
    )
    parser.set_defaults(adapter=None)


def run(args: argparse.Namespace) -> int:
    if args.keep and Path(args.keep).exists():
        raise UserError(f"{args.keep} exists: --keep names a new directory", ExitCode.USAGE)
    try:
        if args.replay:
            done, trace, chosen = load(args.replay.absolute())
            if args.check:
                return _checked(args, done, trace, chosen)
            return _judged(args, done, trace, int(args.replay.name) if chosen else None)
        if not args.adapter:
            raise UserError("name the program after `--`: lychgate crash -- ./save", ExitCode.USAGE)
        if shutil.which(args.adapter[0]) is None:
            raise UserError(f"there is no program {args.adapter[0]!r}", ExitCode.USAGE)
        files = Path(args.files).expanduser()
        if not files.is_dir():
            raise UserError(f"{files} is no directory: --files names one", ExitCode.USAGE)
        with tempfile.TemporaryDirectory(prefix="lychgate-crash-") as away:
            trace = Path(away, "trace")
            done = run_command(args.adapter, files, _echo, trace)
            return (_checked if args.check else _judged)(args, done, trace, None)
    except NotMeasured as error:
        raise UserError(f"not measured: {error}", ExitCode.INCONCLUSIVE) from error


def _echo(data: bytes) -> None:
    sys.stderr.buffer.write(data)
    sys.stderr.flush()


# --- without a checker ----------------------------------------------------------------------------


def _judged(args: argparse.Namespace, done: ProgramRun, trace: Path, number: int | None) -> int:
    """Judge every file; or show the finding with this number again."""
    if not done.recording.steps:
        where = f"; it wrote in {', '.join(done.elsewhere[:3])}" if done.elsewhere else ""
        raise NotMeasured(
            f"the program changed no file below {args.files}{where}. Name its directory by --files"
        )
    found = report_on(done.recording)
    if args.model != PORTABLE.name:
        for file in found.files:
            file.problems = [it for it in file.problems if args.model in it.file_systems]
        found.files = [file for file in found.files if file.problems]
    problems = [(file, problem) for file in found.files for problem in file.problems]
    if number is None:
        replays = _keep(args, done, trace, [_shown(done, *it) for it in problems])
        for (_, problem), replay in zip(problems, replays, strict=True):
            problem.replay = replay
    elif number > len(problems):
        raise UserError("a checker has found this: name it by --check", ExitCode.USAGE)
    else:
        file, problem = problems[number - 1]
        found.files, file.problems = [file], [problem]
    if args.page and found.files:
        write(from_program.document(done.recording, found.files[0], done.words), Path(args.page))
    if args.json:
        print_json(_as_json(done, found))
    else:
        _print(done, found)
        if args.page:
            text = f"written: {args.page}" if found.files else "no finding, so no page was written"
            print(text, file=sys.stderr)
    return ExitCode.SHORT if found.files else ExitCode.OK


def _shown(done: ProgramRun, file: DamagedFile, problem: Problem) -> PowerCut:
    """A crash state that shows a finding."""
    at = file.part.origin[problem.first.moments[0]]
    path = file.judged.versions.path
    files = example(done.recording.disk, file.part, path, problem.first)
    return PowerCut(files, at, reports_by(done.recording, at))


def _keep(
    args: argparse.Namespace, done: ProgramRun, trace: Path, found: Sequence[PowerCut]
) -> Sequence[str]:
    """Keep a run with findings; the command that shows each of them again."""
    if not found:
        return []
    place = Path(args.keep or tempfile.mkdtemp(prefix="lychgate-crash-")).absolute()
    keep(done, found, trace, place)
    check = ["--check", args.check] if args.check else []
    words = ["lychgate", "crash", *check, *(["--stays"] if args.stays else []), "--replay"]
    return [shlex.join([*words, f"{place}/{number}"]) for number in range(1, len(found) + 1)]


def _print(done: ProgramRun, found: CrashReport) -> None:
    for file in found.files:
        for problem in file.problems:
            print(colour(_headline(file, problem), "bad"))
            for line in problem.calls:
                why = f"   {line.why}" if line.why else ""
                print(f"  {line.number:3}  {plain(line.call)}{why}")
            if problem.replay:
                print(f"  replay: {problem.replay}")
        print(f"  cure: {cure_text(file, done.recording)}")
    for path in found.in_place:
        print(f"{plain(path)}   is changed in place: only a checker can judge it (--check)")
    count = len(found.files)
    verdict = (
        f"{count} of {found.checked} changed files may be damaged"
        if count
        else (f"no damage found in {found.checked} changed files")
    )
    print(f"{verdict}; {found.states:,} crash states")
    if done.exit_code:
        print(f"the program's exit code was {done.exit_code}: it reported no success")
    if found.partial:
        print(f"PARTIAL: {'; '.join(found.partial)}")


def _headline(file: DamagedFile, problem: Problem) -> str:
    damages = " or ".join(filter(None, [", ".join(problem.damages[:-1]), problem.damages[-1]]))
    after = ", although the program had reported success" if problem.is_reported else ""
    path = plain(file.judged.versions.path)
    return f"{path}   may be {damages} after a power cut{after}   {_where(problem.file_systems)}"


def _where(file_systems: Sequence[str]) -> str:
    if not file_systems:
        return "POSIX allows it; not on ext4, xfs or btrfs"
    return ", ".join([*file_systems, "any POSIX file system"])


def _as_json(done: ProgramRun, found: CrashReport) -> dict[str, Any]:
    return {
        "files": [
            {
                "path": file.judged.versions.path,
                "problems": [
                    {
                        "damages": it.damages,
                        "after_reported_success": it.is_reported,
                        "file_systems": it.file_systems,
                        "calls": [
                            {"number": line.number, "call": line.call, "why": line.why}
                            for line in it.calls
                        ],
                        "replay": it.replay,
                    }
                    for it in file.problems
                ],
                "cure": cure_text(file, done.recording),
            }
            for file in found.files
        ],
        "needs_checker": found.in_place,
        "files_checked": found.checked,
        "crash_states": found.states,
        "exit_code": done.exit_code,
        "partial": found.partial,
    }


# --- with a checker -------------------------------------------------------------------------------


def _checked(
    args: argparse.Namespace, done: ProgramRun, trace: Path, chosen: PowerCut | None
) -> int:
    """Show every crash state to the checker; or only the one that was chosen."""
    words = shlex.split(args.check)
    if not words or shutil.which(words[0]) is None:
        raise UserError(f"there is no checker {args.check!r}", ExitCode.USAGE)
    partial = Partial()
    kinds: dict[tuple[str, bool], tuple[PowerCut, str]] = {}
    said: dict[tuple[tuple[str, ...], CrashState], str] = {}
    count = bad = again = 0
    with (
        CommandChecker(words, Path(done.files), args.stays) as checker,
        Progress("crash states") as progress,
    ):
        if chosen is not None:
            ((_, problem),) = checker.problems(iter([chosen]))
            print(plain(problem) or "the checker accepts this crash state")
            return ExitCode.SHORT if problem else ExitCode.OK
        for _, problem in checker.problems(iter([without_power_cut(done.recording)])):
            if problem:
                raise NotMeasured(f"the checker rejects the files without a power cut: {problem}")
        model = _MODELS[args.model]
        most = max(1, args.states // 2 // max(1, args.recoveries))
        for state, problem in chain(
            checker.problems(states(done.recording, partial, args.states, model)),
            checker.during_recovery(args.recoveries, most, partial, model),
        ):
            count += 1
            again += state.during is not None
            bad += bool(problem)
            if args.page and state.during is None:
                said[state.reports, state.files] = problem
            progress.update(count, f"{bad} bad")
            if problem:
                kind = re.sub(r"[\d/]+", "", problem), state.during is not None
                kinds.setdefault(kind, (state, problem))
    replays = _keep(args, done, trace, [state for state, _ in kinds.values()])
    findings = [
        {**_kind(done.recording, *it), "replay": replay}
        for it, replay in zip(kinds.values(), replays, strict=True)
    ]
    if args.page and any(said.values()):
        until = next(state.at for state, _ in kinds.values())
        write(from_program.checked(done.recording, said, until, done.words), Path(args.page))
    elif args.page:
        print("no finding, so no page was written", file=sys.stderr)
    found = {
        "crash_states": count,
        "during_recovery": again,
        "bad": bad,
        "findings": findings,
        "partial": str(partial),
    }
    (print_json if args.json else _print_checked)(found)
    return ExitCode.SHORT if bad else ExitCode.OK


def _print_checked(found: dict[str, Any]) -> None:
    for it in found["findings"][:_KINDS_MAX]:
        _print_kind(it)
    count, bad, again = found["crash_states"], found["bad"], found["during_recovery"]
    more = f" of {len(found['findings'])} kinds" if len(found["findings"]) > 1 else ""
    verdict = (
        f"{bad:,} of {count:,} crash states are bad{more}"
        if bad
        else (f"all {count:,} crash states are good")
    )
    second = f"; {again:,} of them come from a second power cut, during a recovery"
    print(verdict + (second if again else ""))
    if found["partial"]:
        print(f"PARTIAL: {found['partial']}")


def _kind(recording: Recording, state: PowerCut, problem: str) -> dict[str, Any]:
    cuts = [(recording, state)]
    if state.during is not None:
        cuts = [(recording, state.during.start), (state.during.recording, state)]
    hit = [possible_on(done.disk, it.files, it.at) for done, it in cuts]
    return {
        "problem": problem,
        "reported": list(state.reports),
        "power_cuts": [_power_cut(*it) for it in cuts],
        "file_systems": [name for name in hit[0] if name in hit[-1]],
        "files": {path: len(data) for path, data in state.files.files().items()},
    }


def _power_cut(recording: Recording, state: PowerCut) -> dict[str, Any]:
    """The last call that had begun by then."""
    number = sum(step.begin < state.at for step in recording.steps)
    text = short(recording.steps[number - 1].text) if number else "the start"
    return {"call": number, "text": text}


def _print_kind(kind: dict[str, Any]) -> None:
    print(colour(plain(kind["problem"]), "bad"))
    said = f"after {kind['reported'][-1]!r}" if kind["reported"] else "before any report"
    first, *second = kind["power_cuts"]
    print(f"  a power cut {said}, behind call {first['call']}: {plain(first['text'])}")
    for cut in second:
        print(
            f"  another one during the recovery, behind its call {cut['call']}: "
            f"{plain(cut['text'])}"
        )
    print(f"  {_where(kind['file_systems'])}")
    for path, size in kind["files"].items():
        print(f"    {plain(path)}  {size} bytes")
    print(f"  replay: {kind['replay']}")
