"""Turns a report into one HTML file, which needs no network and is readable without scripts.

The page shows the verdict, the counts for each level, every case, the backend's capabilities, and
where the suite has run. The script only filters the cases. An address that ends in `#L1-KILL-007`
leads to that case. The file also contains the report as JSON.
"""

from __future__ import annotations

import json
from collections.abc import Mapping

from lychgate_conformance import frame
from lychgate_conformance.capabilities import as_mapping, as_word
from lychgate_conformance.frame import text as _text
from lychgate_conformance.harness.case import LEVELS
from lychgate_conformance.runner.report import as_json, replay
from lychgate_conformance.runner.result import Report, Result
from lychgate_conformance.runner.summary import opening_lines
from lychgate_conformance.verdict import Verdict

_MARKS = {
    Verdict.PASS: ("✓", "good"),
    Verdict.FAIL: ("✗", "bad"),
    Verdict.HARNESS_ERROR: ("!", "bad"),
    Verdict.INCONCLUSIVE: ("?", "note"),
    Verdict.NOT_MEASURED: ("∅", "note"),
    Verdict.SKIPPED: ("–", "quiet"),
    Verdict.NOT_SUPPORTED: ("·", "quiet"),
}

_STYLE = """
table { width: 100% } table.narrow { width: auto }
td.n { text-align: right } td:first-child code { white-space: nowrap }
pre { white-space: pre-wrap } .verdict { white-space: nowrap; font-weight: 600 }
tr:target { outline: 2px solid var(--note) }
form { display: flex; flex-wrap: wrap; gap: 1rem; margin: 1rem 0 }
@media (max-width: 40rem) { .cases td, .cases tr { display: block } .cases thead { display: none } }
"""

_SCRIPT = """
const form = document.querySelector("form");
const rows = [...document.querySelectorAll("tr[data-verdict]")];
form.hidden = false;
const show = () => {
  const wanted = new FormData(form).getAll("verdict"), text = form.text.value.toLowerCase();
  let shown = 0;
  for (const row of rows) {
    const fits = row.textContent.toLowerCase().includes(text);
    row.hidden = !fits || !wanted.includes(row.dataset.verdict);
    shown += !row.hidden;
  }
  document.querySelector("output").textContent = `${shown} of ${rows.length} cases`;
};
form.addEventListener("input", show);
form.addEventListener("submit", (event) => event.preventDefault());
const reveal = () => {
  const row = location.hash && document.getElementById(location.hash.slice(1));
  if (row) { row.hidden = false; row.scrollIntoView(); }
};
addEventListener("hashchange", reveal);
show();
reveal();
"""


def as_html(report: Report) -> str:
    """Return the whole HTML file."""
    data = json.dumps(as_json(report), ensure_ascii=True).replace("<", "\\u003c")
    title = f"Conformance of {report.backend}"
    body = [
        f"<h1>{_text(title)}</h1>",
        *(f"<p>{_text(it)}</p>" for it in opening_lines(report.results)),
        f'<p class="{_tone(report)}"><strong>{_text(report.sentence)}.</strong></p>',
        *_notes(report),
        *_levels(report),
        *_cases(report),
        *_pairs(
            "Capabilities",
            {name: as_word(it) for name, it in as_mapping(report.capabilities).items()},
        ),
        *_environment(report),
        f'<script type="application/json" id="report">{data}</script>',
        f"<script>{_SCRIPT}</script>",
    ]
    return frame.page(title, "\n".join(body), _STYLE)


def _tone(report: Report) -> str:
    return {0: "good", 2: "note"}.get(int(report.exit_code), "bad")


def _notes(report: Report) -> list[str]:
    why = {case_id: known.reason for case_id, known in report.expected.items()}
    notes = [
        f"{_text(case_id)} was expected to fail ({_text(why[case_id])}): {_text(how)}"
        for case_id, how in report.stale.items()
    ]
    notes += [
        f"The backend declares less than it does: <code>{_text(it.capability)}</code> could be "
        f"<code>{_text(as_word(it.value))}</code>"
        for it in report.understated
    ]
    if not report.declared:
        notes.append("The backend declares no capabilities, so the defaults applied.")
    return ["<ul>", *(f"<li>{note}</li>" for note in notes), "</ul>"] if notes else []


def _levels(report: Report) -> list[str]:
    heads = "".join(f'<th scope="col">{it.value}</th>' for it in Verdict)
    lines = ["<h2>Levels</h2>", '<div class="wide"><table>']
    lines.append(f'<thead><tr><th scope="col">level</th>{heads}</tr></thead><tbody>')
    for level, name in LEVELS.items():
        counts = report.counts(level)
        if any(counts.values()):
            cells = "".join(f'<td class="n">{counts[it] or "–"}</td>' for it in Verdict)
            lines.append(f'<tr><th scope="row">{level} {_text(name)}</th>{cells}</tr>')
    return [*lines, "</tbody></table></div>"]


def _cases(report: Report) -> list[str]:
    seen = [it for it in Verdict if report.counts()[it]]
    quiet = (Verdict.PASS, Verdict.NOT_SUPPORTED)
    trouble = any(it not in quiet for it in seen)
    boxes = "".join(
        f'<label><input type="checkbox" name="verdict" value="{it.value}"'
        f"{'' if trouble and it in quiet else ' checked'}> {it.value}</label>"
        for it in seen
    )
    return [
        "<h2>Cases</h2>",
        f'<form hidden>{boxes}<label>text <input name="text" type="search"></label>',
        '<output aria-live="polite"></output></form>',
        '<table class="cases"><thead><tr><th scope="col">case</th><th scope="col">guarantee</th>'
        '<th scope="col">verdict</th><th scope="col">what was found</th></tr></thead><tbody>',
        *(_row(it) for it in report.results),
        "</tbody></table>",
    ]


def _row(result: Result) -> str:
    mark, tone = _MARKS[result.verdict]
    word = "known failure" if result.known else result.verdict.value
    tag = "pre" if "\n" in result.message else "div"
    found = [f"<{tag}>{_text(result.message)}</{tag}>"] if result.message else []
    if result.known:
        found.append(f"<div>expected: {_text(result.expected)}</div>")
    if result.partial:
        found.append(f"<div>PARTIAL: {_text(result.partial)}</div>")
    if result.stderr:
        tail = _text(result.stderr[-2000:])
        found.append(f"<details><summary>standard error</summary><pre>{tail}</pre></details>")
    if result.verdict not in (Verdict.PASS, Verdict.NOT_SUPPORTED, Verdict.SKIPPED):
        found.append(f"<code>{_text(replay(result))}</code>")
    case = result.case
    return (
        f'<tr id="{case.id}" data-verdict="{result.verdict.value}">'
        f'<td><a href="#{case.id}"><code>{case.id}</code></a></td>'
        f"<td>{_text(case.title)} <small>{case.weight} [{', '.join(case.requires)}]</small></td>"
        f'<td class="verdict {tone}">{mark} {word}</td><td>{"".join(found)}</td></tr>'
    )


def _environment(report: Report) -> list[str]:
    said = as_json(report)
    pairs = {
        "backend": report.type_name,
        "command": " ".join(report.command) or "in Python",
        "suite": f"{said['suite']['version']}, {said['suite']['cases']} cases",
        "digest of the suite": said["suite"]["digest"],
        "seed": report.seed,
        **said["versions"],
        "complete": "yes" if report.complete else "no, it was interrupted",
        "seconds": round(report.seconds, 1),
    }
    return _pairs("Run", pairs)


def _pairs(title: str, pairs: Mapping[str, object]) -> list[str]:
    rows = [
        f'<tr><th scope="row">{_text(name)}</th><td><code>{_text(value)}</code></td></tr>'
        for name, value in pairs.items()
    ]
    return [f"<h2>{title}</h2>", '<table class="narrow"><tbody>', *rows, "</tbody></table>"]
