"""The verdicts on each protocol, as read from the reports of one run.

A verdict is made of findings, and each finding comes from one entry of a report. Whatever a report
lacks counts as not checked.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import Enum
from typing import Any, NamedTuple

from dev.verdicts.protocols import MODEL, PROTOCOLS, TWO_TASKS, Protocol
from lychgate_tools.ui import counted

Report = Mapping[str, Any]

CHECKS = ("TLC", "Hypothesis machine", "conformance suite")


class Status(Enum):
    PASSED = "passed"
    PARTLY_CHECKED = "partly checked"
    NOT_CHECKED = "not checked"
    FAILED = "FAILED"


class Finding(NamedTuple):
    """One result, as a sentence in which backticks mark code."""

    status: Status
    sentence: str


class Verdict(NamedTuple):
    """What one check has found about one protocol. `amount` says how much of it has passed."""

    findings: Sequence[Finding]
    amount: str = ""

    @property
    def status(self) -> Status:
        statuses = {finding.status for finding in self.findings}
        if Status.FAILED in statuses:
            return Status.FAILED
        if statuses == {Status.PASSED}:
            return Status.PASSED
        return Status.PARTLY_CHECKED if Status.PASSED in statuses else Status.NOT_CHECKED

    def __str__(self) -> str:
        is_passed = self.status is Status.PASSED
        return f"passed: {self.amount}" if is_passed else self.status.value


class Row(NamedTuple):
    """The verdicts on one protocol, in the order of `CHECKS`."""

    protocol: Protocol
    verdicts: tuple[Verdict, Verdict, Verdict]


class Reports(NamedTuple):
    """The reports of the three checks. A check that has crashed or did not run has None."""

    tlc: Report | None
    machine: Report | None
    suite: Report | None


_NO_REPORT = Verdict([Finding(Status.NOT_CHECKED, "This run has no report of this check.")])

# The step at which the machine notices a bug may belong to another protocol than the bug.
WHY_ALL_FAIL = (
    "The code differs from the specification. The machine runs all five protocols together, so it "
    "cannot tell which of them has the bug."
)
MACHINE_FAILED = Verdict([Finding(Status.FAILED, WHY_ALL_FAIL)])


def rows(reports: Reports) -> list[Row]:
    """Return a row for each protocol."""
    tlc, machine, suite = reports
    return [
        Row(
            protocol,
            (
                _tlc(protocol, tlc) if tlc else _NO_REPORT,
                _machine(protocol, machine) if machine else _NO_REPORT,
                _suite(protocol, suite) if suite else _NO_REPORT,
            ),
        )
        for protocol in PROTOCOLS
    ]


# --- TLC --------------------------------------------------------------------------------------


def _tlc(protocol: Protocol, report: Report) -> Verdict:
    """Return TLC's verdict on a protocol: two correct models hold, and its broken one fails."""
    results = {result["name"]: result for result in report["models"]}
    findings = [
        _guarantees(protocol, results.get(MODEL)),
        _model(TWO_TASKS, results.get(TWO_TASKS)),
        _model(protocol.broken_model, results.get(protocol.broken_model)),
    ]
    return Verdict(findings, counted(len(findings), "model"))


def _guarantees(protocol: Protocol, result: Report | None) -> Finding:
    """Say whether the guarantees of one protocol hold in the model of all five."""
    if result is None:
        return _model(MODEL, result)
    violated = result["verdict"].removeprefix("violates ")
    resting = [candidate for candidate in PROTOCOLS if violated in candidate.guarantees]
    if protocol in resting:
        others = f" and on {counted(len(resting) - 1, 'other')}" if len(resting) > 1 else ""
        sentence = f"`{MODEL}` violates `{violated}`, which rests on this protocol{others}."
        return Finding(Status.FAILED, sentence)
    if resting:
        return Finding(
            Status.NOT_CHECKED, f"TLC stopped early in `{MODEL}`, because `{violated}` is violated."
        )
    if result["problems"]:
        return _model(MODEL, result)
    checked = result["conditions_reached"] + result["conditions_not_judged"]
    if missing := [name for name in protocol.guarantees if name not in checked]:
        return Finding(Status.NOT_CHECKED, f"`{MODEL}` does not check {_listed(missing)}.")
    hold = "holds" if len(protocol.guarantees) == 1 else "hold"
    states = counted(result["distinct"], "state")
    return Finding(
        Status.PASSED, f"{_listed(protocol.guarantees)} {hold} in all {states} of `{MODEL}`."
    )


def _model(name: str, result: Report | None) -> Finding:
    """Say whether TLC gave the expected result for one model."""
    if result is None:
        return Finding(Status.NOT_CHECKED, f"TLC did not check `{name}`.")
    if result["verdict"].startswith("error"):
        reason = result["detail"] or result["verdict"]
        return Finding(Status.NOT_CHECKED, f"TLC could not finish `{name}`: {reason}")
    if result["problems"]:
        return Finding(
            Status.FAILED, f"`{name}` gives a wrong result: {'; '.join(result['problems'])}"
        )
    if result["expect"] == "ok":
        return Finding(
            Status.PASSED, f"The model `{name}` holds in {counted(result['distinct'], 'state')}."
        )
    violated = result["verdict"].removeprefix("violates ")
    return Finding(Status.PASSED, f"The broken design `{name}` violates `{violated}`, as it must.")


# --- the Hypothesis machine -------------------------------------------------------------------


def _machine(protocol: Protocol, report: Report) -> Verdict:
    """Return the Hypothesis machine's verdict, from the edges it took of a protocol's actions."""
    if any(row["failure"] for row in report["models"]):
        return MACHINE_FAILED
    rows = report["models"]
    actions = protocol.actions
    findings, untried, total = [], list(actions), 0
    for row in rows:
        shares = {action: row["actions"][action] for action in actions if action in row["actions"]}
        if tried := [action for action, share in shares.items() if share["taken"]]:
            taken, edges = (
                sum(coverage[count] for coverage in shares.values()) for count in ("taken", "edges")
            )
            share = f"{taken:,} of {counted(edges, 'edge')} of {_listed(tried)}"
            findings.append(
                Finding(Status.PASSED, f"The code matched `{row['model']}` on {share}.")
            )
            untried, total = [action for action in untried if action not in tried], total + taken
    if untried:
        findings.append(Finding(Status.NOT_CHECKED, f"No example took {_listed(untried, 'or')}."))
    return Verdict(findings, counted(total, "edge"))


# --- the conformance suite --------------------------------------------------------------------


def _suite(protocol: Protocol, report: Report) -> Verdict:
    """Return the conformance suite's verdict, from the scenarios and faults of a protocol."""
    guarantees = {guarantee["kind"]: guarantee for guarantee in report["guarantees"]}
    findings = [_sweep(guarantees[kind], name) for kind, name in protocol.sweeps]
    tallies = (guarantees[kind]["scenarios"].get(name, {}) for kind, name in protocol.sweeps)
    return Verdict(findings, counted(sum(tally.get("passed", 0) for tally in tallies), "run"))


def _sweep(guarantee: Report, name: str) -> Finding:
    """Say whether the scenario `name` has passed under the kind of fault of `guarantee`."""
    subject = f"The scenario `{name}` with `{guarantee['kind']}`"
    tally = guarantee["scenarios"].get(name, {})
    if failed := tally.get("failed"):
        return Finding(Status.FAILED, f"{subject} failed in {counted(failed, 'run')}.")
    if passed := tally.get("passed"):
        return Finding(Status.PASSED, f"{subject} passed {counted(passed, 'run')}.")
    reason = guarantee["reason"] or "none of its runs could be judged"
    return Finding(Status.NOT_CHECKED, f"{subject} was not tested: {reason}")


# --- words ------------------------------------------------------------------------------------


def _listed(names: Sequence[str], conjunction: str = "and") -> str:
    *first, last = [f"`{name}`" for name in names]
    return f"{', '.join(first)} {conjunction} {last}" if first else last
