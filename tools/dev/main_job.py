"""`./run`: the main job, which `./run` starts.

First one real crash, found while the reader waits: a store with a missing fsync loses what it has
acknowledged. Then the proof that ours does not: its models, the state-graph tests of the engine,
and the conformance of its backends on real files. A line appears for each part as it ends.

Each part is the command that a person would type, run as a child, two at a time, because many of
them mostly wait. The worst exit code is ours.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Generator, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from lychgate_tools.check.spec_dir import locate, reports_dir
from lychgate_tools.cli import LYCHGATE
from lychgate_tools.ui import ExitCode, Progress, UserError, colour, print_json, seconds, wrapped

EXAMPLE = "./dev run --reports reports /mnt/disk-under-test"
_WORST_FIRST = (
    ExitCode.INTERRUPTED,
    ExitCode.SHORT,
    ExitCode.FAULT,
    ExitCode.USAGE,
    ExitCode.INCONCLUSIVE,
)
_WORDS = {
    ExitCode.OK: "ok",
    ExitCode.SHORT: "FELL SHORT",
    ExitCode.INCONCLUSIVE: "NOT MEASURED",
    ExitCode.FAULT: "FAULT",
    ExitCode.USAGE: "USAGE",
    ExitCode.INTERRUPTED: "INTERRUPTED",
}
_AT_ONCE = 2
_GRACE_S = 1.2  # what children get for their clean-up after Ctrl-C
_MARK = "LYCHGATE_RUN"

# Modules whose mutants take minutes.
MANY_MUTANTS = ("Wal", "Sql", "Delivery", "MCDeadTasks", "MCLock", "Queue", "Store")
_GRAPH_STATES = 2_000  # of the largest one whose state graph is tested on the engine by default


@dataclass(frozen=True)
class JobPart:
    """A command, and its usual seconds on two idle cores: their ratio gives the time left."""

    name: str
    command: tuple[str, ...]
    report: str  # the file's name
    usual: float


@dataclass(frozen=True)
class PartOutcome:
    part: JobPart
    code: int
    summary: str
    seconds: float


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "directory", nargs="?", metavar="DIR", help="where the backends keep their files"
    )
    parser.add_argument("--all", action="store_true", help="every check that exists; takes hours")
    parser.add_argument("--reports", metavar="DIR", help="where the reports go")


def run(args: argparse.Namespace) -> int:
    reports = reports_dir(args.reports)
    with tempfile.TemporaryDirectory(prefix="lychgate-run-") as temporary:
        directory = _writable(Path(args.directory) if args.directory else Path(temporary))
        if not args.json:
            show_crash(reports)
        chosen = parts(directory, args.all)
        with closing(_run(chosen, reports, Path(temporary))) as ended:
            outcomes = [_told(outcome, args.json) for outcome in ended]
    code = worst([outcome.code for outcome in outcomes])
    if args.json:
        print_json(
            {
                "schema": "lychgate-all-1",
                "exit_code": code,
                "parts": [_as_json(outcome, reports) for outcome in outcomes],
            }
        )
        return code
    print(f"\nreports: {reports}" if code else f"\nAll is well. Reports: {reports}")
    return code


def _as_json(outcome: PartOutcome, reports: Path) -> dict[str, Any]:
    return {
        "name": outcome.part.name,
        "exit_code": outcome.code,
        "summary": outcome.summary,
        "report": str(reports / outcome.part.report),
        "seconds": round(outcome.seconds, 1),
    }


def parts(directory: Path, everything: bool) -> list[JobPart]:
    """What is run: in about two minutes what each check is like, or all that exist. The longest
    parts come first, so that no core is idle at the end."""

    def conform(backend: str, usual: float, *more: str) -> JobPart:
        command = ("conform", backend, "--path", str(directory / backend), *more)
        return JobPart(f"{backend} backend", command, f"{backend}.json", usual)

    if not everything:
        return [
            JobPart("models", ("check", "--main"), "check.json", 70),
            JobPart("engine", ("walk", "--states-max", str(_GRAPH_STATES)), "walk.json", 25),
            conform("disk", 20, "--quick"),
        ]
    modules = locate().paths()
    return [
        JobPart("large models", ("check", "--class", "full"), "check-full.json", 1800),
        JobPart("suite's mutants", ("mutants", "suite"), "mutants-suite.json", 1200),
        JobPart("simulator", ("explore",), "explore.json", 600),
        JobPart("engine's mutants", ("mutants", "engine"), "mutants-engine.json", 600),
        JobPart("engine", ("walk",), "walk.json", 300),
        *(conform(name, 200) for name in ("disk", "delivery", "sqlite", "postgres", "mariadb")),
        JobPart("models", ("check",), "check.json", 150),
        *(
            JobPart(f"mutants of {name}", ("mutate", str(modules[name])), f"{name}.json", 300)
            for name in MANY_MUTANTS
        ),
        JobPart("contracts", ("contracts",), "contracts.json", 120),
        conform("nil", 5),
    ]


def worst(codes: Sequence[int]) -> int:
    """The exit code of the whole: what fell short outweighs what failed to run."""
    return next((int(code) for code in _WORST_FIRST if code in codes), max(codes, default=0))


def _writable(directory: Path) -> Path:
    directory = directory.absolute()
    try:
        directory.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryFile(dir=directory):
            pass
    except OSError as error:
        raise UserError(
            f"cannot write in {directory} ({error.strerror}): name another directory"
        ) from error
    return directory


# --- the first crash --------------------------------------------------------------------------


def show_crash(reports: Path) -> None:
    """Search the crash states of our store without one fsync until an acknowledged task is lost."""
    from lychgate_tools.page import from_simulator, output  # these take half a second
    from lychgate_tools.simulator.mutant import find_mutant
    from lychgate_tools.simulator.mutant_search import control, led

    mutant = find_mutant("no-fsync-data")
    found = led(mutant)
    if found.finding is None or control(mutant):
        raise UserError("the simulator no longer tells a missing fsync from a sound store")
    made = from_simulator.RunPage(found.finding.plan, found.finding.plan.engine()).made
    made.meta["title"] = "An acknowledged record is lost"
    page = reports / "crash.html"
    output.write(made.document(), page)
    for text in (
        "A crash, found just now: a store adds a record, forgets the fsync, and reports success. "
        f"Then the power fails. Of {found.images:,} crash states that were tried, the last one has "
        "no such record. With the fsync, no crash state loses it.",
        f"Watch it step by step: {page}",
        "What each file operation guarantees: docs/crash-handbook.md",
    ):
        print("\n".join(wrapped(text)))
    print(flush=True)


# --- running the parts ------------------------------------------------------------------------


class _Child:
    """A part that runs. Its report goes to its file, and what it says besides to a log."""

    def __init__(self, part: JobPart, reports: Path, logs: Path, mark: str) -> None:
        self.part = part
        self._report = reports / part.report
        self._log = logs / f"{part.report}.log"
        module = "lychgate_tools.cli" if part.command[0] in LYCHGATE.commands else "dev.cli"
        self.began = time.monotonic()
        with open(self._report, "wb") as out, open(self._log, "wb") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-m", module, *part.command, "--json"],
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=log,
                env={**os.environ, _MARK: mark},
                start_new_session=True,  # Ctrl-C is for us; the child is told by SIGTERM
            )

    def outcome(self) -> PartOutcome:
        code = self.process.returncode
        try:
            summary = summarise(json.loads(self._report.read_text(encoding="utf-8")))
        except json.JSONDecodeError:
            said = self._log.read_text(encoding="utf-8", errors="replace").splitlines()
            summary = said[-1] if said else "no report"
        took = time.monotonic() - self.began
        return PartOutcome(self.part, code if code >= 0 else int(ExitCode.FAULT), summary, took)


def _run(
    chosen: Sequence[JobPart], reports: Path, logs: Path
) -> Generator[PartOutcome, None, None]:
    """Run the parts; each outcome as it is there."""
    waiting, running = list(chosen), list[_Child]()
    total = sum(part.usual for part in chosen)
    ended = 0.0  # usual seconds of the parts that have ended
    with Progress("checking", len(chosen), "parts") as progress, _ending(running) as mark:
        while waiting or running:
            while waiting and len(running) < _AT_ONCE:
                running.append(_Child(waiting.pop(0), reports, logs, mark))
            time.sleep(0.1)
            for child in [it for it in running if it.process.poll() is not None]:
                running.remove(child)
                ended += child.part.usual
                progress.clear()
                yield child.outcome()
            now = time.monotonic()
            under_way = sum(min(now - it.began, 0.9 * it.part.usual) for it in running)
            if sys.stderr.isatty():  # elsewhere a line for each part is enough
                names = ", ".join(child.part.name for child in running)
                share = max((ended + under_way) / total, 0.01)
                progress.update(len(chosen) - len(waiting) - len(running), names, share)


@contextmanager
def _ending(running: Sequence[_Child]) -> Iterator[str]:
    """However we end, so do the children and all that they have started, within two seconds.

    Theirs have sessions of their own; they are found by a mark in their environment.
    """
    mark = f"{os.getpid()}-{time.monotonic_ns()}"
    try:
        yield mark
    finally:
        impatient = signal.signal(signal.SIGINT, signal.SIG_IGN)  # a second Ctrl-C
        for child in running:
            child.process.terminate()
        until = time.monotonic() + _GRACE_S
        while any(it.process.poll() is None for it in running) and time.monotonic() < until:
            time.sleep(0.02)
        if running:
            _kill_marked(mark)
        for child in running:
            child.process.kill()
            child.process.wait()
        signal.signal(signal.SIGINT, impatient)


def _kill_marked(mark: str) -> None:
    wanted = f"{_MARK}={mark}".encode()
    for environ in Path("/proc").glob("[0-9]*/environ"):
        try:
            if wanted in environ.read_bytes().split(b"\0"):
                os.kill(int(environ.parent.name), signal.SIGKILL)
        except OSError:
            continue  # it has ended, or it is somebody else's


def _told(outcome: PartOutcome, quietly: bool) -> PartOutcome:
    """Print a line about a part, and how to run it alone if it is not well."""
    if quietly:
        return outcome
    word = _WORDS.get(ExitCode(outcome.code) if outcome.code in _WORDS else ExitCode.FAULT, "")
    kind = "good" if outcome.code == ExitCode.OK else "bad"
    head = f"{outcome.part.name}: "
    lines = wrapped(f"{outcome.summary} ({seconds(outcome.seconds)})", head, "  ")
    print(f"{colour(word, kind)}  " + "\n".join(lines), flush=True)
    if outcome.code != ExitCode.OK:
        print(f"  again: lychgate {' '.join(outcome.part.command)}", flush=True)
    return outcome


def summarise(report: dict[str, Any]) -> str:
    """One phrase of numbers for a report of a command."""
    if "not_walked" in report:
        edges = sum(model["edges"] for model in report["models"])
        walked = sum(model["walked"] for model in report["models"])
        steps = f"all {edges:,}" if walked == edges else f"only {walked:,} of {edges:,}"
        return f"it takes {steps} steps of {len(report['models'])} models, one by one"
    if "dead_actions" in report:
        return _models(report)
    if report.get("answer"):
        return " · ".join(f"{guarantee}: {found}" for guarantee, found in report["answer"].items())
    counts = {word: count for word, count in report.get("counts", {}).items() if count}
    return ", ".join(f"{count} {word}" for word, count in counts.items()) or "done"


def _models(report: dict[str, Any]) -> str:
    """How many designs hold, how many are rejected, and the shortest counterexample."""
    models, dead = report["models"], len(report["dead_actions"])
    wrong = sum(bool(model["problems"]) for model in models)
    holding = sum(model["expect"] == "ok" for model in models)
    said = f"{holding} hold"
    rejected = [model for model in models if model["expect"] != "ok" and not model["problems"]]
    if rejected:
        first = min(rejected, key=lambda model: model["trace_length"] or sys.maxsize)
        said += (
            f", {len(rejected)} rejected designs have a counterexample, "
            f"e.g. {first['name']} {first['expect']} after {first['trace_length']} steps"
        )
    if report.get("left_out"):
        said += f"; {len(report['left_out'])} larger models: lychgate check"
    return said + (f"; {wrong} differ from the manifest, {dead} dead actions" if wrong else "")
