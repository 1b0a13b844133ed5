"""`./run` checks the specification, runs the Hypothesis machine, and then the conformance suite.

Each part is a command that a person could type. The parts run as child processes, one after the
other, and a line appears for each as it ends. The run ends with a table of the five protocols and
their verdicts, which it also writes as a page.
"""

from __future__ import annotations

import argparse
import json
import math
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Generator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from dev import walk
from dev.verdicts import judge, page
from dev.verdicts.protocols import MODELS, SCENARIOS
from lychgate_conformance.linux import procfs
from lychgate_tools.tlc import toolchain
from lychgate_tools.tlc.spec_dir import checkout
from lychgate_tools.ui import (
    ExitCode,
    Progress,
    UserError,
    colour,
    counted,
    print_json,
    seconds,
    table,
    wrapped,
)

EXAMPLE = "./dev run --report reports /mnt/disk-under-test"
_WORST_FIRST = (
    ExitCode.INTERRUPTED,
    ExitCode.FAILED,
    ExitCode.FAULT,
    ExitCode.USAGE,
    ExitCode.INCONCLUSIVE,
)
_LABELS: dict[int, str] = {
    ExitCode.OK: "ok",
    ExitCode.FAILED: "FAILED",
    ExitCode.INCONCLUSIVE: "NOT TESTED",
    ExitCode.INTERRUPTED: "INTERRUPTED",
}
_GRACE_S = 1.2  # After Ctrl-C, children have this long to clean up.
_RUN_ID = "LYCHGATE_RUN"
PAGE = "index.html"

_CHECKOUT = Path(__file__).parents[2]
_CHECK = ("lychgate", "check", "--spec", str(_CHECKOUT / "spec"))
_IN_THE_TABLE = ("check", "machine", "disk")  # The verdicts on the protocols rest on these parts.
_PROGRAMS = {
    "lychgate": (sys.executable, "-m", "lychgate_tools.cli"),
    "./dev": (sys.executable, "-m", "dev.cli"),
    "./test": (str(_CHECKOUT / "test"),),
}


@dataclass(frozen=True)
class JobPart:
    """One command of the run, with the name of its report and the seconds that it usually takes."""

    name: str
    command: tuple[str, ...]
    report: str
    usual: float
    may_be_partial: bool = False
    """Whether the part passes if the system cannot inject some faults, which the run then names."""

    @property
    def key(self) -> str:
        """Return the word by which `--part` chooses this part."""
        return Path(self.report).stem

    @property
    def log(self) -> str:
        """Return the name of the file that takes the standard error of this part."""
        return f"{self.key}.log"

    @property
    def prints_json(self) -> bool:
        return self.report.endswith(".json")


@dataclass(frozen=True)
class PartOutcome:
    """The exit code, the summary and the report of a part that has ended."""

    part: JobPart
    code: int
    summary: str
    seconds: float
    report: judge.Report | None = None


_BACKENDS = {"disk": 90, "delivery": 170, "sqlite": 390, "postgres": 220, "mariadb": 150}
"""The seconds that a whole run of the suite usually takes on each of our backends."""

_MACHINE = JobPart(
    "the Hypothesis machine runs Disk",
    ("./dev", "walk", "DeadLetterAlone", "--sample", "DeadLetterThreads", "--examples", "100"),
    "machine.json",
    25,
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "directory", nargs="?", metavar="DIR", help="let the backends keep their files here"
    )
    scope = parser.add_mutually_exclusive_group()
    scope.add_argument("--all", action="store_true", help="check everything")
    scope.add_argument(
        "--part",
        action="append",
        choices=[part.key for part in all_parts(Path())],
        metavar="NAME",
        help="run only this part of --all: %(choices)s",
    )
    parser.add_argument("--report", metavar="DIR", help="write the page and the reports here")


def run(args: argparse.Namespace) -> int:
    """Run the chosen parts, print and write their verdicts, and return the worst exit code."""
    reports = _writable(Path(args.report or (checkout() or Path.cwd()) / "reports"), "--report DIR")
    (reports / PAGE).unlink(missing_ok=True)  # A run that ends early must not leave old verdicts.
    directory = _writable(Path(args.directory), "DIR") if args.directory else None
    toolchain.find()  # Download TLC and Java once, here, where the user sees what is fetched.
    if args.all or args.part:
        chosen = [part for part in all_parts(directory) if not args.part or part.key in args.part]
    else:
        chosen = main_parts(directory)
    minutes = counted(math.ceil(sum(part.usual for part in chosen) / 60), "minute")
    print(f"This run takes about {minutes} on two idle cores.", file=sys.stderr, flush=True)
    outcomes = []
    with closing(_run(chosen, reports)) as ended:
        for outcome in ended:
            outcomes.append(outcome)
            if not args.json:
                _print_outcome(outcome, reports)
    code = worst([outcome.code for outcome in outcomes])
    check_reports = reports_of(outcomes)
    has_table = {part.key for part in chosen}.issuperset(_IN_THE_TABLE)
    rows = judge.rows(check_reports) if has_table else []
    overall = verdict(outcomes, rows)
    omitted = left_out_of_all(chosen) if args.all or args.part else left_out(check_reports.suite)
    html = page.render(
        check_reports, [_for_page(outcome) for outcome in outcomes], overall, omitted
    )
    (reports / PAGE).write_text(html, encoding="utf-8")
    if args.json:
        print_json(
            {
                "schema": "lychgate-all-1",
                "exit_code": code,
                "parts": [_as_json(outcome, reports) for outcome in outcomes],
                "protocols": {row.protocol.name: _statuses(row) for row in rows},
                "left_out": omitted,
                "page": str(reports / PAGE),
            }
        )
    else:
        print("", *wrapped(f"{overall} {omitted}"), "", sep="\n")
        if rows:
            cells = [(row.protocol.name, *row.verdicts) for row in rows]
            print(table(("protocol", *judge.CHECKS), cells), end="\n\n")
        print(f"The details and the counterexamples are on this page: {_short(reports / PAGE)}")
    return code


def reports_of(outcomes: Sequence[PartOutcome]) -> judge.Reports:
    """Return the reports on which the verdicts about the five protocols rest."""
    by_key = {outcome.part.key: outcome.report for outcome in outcomes}
    return judge.Reports(*map(by_key.get, _IN_THE_TABLE))


def verdict(outcomes: Sequence[PartOutcome], rows: Sequence[judge.Row]) -> str:
    """Say whether all parts passed and checked every protocol, or name those that did not pass."""
    failed = [outcome.part.name for outcome in outcomes if outcome.code != ExitCode.OK]
    if len(outcomes) == 1:
        return "This part did not pass." if failed else "This part passed."
    if failed:
        text = f"{len(failed)} of {len(outcomes)} parts did not pass: {'; '.join(failed)}."
        blames_all = any(judge.MACHINE_FAILED in row.verdicts for row in rows)
        return f"{text} {judge.WHY_ALL_FAIL}" if blames_all else text
    statuses = [cell.status for row in rows for cell in row.verdicts]
    if incomplete := sum(status is not judge.Status.PASSED for status in statuses):
        return (
            f"All {len(outcomes)} parts passed, but they left {incomplete} of the {len(statuses)} "
            "verdicts on the protocols incomplete."
        )
    return f"All {len(outcomes)} parts passed."


def left_out(suite: judge.Report | None) -> str:
    """Say what a first run does not check, and what this system has kept the suite from testing."""
    kinds_by_reason = defaultdict(list)
    for guarantee in suite["guarantees"] if suite else ():
        if guarantee["due"] and guarantee["reason"]:
            kinds_by_reason[guarantee["reason"].rstrip(".")].append(guarantee["kind"])
    untested = "".join(
        f"Not tested here: {', '.join(kinds)}, because {reason}. "
        for reason, kinds in kinds_by_reason.items()
    )
    return (
        f"{untested}Left out: the other models and scenarios, among them the rotation of the WAL, "
        "a second worker in the machine, the queue, the other backends and the tests "
        "(./run --all). Only TLC and the machine check the order of the handoff, because that "
        "order is not up to a backend."
    )


def left_out_of_all(chosen: Sequence[JobPart]) -> str:
    """Name the parts of --all that did not run, what none checks, and what the table covers."""
    ran = {part.key for part in chosen}
    others = ", ".join(part.key for part in all_parts(Path()) if part.key not in ran)
    parts = f"the other parts ({others}), and " if others else ""
    text = f"Left out: {parts}most measurements of real file systems (./dev litmus)."
    if ran.issuperset(_IN_THE_TABLE):
        text += f" The verdicts on the protocols use only these parts: {', '.join(_IN_THE_TABLE)}."
    return text


def _statuses(row: judge.Row) -> dict[str, str]:
    return {
        check: cell.status.value for check, cell in zip(judge.CHECKS, row.verdicts, strict=True)
    }


def _for_page(outcome: PartOutcome) -> page.Part:
    name, command, report = outcome.part.name, outcome.part.command, outcome.part.report
    return page.Part(name, outcome.code == ExitCode.OK, outcome.summary, as_typed(command), report)


def _as_json(outcome: PartOutcome, reports: Path) -> dict[str, Any]:
    return {
        "name": outcome.part.name,
        "exit_code": outcome.code,
        "summary": outcome.summary,
        "report": str(reports / outcome.part.report),
        "seconds": round(outcome.seconds, 1),
    }


def main_parts(directory: Path | None) -> list[JobPart]:
    """Return the parts of a first run, which are those that the five verdicts need."""
    suite = _conform("disk", directory, 20, "--scenario", ",".join(SCENARIOS))
    return [
        JobPart(
            "TLC checks the specification", (*_CHECK, "--no-coverage", *MODELS), "check.json", 15
        ),
        _MACHINE,
        replace(suite, name="the conformance suite tests the disk backend", may_be_partial=True),
    ]


def all_parts(directory: Path | None) -> list[JobPart]:
    """Return the checks of continuous integration, and then those that take too long for it.

    The tests try every deliberate bug, so `./dev mutants` needs no part of its own.
    """
    walk_two = ("./dev", "walk", "DeadLetter")
    return [
        JobPart("the tests", ("./test", "--all"), "tests.txt", 1500),
        JobPart("TLC on the small models", _CHECK, "check.json", 230),
        _MACHINE,
        *(_conform(name, directory, usual) for name, usual in _BACKENDS.items()),
        JobPart("every edge of the graph for two workers", walk_two, "two-workers.json", 450),
        JobPart("TLC on the large models", (*_CHECK, "--large"), "large.json", 360),
    ]


def _conform(backend: str, directory: Path | None, usual: float, *options: str) -> JobPart:
    """Return the part that runs the conformance suite on a backend, in about `usual` seconds."""
    place = ("--path", str(directory / backend)) if directory else ()
    command = ("lychgate", "conform", backend, *place, *options)
    return JobPart(f"conformance of the {backend} backend", command, f"{backend}.json", usual)


def worst(codes: Sequence[int]) -> int:
    """Return the exit code of the whole. A failed check outweighs one that could not run."""
    return next((int(code) for code in _WORST_FIRST if code in codes), max(codes, default=0))


def _writable(directory: Path, argument: str) -> Path:
    """Create a directory and return its absolute path. Raise `UserError` if it is not writable."""
    directory = directory.absolute()
    try:
        directory.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryFile(dir=directory):
            pass
    except OSError as error:
        raise UserError(
            f"cannot write in {directory} ({error.strerror}): name another directory as {argument}"
        ) from error
    return directory


# --- running the parts ------------------------------------------------------------------------


class _Child:
    """The process of one part. Its standard output is its report, and its standard error a log."""

    def __init__(self, part: JobPart, reports: Path) -> None:
        # Descendants may have sessions of their own, so we find them by an id that they inherit.
        self._run_id = f"{os.getpid()}-{time.monotonic_ns()}"
        self.part = part
        self._report = reports / part.report
        self._log = reports / part.log
        program, *arguments = part.command
        self.began = time.monotonic()
        with open(self._report, "wb") as out, open(self._log, "wb") as log:
            self.process = subprocess.Popen(
                [*_PROGRAMS[program], *arguments, *(["--json"] if part.prints_json else [])],
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=log,
                env={**os.environ, _RUN_ID: self._run_id},
                start_new_session=True,  # Only we get Ctrl-C, and we send SIGTERM to the child.
            )

    def __enter__(self) -> _Child:
        return self

    def __exit__(self, *error: object) -> None:
        """End the child and all that it has started within two seconds, if it still runs."""
        if self.process.poll() is not None:
            return
        old_handler = signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ignore a second Ctrl-C.
        self.process.terminate()
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(_GRACE_S)
        _kill_descendants(self._run_id)
        self.process.kill()
        self.process.wait()
        signal.signal(signal.SIGINT, old_handler)

    def outcome(self) -> PartOutcome:
        """Read the exit code and the report of the process, which must have ended."""
        code = self.process.returncode if self.process.returncode >= 0 else int(ExitCode.FAULT)
        took = time.monotonic() - self.began
        printed = self._report.read_text(encoding="utf-8", errors="replace")
        if not self.part.prints_json and printed:
            return PartOutcome(self.part, *_of_the_tests(code, printed), took)
        try:
            report = json.loads(printed)
        except json.JSONDecodeError:
            # Python ends with 1 after a traceback, but without a report no check has failed.
            code = int(ExitCode.FAULT) if code in (ExitCode.OK, ExitCode.FAILED) else code
            logged = self._log.read_text(encoding="utf-8", errors="replace").splitlines()
            summary = logged[-1] if logged else "it ended without a report"
            return PartOutcome(self.part, code, summary, took)
        if code == ExitCode.INCONCLUSIVE and self.part.may_be_partial:
            code = int(ExitCode.OK)
        return PartOutcome(self.part, code, summarise(report), took, report)


def _of_the_tests(code: int, printed: str) -> tuple[int, str]:
    """Return the exit code and the summary for the output of `./test`. A skip is not a pass."""
    counts = re.findall(r"(?m)^(\d+ (?:passed|failed|skipped).*) in [\d.]+s", printed)
    summary = "; ".join(counts) or "no test has run"
    if code == ExitCode.OK:
        return ExitCode.INCONCLUSIVE if "skipped" in summary else code, summary
    return code, summary if "failed" in summary else f"{summary}, but another check has failed"


def _run(chosen: Sequence[JobPart], reports: Path) -> Generator[PartOutcome, None, None]:
    """Run the parts, and yield the outcome of each one as soon as it has ended."""
    total = sum(part.usual for part in chosen)
    ended = 0.0  # This is the sum of the usual seconds of the parts that have ended.
    with Progress("checking", len(chosen), "parts") as progress:
        for number, part in enumerate(chosen):
            with _Child(part, reports) as child:
                while child.process.poll() is None:
                    time.sleep(0.1)
                    under_way = min(time.monotonic() - child.began, 0.9 * part.usual)
                    if sys.stderr.isatty():  # In a log, one line for each part is enough.
                        progress.update(number, part.name, max((ended + under_way) / total, 0.01))
            ended += part.usual
            progress.clear()
            yield child.outcome()


def _kill_descendants(run_id: str) -> None:
    """Kill every process that has inherited this id in its environment."""
    wanted = f"{_RUN_ID}={run_id}".encode()
    for pid, environ in procfs.of_every_process("environ"):
        if wanted in environ.split(b"\0"):
            with suppress(OSError):  # The process has ended, or it belongs to another user.
                os.kill(pid, signal.SIGKILL)


def _print_outcome(outcome: PartOutcome, reports: Path) -> None:
    """Print a line about a part and, if it did not pass, where the details are."""
    label = _LABELS.get(outcome.code, "ERROR")
    kind = "good" if outcome.code == ExitCode.OK else "bad"
    head = f"{outcome.part.name}: "
    lines = wrapped(f"{outcome.summary} ({seconds(outcome.seconds)})", head, "  ")
    print(f"{colour(label, kind)}  " + "\n".join(lines), flush=True)
    if outcome.code != ExitCode.OK:
        report, log = (_short(reports / name) for name in (outcome.part.report, outcome.part.log))
        print(f"  Its output is in {report} and {log}.")
        print(f"  To run it alone: {as_typed(outcome.part.command)}", flush=True)


def as_typed(command: Sequence[str]) -> str:
    """Return a command line that works in the user's shell, where no environment is activated."""
    program, *arguments = command
    if program == "lychgate":
        path = Path(sys.executable).with_name("lychgate")
    else:
        path = _CHECKOUT / program
    shown = _short(path)
    return shlex.join([shown if "/" in shown else f"./{shown}", *arguments])


def _short(path: Path) -> str:
    """Return a path relative to the current directory, if it lies below it."""
    return str(path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path)


def summarise(report: Any) -> str:
    """Return the main numbers of a command's report as one phrase."""
    if "not_walked" in report:
        return walk.summary(report)
    if "dead_actions" in report:
        return _models(report)
    tried = (
        guarantee
        for guarantee in report["guarantees"]
        if guarantee["due"] or guarantee["verdict"] == "failed"
    )
    return " · ".join(
        f"{guarantee['kind']}: {counted(guarantee['passed'], 'run')} passed"
        if guarantee["verdict"] == "passed"
        else f"{guarantee['kind']}: {guarantee['verdict']}"
        for guarantee in tried
    )


def _models(report: dict[str, Any]) -> str:
    """Say how many models hold and how many have their counterexample, and which TLC said so."""
    expected = [model for model in report["models"] if not model["problems"]]
    holding = sum(model["expect"] == "ok" for model in expected)
    text = (
        f"{counted(holding, 'model')} held, and "
        f"{counted(len(expected) - holding, 'broken design')} failed as expected"
    )
    if wrong := len(report["models"]) - len(expected):
        text += f"; {counted(wrong, 'model')} did NOT give the expected result"
    if dead := len(report["dead_actions"]):
        text += f"; no model takes {counted(dead, 'action')} of the specification"
    if dead := len(report["dead_clauses"]):
        text += f"; no model reaches {counted(dead, 'clause')} of its properties"
    return f"{text}; checked by {report['tlc']} in {_short(Path(report['spec']))}"
