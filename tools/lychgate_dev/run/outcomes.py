"""The outcome of one part, as read from its exit code and its report."""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path

from lychgate_conformance.prose import counted
from lychgate_dev.run.judge import Report
from lychgate_dev.run.parts import Part
from lychgate_tools.tlc.toolchain import how_to_upgrade
from lychgate_tools.ui.errors import ExitCode
from lychgate_tools.ui.terminal import Status


@dataclass(frozen=True)
class Outcome:
    """A part that has ended."""

    part: Part
    code: int
    seconds: float
    summary: list[str]
    """A headline, and then any details."""
    report: Report | None = None
    """The JSON that the part has printed, if any."""

    @property
    def status(self) -> Status:
        return Status.of(self.code)


def read_outcome(part: Part, code: int, seconds: float, reports: Path) -> Outcome:
    """Return the outcome of a part whose process has ended with the return code `code`."""
    if code < 0:
        return Outcome(part, ExitCode.FAULT, seconds, [f"killed by signal {-code}"])

    printed = (reports / part.report).read_text(encoding="utf-8", errors="replace")
    if printed and not part.prints_json:
        return _of_the_tests(part, code, seconds, printed)

    try:
        report = json.loads(printed)
    except json.JSONDecodeError:
        return _without_report(part, code, seconds, reports / part.log)

    if code == ExitCode.INCONCLUSIVE and part.may_be_partial:
        code = ExitCode.OK  # The table and the verdict of the run show what was not tested.
    return Outcome(part, code, seconds, summarise(part, report), report)


def _of_the_tests(part: Part, code: int, seconds: float, printed: str) -> Outcome:
    """Repeat the verdict of `./test`, whose last line is like `ok: 9 passed, 1 skipped`."""
    _status, _, scope = printed.splitlines()[-1].partition(": ")
    if code == ExitCode.OK and "skipped" in scope:
        code = ExitCode.INCONCLUSIVE  # `--all` promises every test.
    return Outcome(part, code, seconds, [scope])


def _without_report(part: Part, code: int, seconds: float, log: Path) -> Outcome:
    """Return the outcome of a part that has crashed, with the last line of its error."""
    # Python exits with 1 after a traceback, but that is not a failed check.
    if code in (ExitCode.OK, ExitCode.FAILED):
        code = ExitCode.FAULT

    logged = log.read_text(encoding="utf-8", errors="replace").splitlines()
    return Outcome(part, code, seconds, ["ended without a report", *logged[-1:]])


def summarise(part: Part, report: Report) -> list[str]:
    """Return a headline and the main details of a part's JSON report."""
    _program, subcommand, *_ = part.command
    summary_of = {"check": _of_check, "walk": _of_walk, "conform": _of_conform}
    return summary_of[subcommand](report)


def _of_check(report: Report) -> list[str]:
    """Count the models, or else show the first problem."""
    problems = []
    for model in report["models"]:
        for problem in model["problems"]:
            problems.append(f"{model['name']}: {problem}")
    for dead in report["dead_actions"]:
        problems.append(f"no model takes the action {dead['module']}.{dead['action']}")
    for dead in report["dead_clauses"]:
        problems.append(f"no model reaches the clause of {dead['property']} at {dead['place']}")

    total = len(report["models"])
    if problems:
        return [f"{counted(len(problems), 'problem')} in {counted(total, 'model')}", problems[0]]

    holding = sum(model["expect"] == "ok" for model in report["models"])
    headline = f"{holding} models hold"
    if holding < total:
        headline += f", {total - holding} broken designs fail as intended"
    if report["tlc_can_miss_states"]:
        return [headline, f"this TLC can miss states; {how_to_upgrade()}"]
    return [headline]


def _of_walk(report: Report) -> list[str]:
    """Say how much of each model was compared with the engine, or else show the first mismatch."""
    lines = ["no mismatch with the specification"]
    for row in sorted(report["models"], key=lambda row: not row["minimal"]):
        engine = engine_of(row)
        if row["failure"]:
            return [f"{engine} differs from the specification", row["error"]]

        transitions = counted(row["edges"], "transition")
        if row["examples"]:
            lines.append(f"{engine}: drew {row['taken']:,} of {transitions} ({row['model']})")
        else:
            lines.append(f"{engine}: walked all {transitions} ({row['model']})")
    return lines


def engine_of(row: Report) -> str:
    """Return the class that has followed one model in the report of the Hypothesis machine."""
    return "Minimal" if row["minimal"] else "Disk"


def _of_conform(report: Report) -> list[str]:
    """Count the runs, or else show the first finding or error."""
    name = report["backend"]
    backend = "the minimal engine" if name == "minimal" else f"the {name} backend"
    findings = report["findings"]
    if findings:
        first = f"{findings[0]['kind']}: {findings[0]['text']}"
        return [f"{counted(len(findings), 'finding')} in {backend}", first]

    for guarantee in report["guarantees"]:
        if guarantee["verdict"] == "error":
            return [f"error while testing {backend}", guarantee["reason"]]

    runs = sum(guarantee["passed"] for guarantee in report["guarantees"])
    headline = f"{backend} passed {counted(runs, 'run')}"
    if any(guarantee["left_out"] for guarantee in report["guarantees"]):
        headline += " (sampled)"
    return [headline, *_not_tested(report)]


def _not_tested(report: Report) -> list[str]:
    """Name the faults that the suite should have injected and could not, once for each reason."""
    kinds_by_reason: dict[str, list[str]] = {}
    for guarantee in report["guarantees"]:
        if guarantee["due"] and guarantee["reason"]:
            kinds_by_reason.setdefault(guarantee["reason"], []).append(guarantee["kind"])

    lines = []
    for reason, kinds in kinds_by_reason.items():
        lines.append(f"{', '.join(kinds)} not tested: {reason}")
    return lines
