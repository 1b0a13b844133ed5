"""Check that the suite catches a mutant for the right reason.

The note `suite` of a mutant names a kind of interruption, a scenario and an effect. That part of
the default run must report this effect on the mutant, and must pass on its backend without the bug.
A note lists several scenarios if the sample of any single one may miss the bug, and several
effects if luck decides which write a race loses first.
"""

from __future__ import annotations

import functools
import re
import shutil
from dataclasses import replace
from typing import NamedTuple

from lychgate_conformance import Options, Report, Target, Verdict, run
from lychgate_conformance.errors import NotTested
from lychgate_conformance.linux.strace import need_strace
from lychgate_conformance.mutants import Mutant, catalogue

_BROKEN_EDIT = re.compile(r"\b(Name|UnboundLocal|Attribute|Import|Reference|NoMethod)Error\b")
"""The errors that come from an edit that no longer suits its store, and not from its bug."""


class Catch(NamedTuple):
    """The part of a run that catches a mutant, as the mutant's note `suite` gives it."""

    kind: str
    scenario: str
    effect: str

    def __str__(self) -> str:
        return " ".join(self)


def suite_mutants() -> dict[str, Mutant]:
    """Return the mutants that the suite must catch, by name."""
    return {name: mutant for name, mutant in catalogue().items() if "suite" in mutant.notes}


def catch_of(mutant: Mutant) -> Catch:
    return Catch(*mutant.notes["suite"].split())


def missing_program(mutant: Mutant) -> str:
    """Say which program the trial needs and cannot use on this machine, or return ""."""
    if mutant.program and shutil.which(mutant.program) is None:
        return f"{mutant.program} is not installed"

    # Power cuts need strace. A mutant without a note gets the whole suite, which includes them.
    try:
        if "suite" not in mutant.notes or catch_of(mutant).kind == "power-cut":
            need_strace()
    except NotTested as error:
        return str(error)
    return ""


def problem(mutant: Mutant) -> str:
    """Try a mutant on its scenario. Return "" if it is caught, or else say what went wrong."""
    catch = catch_of(mutant)
    report = _run(mutant, catch.kind, catch.scenario)
    if report.findings and not _has_effect(report, catch.effect):
        # A bug may have several effects, and the order of the faults decides which comes first.
        report = _run(mutant, catch.kind, catch.scenario, fail_fast=False)

    for finding in report.findings:
        if _BROKEN_EDIT.search(finding.text):
            return f"its edit is broken: {finding.text}"
    if not _has_effect(report, catch.effect):
        return f"the suite must report {catch.effect}, but {_outcome(report)}"

    # The finding counts only if the same scenario passes without the bug.
    return _control_problem(mutant.backend, catch.kind, catch.scenario)


def _has_effect(report: Report, effects: str) -> bool:
    """Tell whether any failure has one of these effects, even one grouped under another."""
    signatures = [signature for finding in report.findings for signature in finding.signatures]
    return any(signature.effect in effects.split(",") for signature in signatures)


@functools.cache
def _control_problem(backend: str, kind: str, scenario: str) -> str:
    """Run a scenario on a backend without any bug. Say what went wrong, or return ""."""
    without_edits = Mutant("control", bug="", backend=backend)
    report = _run(without_edits, kind, scenario)

    # The correct store may make no system call where its mutant does, so "not tested" is good too.
    has_error = any(guarantee.verdict is Verdict.ERROR for guarantee in report.guarantees)
    if report.findings or has_error:
        return f"without the bug, {_outcome(report)}"
    return ""


def search(mutant: Mutant) -> Catch | None:
    """Return the first part of the default run that catches a mutant, if there is one."""
    findings = _run(mutant).findings
    if not findings:
        return None
    first = findings[0]
    return Catch(first.kind, first.name, first.effect)


def _run(mutant: Mutant, kind: str = "", scenario: str = "", fail_fast: bool = True) -> Report:
    options = Options(fail_fast=fail_fast, jobs=1, shrinks=False)
    if kind:
        options = replace(options, kinds=(kind,), scenario=scenario)
    with mutant.running() as backend:
        return run(Target(backend), options)


def _outcome(report: Report) -> str:
    """Describe the findings of a run or, if there are none, its verdicts."""
    if report.findings:
        found = [f"it reports {finding.effect}: {finding.text}" for finding in report.findings]
        return "; ".join(found)

    verdicts = []
    for result in report.guarantees:
        if result.is_due:
            verdicts.append(f"{result.kind} has the verdict {result.verdict} {result.reason}")
    return "; ".join(verdicts)
