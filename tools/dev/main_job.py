"""`./run` checks the specification, runs the Hypothesis machine, and then the conformance suite.

Each part is a command that a person could type. The parts run as child processes, one after the
other, or two at a time with --all. A line appears for each part as it ends. The last lines say
whether everything passed, and what was left out.
"""

from __future__ import annotations

import argparse
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Generator, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from lychgate_tools.check.spec_dir import locate, reports_dir
from lychgate_tools.tlc import toolchain
from lychgate_tools.ui import ExitCode, Progress, UserError, colour, print_json, seconds, wrapped

EXAMPLE = "./dev run --report reports /mnt/disk-under-test"
_WORST_FIRST = (
    ExitCode.INTERRUPTED,
    ExitCode.SHORT,
    ExitCode.FAULT,
    ExitCode.USAGE,
    ExitCode.INCONCLUSIVE,
)
_WORDS: dict[int, str] = {
    ExitCode.OK: "ok",
    ExitCode.SHORT: "FAILED",
    ExitCode.INCONCLUSIVE: "NOT MEASURED",
    ExitCode.INTERRUPTED: "INTERRUPTED",
}
_GRACE_S = 1.2  # what children get for their clean-up after Ctrl-C
_MARK = "LYCHGATE_RUN"

# The mutants of these modules take minutes. `./test --all` tries those of the other modules.
MANY_MUTANTS = ("Sql", "Delivery", "MCDeadTasks", "MCLock", "Queue", "Wal", "DeadLetter")
_MODULES = {"lychgate": "lychgate_tools.cli", "./dev": "dev.cli"}
_NO_STRACE = (
    "strace is not installed, so kills at every call, power cuts and failed system calls cannot be "
    "tested on real files. On Debian, install it with: sudo apt-get install strace"
)


@dataclass(frozen=True)
class JobPart:
    """A command line, the name of its report, and the seconds that it usually takes."""

    name: str
    command: tuple[str, ...]
    report: str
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
    parser.add_argument("--all", action="store_true", help="check everything, which takes hours")
    parser.add_argument("--report", metavar="DIR", help="where the reports go")


def run(args: argparse.Namespace) -> int:
    reports = reports_dir(args.report)
    has_strace = shutil.which("strace") is not None
    with tempfile.TemporaryDirectory(prefix="lychgate-run-") as temporary:
        directory = _writable(Path(args.directory) if args.directory else Path(temporary))
        if not has_strace:
            print(_NO_STRACE, file=sys.stderr, flush=True)
        toolchain.find()  # Download TLC and Java once, here, where the user sees what is fetched.
        if not args.json:
            show_crash(reports)
        chosen = all_parts(directory) if args.all else main_parts(directory, has_strace)
        at_once = 2 if args.all else 1
        outcomes = []
        with closing(_run(chosen, reports, Path(temporary), at_once)) as ended:
            for outcome in ended:
                outcomes.append(outcome)
                if not args.json:
                    _print_outcome(outcome)
    code = worst([outcome.code for outcome in outcomes])
    omitted = left_out(args.all, has_strace)
    if args.json:
        listed = [_as_json(outcome, reports) for outcome in outcomes]
        print_json(
            {"schema": "lychgate-all-1", "exit_code": code, "parts": listed, "left_out": omitted}
        )
    else:
        print(f"\nThe reports are in {_short(reports)}.")
        print("\n".join(wrapped(f"{verdict(outcomes)} {omitted}")))
    return code


def verdict(outcomes: Sequence[PartOutcome]) -> str:
    """Return one sentence that says whether all parts passed, or names those that did not."""
    failed = [outcome.part.name for outcome in outcomes if outcome.code != ExitCode.OK]
    if failed:
        return f"{len(failed)} of {len(outcomes)} parts did not pass: {', '.join(failed)}."
    return f"All {len(outcomes)} parts passed."


def left_out(everything: bool, has_strace: bool) -> str:
    """Return one sentence that says what this run did not check, and what would check it."""
    if everything:
        return "Left out: the tests (./test --all), and real file systems (./dev litmus)."
    with_strace = "" if has_strace else "every case that needs strace, "
    return (
        f"Left out: {with_strace}most models, edges and conformance cases, the other backends and "
        "the mutants (./run --all, which takes hours)."
    )


def _as_json(outcome: PartOutcome, reports: Path) -> dict[str, Any]:
    return {
        "name": outcome.part.name,
        "exit_code": outcome.code,
        "summary": outcome.summary,
        "report": str(reports / outcome.part.report),
        "seconds": round(outcome.seconds, 1),
    }


def main_parts(directory: Path, has_strace: bool) -> list[JobPart]:
    """Return the parts of a first run, which together take two to three minutes."""
    levels = () if has_strace else ("--level", "0", "--level", "1")
    check = ("lychgate", "check", "--main")
    suite = _conform("disk", directory, 20, "--quick", *levels)
    return [
        JobPart("TLC checks the specification", check, "check.json", 70),
        JobPart("the Hypothesis machine runs the core", ("./dev", "machine"), "machine.json", 40),
        replace(suite, name="the conformance suite tests the disk backend"),
    ]


def all_parts(directory: Path) -> list[JobPart]:
    """Return every check. The longest come first, so that no core is idle at the end."""
    modules = locate().paths()
    backends = ("disk", "delivery", "sqlite", "postgres", "mariadb")
    large = ("lychgate", "check", "--time-class", "full")
    return [
        JobPart("TLC on the large models", large, "check-full.json", 7200),
        JobPart("TLC on the small models", ("lychgate", "check"), "check.json", 1200),
        JobPart("mutants of the suite", ("./dev", "mutants", "suite"), "suite.json", 1200),
        JobPart("mutants of the engine", ("./dev", "mutants", "engine"), "engine.json", 600),
        JobPart("engine in the simulator", ("./dev", "explore"), "explore.json", 600),
        JobPart("engine against the specification", ("./dev", "walk"), "walk.json", 600),
        *(_mutate(modules[name]) for name in MANY_MUTANTS),
        *(_conform(name, directory, 200) for name in backends),
        JobPart("contracts", ("./dev", "contracts"), "contracts.json", 120),
        _conform("nil", directory, 5),
    ]


def _conform(backend: str, directory: Path, usual: float, *options: str) -> JobPart:
    command = ("lychgate", "conform", backend, "--path", str(directory / backend), *options)
    return JobPart(f"conformance of the {backend} backend", command, f"{backend}.json", usual)


def _mutate(module: Path) -> JobPart:
    command = ("lychgate", "mutate", str(module), "--budget", "240m")
    return JobPart(f"mutants of {module.name}", command, f"mutants-{module.stem}.json", 300)


def worst(codes: Sequence[int]) -> int:
    """Return the exit code of the whole. A failed check outweighs one that could not run."""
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
    page = reports / "crash.html"
    output.write(from_simulator.trace_of(found.finding.plan), page)
    for text in (
        "As an example, we broke the engine on purpose: it now acknowledges a record without an "
        f"fsync. The simulator tried {found.images:,} crash states, and the last one lacks the "
        "record. With the fsync, the same search finds no such state.",
        f"Open {_short(page)} to watch this crash step by step.",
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
        program, *words = part.command
        self.began = time.monotonic()
        with open(self._report, "wb") as out, open(self._log, "wb") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-m", _MODULES[program], *words, "--json"],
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
    chosen: Sequence[JobPart], reports: Path, logs: Path, at_once: int
) -> Generator[PartOutcome, None, None]:
    """Run the parts; each outcome as it is there."""
    waiting, running = list(chosen), list[_Child]()
    total = sum(part.usual for part in chosen)
    ended = 0.0  # usual seconds of the parts that have ended
    with Progress("checking", len(chosen), "parts") as progress, _ending(running) as mark:
        while waiting or running:
            while waiting and len(running) < at_once:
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


def _print_outcome(outcome: PartOutcome) -> None:
    """Print a line about a part and, if it did not pass, the command that runs it alone."""
    word = _WORDS.get(outcome.code, "ERROR")
    kind = "good" if outcome.code == ExitCode.OK else "bad"
    head = f"{outcome.part.name}: "
    lines = wrapped(f"{outcome.summary} ({seconds(outcome.seconds)})", head, "  ")
    print(f"{colour(word, kind)}  " + "\n".join(lines), flush=True)
    if outcome.code != ExitCode.OK:
        print(f"  To see the details, run: {as_typed(outcome.part.command)}", flush=True)


def as_typed(command: Sequence[str]) -> str:
    """Return a command line that works in the user's shell, where no environment is activated."""
    program, *words = command
    if program == "lychgate":
        path = Path(sys.executable).with_name("lychgate")
    else:
        path = Path(__file__).parents[2] / "dev"
    shown = _short(path)
    return shlex.join([shown if "/" in shown else f"./{shown}", *words])


def _short(path: Path) -> str:
    """Return a path relative to the current directory, if it lies below it."""
    return str(path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path)


def summarise(report: dict[str, Any]) -> str:
    """One phrase of numbers for a report of a command."""
    if "machine" in report:
        if report["failure"]:
            return f"the core has left the behaviours of {report['machine']}"
        return (
            f"in {report['examples']:,} examples it took the steps of {report['machine']}.tla, "
            f"along {report['taken']:,} of {report['edges']:,} edges of the state graph"
        )
    if "not_walked" in report:
        edges = sum(model["edges"] for model in report["models"])
        walked = sum(model["walked"] for model in report["models"])
        steps = f"all {edges:,}" if walked == edges else f"only {walked:,} of {edges:,}"
        return f"the engine takes {steps} edges of {len(report['models'])} state graphs"
    if "idle_properties" in report:
        return _mutants(report)
    if "dead_actions" in report:
        return _models(report)
    if report.get("summary"):
        return " · ".join(f"{guarantee}: {found}" for guarantee, found in report["summary"].items())
    counts = {word: count for word, count in report.get("counts", {}).items() if count}
    return ", ".join(f"{count} {word}" for word, count in counts.items()) or "done"


def _mutants(report: dict[str, Any]) -> str:
    """Count the outcomes of `lychgate mutate`, and say why unreviewed survivors do not pass."""
    said = ", ".join(f"{count} {word}" for word, count in report["counts"].items() if count)
    if report["counts"]["unreviewed"]:
        said += "; an unreviewed survivor may be a bug that no property notices"
    return said


def _models(report: dict[str, Any]) -> str:
    """Say how many models hold and how many have their counterexample, and which TLC said so."""
    expected = [model for model in report["models"] if not model["problems"]]
    holding = sum(model["expect"] == "ok" for model in expected)
    said = f"{holding} models hold, and {len(expected) - holding} rejected designs fail as expected"
    if wrong := len(report["models"]) - len(expected):
        said += f"; {wrong} models do NOT give their expected result"
    if dead := len(report["dead_actions"]):
        said += f"; {dead} actions are never taken"
    return f"{said}; checked by {report['tlc']} in {_short(Path(report['spec']))}"
