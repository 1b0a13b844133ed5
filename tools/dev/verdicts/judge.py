"""Reads the verdicts on each protocol from the reports of one run.

A verdict is made of findings, and each finding comes from one entry of a report. Whatever a report
lacks counts as not checked. A last row takes the entries that belong to no protocol, so that the
table cannot be green while one of the three checks has failed.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import Enum
from typing import Any, NamedTuple

from dev.verdicts.protocols import MODEL, MODELS, PROTOCOLS, Protocol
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
    """The verdicts in the order of `CHECKS`. The last row of a table has no protocol."""

    protocol: Protocol | None
    verdicts: tuple[Verdict, Verdict, Verdict]

    @property
    def name(self) -> str:
        return self.protocol.name if self.protocol else "Everything else"


class Reports(NamedTuple):
    """The reports of the three checks. A check that has crashed or did not run has None."""

    tlc: Report | None
    machine: Report | None
    suite: Report | None


_NO_REPORT = Verdict([Finding(Status.NOT_CHECKED, "This run has no report of this check.")])


def rows(reports: Reports) -> list[Row]:
    """Return a row for each protocol, and one for everything else."""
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
        for protocol in (*PROTOCOLS, None)
    ]


# --- TLC --------------------------------------------------------------------------------------


def _tlc(protocol: Protocol | None, report: Report) -> Verdict:
    if protocol is None:
        return _other_models(report)
    results = {result["name"]: result for result in report["models"]}
    findings = [
        _guarantees(protocol, results.get(MODEL)),
        _model(protocol.detailed_model, results.get(protocol.detailed_model)),
        _model(protocol.broken_model, results.get(protocol.broken_model)),
    ]
    return Verdict(findings, counted(len(findings), "model"))


def _guarantees(protocol: Protocol, result: Report | None) -> Finding:
    """Say whether the guarantees of one protocol hold in the model of all five."""
    if result is None:
        return _model(MODEL, result)
    violated = result["verdict"].removeprefix("violates ")
    resting = [it for it in PROTOCOLS if violated in it.guarantees]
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


def _other_models(report: Report) -> Verdict:
    results = {result["name"]: result for result in report["models"]}
    others = [name for name in (*results, *report["not_checked"]) if name not in MODELS]
    findings = [_model(name, results.get(name)) for name in others]
    for dead in report["dead_actions"]:
        findings.append(Finding(Status.FAILED, f"No model takes the action `{dead['action']}`."))
    for dead in report["dead_clauses"]:
        findings.append(
            Finding(Status.FAILED, f"No model reaches a clause of `{dead['property']}`.")
        )
    return _condensed(findings, "model", "gave the expected result")


# --- the Hypothesis machine -------------------------------------------------------------------


def _machine(protocol: Protocol | None, report: Report) -> Verdict:
    if any(row["failure"] for row in report["models"]):
        # The step at which the machine notices a bug may belong to another protocol than the bug.
        sentence = (
            "The code differs from the specification. The machine runs all five protocols "
            "together, so it cannot tell which of them has the bug."
        )
        return Verdict([Finding(Status.FAILED, sentence)])
    rows = report["models"]
    own = {action for it in PROTOCOLS for action in it.actions}
    others = sorted({action for row in rows for action in row["actions"]} - own)
    actions = protocol.actions if protocol else others
    findings, untried, total = [], list(actions), 0
    for row in rows:
        shares = {it: row["actions"][it] for it in actions if it in row["actions"]}
        if tried := [action for action, share in shares.items() if share["taken"]]:
            taken, edges = (
                sum(it[count] for it in shares.values()) for count in ("taken", "edges")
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


def _suite(protocol: Protocol | None, report: Report) -> Verdict:
    guarantees = {it["kind"]: it for it in report["guarantees"]}
    if protocol is None:
        return _other_sweeps(guarantees)
    findings = [_sweep(guarantees[kind], name) for kind, name in protocol.sweeps]
    tallies = (guarantees[kind]["scenarios"].get(name, {}) for kind, name in protocol.sweeps)
    return Verdict(findings, counted(sum(it.get("passed", 0) for it in tallies), "run"))


def _other_sweeps(guarantees: Mapping[str, Report]) -> Verdict:
    """Judge the scenarios of no protocol, and what the suite says about a guarantee as a whole."""
    own = {sweep for protocol in PROTOCOLS for sweep in protocol.sweeps}
    findings = []
    for kind, guarantee in guarantees.items():
        tallies = guarantee["scenarios"]
        others = (name for name, it in tallies.items() if it["passed"] or it["failed"])
        findings += [_sweep(guarantee, name) for name in others if (kind, name) not in own]
        if guarantee["verdict"] == "failed" and not any(it["failed"] for it in tallies.values()):
            findings.append(Finding(Status.FAILED, f"The guarantee `{kind}` has failed."))
        if guarantee["due"] and guarantee["reason"]:
            sentence = f"`{kind}` was not tested in full: {guarantee['reason']}"
            findings.append(Finding(Status.NOT_CHECKED, sentence))
    return _condensed(findings, "test", "passed")


def _sweep(guarantee: Report, name: str) -> Finding:
    """Say what one kind of interruption has done to one scenario."""
    subject = f"The scenario `{name}` with `{guarantee['kind']}`"
    tally = guarantee["scenarios"].get(name, {})
    if failed := tally.get("failed"):
        return Finding(Status.FAILED, f"{subject} failed in {counted(failed, 'run')}.")
    if passed := tally.get("passed"):
        return Finding(Status.PASSED, f"{subject} passed {counted(passed, 'run')}.")
    reason = guarantee["reason"] or "none of its runs could be judged"
    return Finding(Status.NOT_CHECKED, f"{subject} was not tested: {reason}")


# --- words ------------------------------------------------------------------------------------


def _condensed(findings: Sequence[Finding], noun: str, predicate: str) -> Verdict:
    """Count the findings that have passed in one sentence, and keep all others."""
    kept = [finding for finding in findings if finding.status is not Status.PASSED]
    passed = len(findings) - len(kept)
    if passed:
        kept.append(Finding(Status.PASSED, f"{counted(passed, f'other {noun}')} {predicate}."))
    if not findings:
        kept.append(Finding(Status.NOT_CHECKED, f"The report has no other {noun}."))
    return Verdict(kept, counted(passed, noun))


def _listed(names: Sequence[str], conjunction: str = "and") -> str:
    *first, last = [f"`{name}`" for name in names]
    return f"{', '.join(first)} {conjunction} {last}" if first else last
