"""The HTML page with the verdicts of one run."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from dev.verdicts.judge import CHECKS, Report, Reports, Row, Status, Verdict, rows
from dev.verdicts.protocols import MODEL, TWO_TASKS, Protocol
from dev.walk import command_of
from lychgate_tools.page import draw, frame, from_dead_letter
from lychgate_tools.tlc.spec_dir import given_spec
from lychgate_tools.tlc.values import parse
from lychgate_tools.ui import counted

_STYLE = Path(__file__).with_name("page.css").read_text(encoding="utf-8")
_LOOKS = {
    Status.PASSED: ("good", "✓"),
    Status.PARTLY_CHECKED: ("note", "?"),
    Status.NOT_CHECKED: ("note", "?"),
    Status.FAILED: ("bad", "✗"),
}
_METHODS = (
    "It visits every state of a small model of the design.",
    "It takes random edges of TLC's state graph in the real code. An edge is one step from one "
    "state.",
    "It tests the disk backend on real files, with kills, races and simulated power cuts.",
)


class Part(NamedTuple):
    """A command that the run has started. `report` is the name of its file next to the page."""

    name: str
    has_passed: bool
    summary: str
    command: str
    report: str


def render(reports: Reports, parts: Sequence[Part], verdict: str, left_out: str) -> str:
    """Return the page. Its links work if it is saved next to the reports."""
    table = rows(reports)
    statuses = {cell.status for row in table for cell in row.verdicts}
    tone = "good" if statuses == {Status.PASSED} else "note"
    if not all(part.has_passed for part in parts):
        tone = "bad"
    heads = "".join(
        f'<th scope="col">{check}<small>{method}</small></th>'
        for check, method in zip(CHECKS, _METHODS, strict=True)
    )
    body = f"""<main>
<h1>Do the five protocols hold?</h1>
<p class="overall {tone}">{frame.text(verdict)}</p>
<p class="quiet">This run ended on {time.strftime("%Y-%m-%d at %H:%M %Z")}.</p>
<table class="verdicts">
<thead><tr><th scope="col">protocol</th>{heads}</tr></thead>
{"".join(_row(row, reports.tlc) for row in table)}
</table>
<p class="quiet">The protocols work together, and they share guarantees. So one bug can make
several rows fail. <code>./dev site site/</code> builds the pages that explain each protocol.</p>
{"".join(_failures(reports))}
<h2>What this run left out</h2>
<ul>{"".join(f"<li>{draw.marked_up(text)}</li>" for text in _omissions(reports, left_out))}</ul>
<h2>What this run did</h2>
<ul class="parts">{"".join(map(_part, parts))}</ul>
</main>
<script>{draw.SCRIPT}</script>"""
    return frame.page("lychgate: the verdicts of ./run", body, draw.STYLE + _STYLE)


def _row(row: Row, tlc: Report | None) -> str:
    cells = "".join(map(_cell, CHECKS, row.verdicts))
    head = f"{row.protocol.name}<small>{row.protocol.purpose}</small>"
    broken = _broken_design(row.protocol, tlc) if tlc else ""
    return f'<tbody><tr><th scope="row">{head}</th>{cells}</tr>{broken}</tbody>\n'


def _cell(check: str, verdict: Verdict) -> str:
    tone, sign = _LOOKS[verdict.status]
    findings = "".join(
        f'<li class="{_LOOKS[finding.status][0]}">{draw.marked_up(finding.sentence)}</li>'
        for finding in verdict.findings
    )
    badge = f'<strong class="badge {tone}">{sign} {verdict.status.value}</strong>'
    return f'<td data-check="{check}">{badge}<ul>{findings}</ul></td>'


def _broken_design(protocol: Protocol, tlc: Report) -> str:
    """Offer the counterexample that TLC has found in this run, if it has found one."""
    result = _result(protocol.broken_model, tlc)
    if result is None or not result["trace"]:
        return ""
    model = given_spec(tlc["spec"]).model(protocol.broken_model)
    summary = f"<b>Broken on purpose:</b> {frame.text(model.about)} See TLC's counterexample."
    broken = f"`{model.name}` is a design that we have changed, and not the real one."
    trace = _counterexample(result, tlc, broken)
    details = f"<details><summary>{summary}</summary>{trace}</details>"
    return f'<tr class="counterexample"><td colspan="4">{details}</td></tr>'


def _result(name: str, tlc: Report) -> Report | None:
    return next((result for result in tlc["models"] if result["name"] == name), None)


def _counterexample(result: Report, tlc: Report, broken: str = "") -> str:
    """Return HTML in which the reader steps through the counterexample of one model."""
    states = [
        {variable: parse(value) for variable, value in state["values"].items()}
        for state in result["trace"]
    ]
    behaviour = from_dead_letter.Behaviour(
        states, [state["action"] for state in result["trace"][1:]]
    )
    module = given_spec(tlc["spec"]).modules()[MODEL]
    violated = result["verdict"].removeprefix("violates ")
    try:
        trace = from_dead_letter.counterexample(result["name"], behaviour, module, violated)
    except from_dead_letter.CHANGED_MODULE:  # The reader still needs the verdicts.
        command = f"lychgate check --trace {result['name']}"
        sentence = f"The module has changed, so there is no picture. `{command}` prints the steps."
        return f"<p>{draw.marked_up(sentence)}</p>"
    return draw.stepper(replace(trace, broken=broken))


def _failures(reports: Reports) -> Iterator[str]:
    """Yield the evidence for each real failure: a trace, a shrunk example or a finding."""
    for model in (MODEL, TWO_TASKS):
        if reports.tlc and (result := _result(model, reports.tlc)) and result["trace"]:
            title = draw.marked_up(f"`{model}` {result['verdict']}")
            yield f'<h2 class="bad">{title}</h2>{_counterexample(result, reports.tlc)}'
    for row in reports.machine["models"] if reports.machine else ():
        if row["failure"]:
            title = "The Hypothesis machine has found a difference"
            yield _failure(title, row["failure"], command_of(row))
    for finding in reports.suite["findings"] if reports.suite else ():
        title = f"The scenario `{finding['name']}` has failed with `{finding['kind']}`"
        lines = (finding["text"], finding["cause"], *finding["history"], *finding["fix"])
        yield _failure(title, "\n".join(filter(None, lines)), finding["command"])


def _failure(title: str, evidence: str, command: str) -> str:
    return f"""<h2 class="bad">{draw.marked_up(title)}</h2>
<pre class="evidence" tabindex="0">{frame.text(evidence)}</pre>
<p>This command repeats the check: <code>{frame.text(command)}</code></p>"""


def _omissions(reports: Reports, left_out: str) -> Iterator[str]:
    """Yield a sentence for each thing that the run has left out or only sampled."""
    yield left_out
    for row in reports.machine["models"] if reports.machine else ():
        if not row["failure"] and row["taken"] < row["edges"]:
            yield (
                f"The Hypothesis machine took {row['taken']:,} of {row['edges']:,} edges of "
                f"`{row['model']}`. `./dev walk {row['model']}` takes them all."
            )
    for guarantee in reports.suite["guarantees"] if reports.suite else ():
        if guarantee["left_out"]:
            faults = counted(guarantee["left_out"], "fault")
            yield f"For `{guarantee['kind']}`, the suite took a sample, and left out {faults}."


def _part(part: Part) -> str:
    tone, sign = _LOOKS[Status.PASSED if part.has_passed else Status.FAILED]
    return f"""<li><b class="{tone}">{sign} {frame.text(part.name)}</b>: {frame.text(part.summary)}
<details><summary>Show the command and the report</summary>
<code>{frame.text(part.command)}</code> wrote <a href="{quote(part.report)}">{part.report}</a>.
</details></li>"""
