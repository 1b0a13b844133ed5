"""Check that the suite catches a mutant for the right reason.

The note `suite` of a mutant names a kind of interruption, a scenario and an effect. That part of
the default run must report this effect on the mutant, and must pass on its backend without the bug.
"""

from __future__ import annotations

import functools
import re
import shutil
from dataclasses import replace
from typing import NamedTuple

from lychgate_conformance import Options, Report, Target, Verdict, run
from lychgate_conformance.mutants import Mutant, catalogue

_BROKEN_EDIT = re.compile(r"\b(Name|UnboundLocal|Attribute|Import|Reference|NoMethod)Error\b")
"""These errors come from an edit that no longer suits its store, and not from its bug."""


class Catch(NamedTuple):
    """This part of a run catches a mutant. Its three words are the note `suite`."""

    kind: str
    scenario: str
    effect: str

    def __str__(self) -> str:
        return " ".join(self)


def suite_mutants() -> dict[str, Mutant]:
    """Return the mutants that the suite must catch, by name."""
    return {name: it for name, it in catalogue().items() if "suite" in it.notes}


def catch_of(mutant: Mutant) -> Catch:
    return Catch(*mutant.notes["suite"].split())


def missing_program(mutant: Mutant) -> str:
    """Return the name of a program that the trial needs and this machine lacks, or ""."""
    needs_strace = "suite" not in mutant.notes or catch_of(mutant).kind == "power-cut"
    needed = (mutant.program, "strace" if needs_strace else "")
    return next((it for it in needed if it and shutil.which(it) is None), "")


def problem(mutant: Mutant) -> str:
    """Try a mutant on its scenario. Return "" if it is caught, or else say what went wrong."""
    catch = catch_of(mutant)
    report = _run(mutant, catch.kind, catch.scenario)
    for finding in report.findings:
        if _BROKEN_EDIT.search(finding.text):
            return f"its edit is broken: {finding.text}"
    if not any(it.effect == catch.effect for it in report.findings):
        return f"the suite must report {catch.effect}, but {_outcome(report)}"
    return _control_problem(mutant.backend, catch.kind, catch.scenario)


@functools.cache
def _control_problem(backend: str, kind: str, scenario: str) -> str:
    report = _run(Mutant("control", "", backend), kind, scenario)
    # The correct store may make no system call where its mutant does, so "not tested" is good too.
    is_good = not report.findings and all(
        it.verdict is not Verdict.ERROR for it in report.guarantees
    )
    return "" if is_good else f"without the bug, {_outcome(report)}"


def search(mutant: Mutant) -> Catch | None:
    """Return the first part of the default run that catches a mutant, if there is one."""
    findings = _run(mutant).findings
    return next((Catch(it.kind, it.name, it.effect) for it in findings), None)


def _run(mutant: Mutant, kind: str = "", scenario: str = "") -> Report:
    options = Options(fail_fast=True, jobs=1, shrinks=False)
    if kind:
        options = replace(options, kinds=(kind,), scenario=scenario)
    with mutant.running() as backend:
        return run(Target(backend), options)


def _outcome(report: Report) -> str:
    found = [f"it reports {it.effect}: {it.text}" for it in report.findings]
    due = (it for it in report.guarantees if it.is_due)
    verdicts = (f"{it.kind} has the verdict {it.verdict} {it.reason}" for it in due)
    return "; ".join(found or verdicts)
