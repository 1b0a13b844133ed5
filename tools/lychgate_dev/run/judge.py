"""The verdicts on each protocol of the minimal engine, as read from the JSON reports of one run.

A verdict rests on pieces of evidence, each of which comes from one entry of a report. Whatever a
report lacks counts as not checked.

The machine notices a missing step only after the step before it, which may belong to another
protocol, so a failure of the machine fails its whole column. In the same way, a violation of
`NoLoss` fails all five protocols. A failure of `Disk` fails the run but no row.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import Enum
from typing import Any, NamedTuple

from lychgate_conformance.prose import counted
from lychgate_dev import walk
from lychgate_dev.run.protocols import MODEL, PROTOCOLS, TWO_TASKS, Protocol

Report = Mapping[str, Any]
"""The JSON that a command has printed, or one object within it."""

CHECKS = ("TLC", "Hypothesis", "conformance")
"""The headers of the table's columns, in the order of `Verdicts`."""


class Status(Enum):
    """The result in one cell of the table. The values appear in the JSON."""

    PASSED = "passed"
    PARTLY_CHECKED = "partly checked"
    NOT_CHECKED = "not checked"
    FAILED = "FAILED"

    @property
    def word(self) -> str:
        """The text of the cell."""
        return "ok" if self is Status.PASSED else self.value

    @property
    def tone(self) -> str:
        """The name of its colour, both in a terminal and in the page's style sheet."""
        if self is Status.PASSED:
            return "good"
        if self is Status.FAILED:
            return "bad"
        return "note"


class Evidence(NamedTuple):
    """One result, as a phrase in which backticks mark code."""

    status: Status
    text: str


class Verdict(NamedTuple):
    """What one check has found about one protocol."""

    evidence: Sequence[Evidence]

    @property
    def status(self) -> Status:
        statuses = {piece.status for piece in self.evidence}
        if Status.FAILED in statuses:
            return Status.FAILED
        if statuses == {Status.PASSED}:
            return Status.PASSED
        if Status.PASSED in statuses:
            return Status.PARTLY_CHECKED
        return Status.NOT_CHECKED


class Verdicts(NamedTuple):
    """The verdicts of the three checks on one protocol."""

    tlc: Verdict
    machine: Verdict
    suite: Verdict


class Row(NamedTuple):
    """One row of the table."""

    protocol: Protocol
    verdicts: Verdicts

    @property
    def has_passed(self) -> bool:
        return all(verdict.status is Status.PASSED for verdict in self.verdicts)


class Reports(NamedTuple):
    """The reports of the three checks. A check that has crashed or did not run has None."""

    tlc: Report | None
    machine: Report | None
    suite: Report | None


_NO_REPORT = Verdict([Evidence(Status.NOT_CHECKED, "no report")])
_MACHINE_FAILED = Verdict([Evidence(Status.FAILED, "mismatch in this or another protocol")])


def rows(reports: Reports) -> list[Row]:
    """Return a row for each protocol."""
    table = []
    for protocol in PROTOCOLS:
        verdicts = Verdicts(
            tlc=_tlc(protocol, reports.tlc),
            machine=_machine(protocol, reports.machine),
            suite=_suite(protocol, reports.suite),
        )
        table.append(Row(protocol, verdicts))
    return table


# --- TLC --------------------------------------------------------------------------------------


def results_by_model(tlc: Report) -> dict[str, Report]:
    """Return the entries of a report of `lychgate check`, by the names of their models."""
    return {result["name"]: result for result in tlc["models"]}


def _tlc(protocol: Protocol, report: Report | None) -> Verdict:
    """Return TLC's verdict on a protocol: two correct models hold, and its broken one fails."""
    if report is None:
        return _NO_REPORT

    results = results_by_model(report)
    evidence = [
        _guarantees(protocol, results.get(MODEL)),
        _model(TWO_TASKS, results.get(TWO_TASKS)),
        _model(protocol.broken_model, results.get(protocol.broken_model)),
    ]
    return Verdict(evidence)


def _guarantees(protocol: Protocol, result: Report | None) -> Evidence:
    """Say whether the guarantees of one protocol hold in the model of all five."""
    if result is None:
        return _model(MODEL, result)

    # TLC stops at the first violation. That fails each protocol on which the violated guarantee
    # rests, and leaves the others unchecked.
    violated = result["verdict"].removeprefix("violates ")
    if violated in protocol.guarantees:
        return Evidence(Status.FAILED, f"`{MODEL}`: violates `{violated}`")
    if any(violated in other.guarantees for other in PROTOCOLS):
        return Evidence(Status.NOT_CHECKED, f"`{MODEL}`: stopped at a violation of `{violated}`")
    if result["problems"]:
        return _model(MODEL, result)

    # A model also holds if somebody has removed a guarantee from its configuration.
    checked = result["conditions_reached"] + result["conditions_not_judged"]
    missing = [name for name in protocol.guarantees if name not in checked]
    if missing:
        return Evidence(Status.NOT_CHECKED, f"`{MODEL}`: does not check {_listed(missing)}")

    states = counted(result["distinct"], "state")
    return Evidence(Status.PASSED, f"`{MODEL}`: {_listed(protocol.guarantees)} in all {states}")


def _model(name: str, result: Report | None) -> Evidence:
    """Say whether TLC gave the expected result for one model."""
    if result is None:
        return Evidence(Status.NOT_CHECKED, f"`{name}`: not run")

    # TLC's verdict is "ok", "violates PROPERTY" or "error KIND".
    verdict = result["verdict"]
    if verdict.startswith("error"):
        return Evidence(Status.NOT_CHECKED, f"`{name}`: unfinished ({result['detail'] or verdict})")
    if result["problems"]:
        return Evidence(Status.FAILED, f"`{name}`: {'; '.join(result['problems'])}")
    if verdict == "ok":
        return Evidence(Status.PASSED, f"`{name}`: holds in {counted(result['distinct'], 'state')}")

    violated = verdict.removeprefix("violates ")
    return Evidence(Status.PASSED, f"`{name}`: violates `{violated}`, as intended")


# --- the Hypothesis machine -------------------------------------------------------------------


def _machine(protocol: Protocol, report: Report | None) -> Verdict:
    """Return the machine's verdict: it has taken each action of the protocol without a mismatch."""
    if report is None:
        return _NO_REPORT
    walks = [row for row in report["models"] if row["minimal"]]  # The table leaves out `Disk`.

    # The step at which the machine notices a bug may belong to another protocol than the bug.
    if any(row["failure"] for row in walks):
        return _MACHINE_FAILED

    actions = protocol.actions()
    evidence = []
    for row in walks:
        taken = _transitions(row, actions, "taken")
        if taken:
            coverage = walk.coverage(taken, _transitions(row, actions, "edges"))
            evidence.append(Evidence(Status.PASSED, f"`{row['model']}`: {coverage}, no mismatch"))

    for action in actions:
        if not any(_transitions(row, [action], "taken") for row in walks):
            evidence.append(Evidence(Status.NOT_CHECKED, f"`{action}`: never taken"))
    return Verdict(evidence)


def _transitions(row: Report, actions: Sequence[str], count: str) -> int:
    """Count one model's transitions of these actions: those "taken", or all of its "edges"."""
    return sum(counts[count] for action, counts in row["actions"].items() if action in actions)


# --- the conformance suite --------------------------------------------------------------------


def _suite(protocol: Protocol, report: Report | None) -> Verdict:
    """Return the suite's verdict: each scenario of the protocol passes with each of its faults."""
    if report is None:
        return _NO_REPORT

    guarantees = {guarantee["kind"]: guarantee for guarantee in report["guarantees"]}
    evidence = []
    for scenario in protocol.scenarios:
        for kind in protocol.fault_kinds:
            evidence.append(_scenario(scenario, guarantees[kind]))
    return Verdict(evidence)


def _scenario(name: str, guarantee: Report) -> Evidence:
    """Say whether a scenario has passed. `guarantee` has the results of one kind of fault."""
    label = f"`{name}`, {guarantee['kind']}"
    tally = guarantee["scenarios"].get(name, {})
    if tally.get("failed"):
        return Evidence(Status.FAILED, f"{label}: {counted(tally['failed'], 'run')} failed")
    if tally.get("passed"):
        return Evidence(Status.PASSED, f"{label}: {counted(tally['passed'], 'run')} passed")

    reason = guarantee["reason"] or "no run could be judged"
    return Evidence(Status.NOT_CHECKED, f"{label}: not tested ({reason})")


def _listed(names: Sequence[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)
