"""The table of what each file system guarantees, as HTML for the site.

Each cell of the table opens a small program and the states that it has left.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from html import escape
from pathlib import Path

from lychgate_dev.real_disks.handbook import GROUPS, Expectation, portable
from lychgate_dev.real_disks.page import read, seen
from lychgate_tools.lessons.lesson import in_words
from lychgate_tools.litmus.programs import LITMUS

_SYSTEMS = {"ext4": "ext4", "xfs": "XFS", "btrfs": "Btrfs"}
_EVERYWHERE = "any POSIX file system"


def table(measured: Path) -> str:
    """Return the table of the crash handbook as HTML that the reader can filter."""
    seen_states = seen(read(measured))
    heads = "".join(f'<th scope="col">{name}</th>' for name in (*_SYSTEMS.values(), _EVERYWHERE))

    rows = []
    for title, expectations in GROUPS:
        rows.append(f'<tbody><tr><th colspan="5" scope="rowgroup">{escape(title)}</th></tr>')
        for expected in expectations:
            cells = "".join(_cells(expected, seen_states))
            rows.append(f'<tr class="row"><th scope="row">{escape(expected.text)}</th>{cells}</tr>')
        rows.append("</tbody>")

    return f"""
<p>Each row is something that programs rely on after a power cut. Click a cell to see the
smallest program, and what was left of its files on a real kernel. In the first three columns,
"holds" means only that no test has broken it. Rely on the last column.</p>
<p><input type="search" id="narrow" placeholder="rename, fsync, append …"
aria-label="Narrow the table down"></p>
<div class="wide" tabindex="0"><table class="guarantees">
<thead><tr><th scope="col">after a power cut</th>{heads}</tr></thead>
{"".join(rows)}</table></div>
<p><code>./dev litmus</code> has measured this, and another page lists
<a href="docs/reference/litmus.html">all its programs and states</a>.
The rules that follow from them are
in the <a href="docs/explanation/crash-handbook.html#the-rules">crash handbook</a>.</p>
<script>
document.getElementById("narrow").addEventListener("input", (event) => {{
  const wanted = event.target.value.toLowerCase().split(/\\s+/);
  for (const row of document.querySelectorAll(".guarantees .row"))
    row.hidden = !wanted.every((term) => row.textContent.toLowerCase().includes(term));
}});
</script>"""


def _cells(
    expectation: Expectation, seen_states: dict[tuple[str, str], list[str]]
) -> Iterator[str]:
    """Yield a table cell for each file system, with its verdict and a popover of crash states."""
    program = next(litmus for litmus in LITMUS if litmus.name == expectation.program)
    found = {label: seen_states[expectation.program, name] for name, label in _SYSTEMS.items()}
    found[_EVERYWHERE] = portable(program)  # This column comes from a model, and is not measured.

    calls = ""
    for step in program.steps.split(";"):
        calls += f"<li><code>{escape(in_words(step))}</code></li>"

    for system, states in found.items():
        bad = expectation.broken_by(states)
        tone, verdict = ("bad", "✗ may break") if bad else ("good", "✓ holds")
        states_left = _list_items(states, bad)
        popover_id = f"{expectation.program}-{re.sub('[^a-z0-9]', '', system.lower())}"
        source = "the model allows" if system == _EVERYWHERE else "a real kernel has left"
        yield f"""<td>
<button type="button" class="{tone}" popovertarget="{popover_id}">{verdict}</button>
<div popover id="{popover_id}"><h2>{escape(expectation.text)}</h2>
<p>Before: {escape(describe_state(program.files))}</p><ol>{calls}</ol>
<p><strong class="bad">⚡ The power fails.</strong> On {escape(system)}, {source} these states:</p>
<ul>{states_left}</ul><p>Try it: <code>./dev litmus {expectation.program}</code> ·
<a href="docs/reference/litmus.html#{expectation.program}">evidence</a></p></div></td>"""


def _list_items(states: list[str], bad: list[str]) -> str:
    """Return an HTML list item for each crash state, with the bad ones first."""
    items = [f'<li class="bad">✗ {escape(describe_state(state))}</li>' for state in bad]
    for state in states:
        if state not in bad:
            items.append(f'<li class="good">✓ {escape(describe_state(state))}</li>')
    return "".join(items)


_BYTES = {"a": "old", "b": "new", "c": "newer", ".": "NUL", "w": "old", "z": "foreign"}


def describe_state(state: str) -> str:
    """Put a litmus state into words: `f=10a+5.` becomes "f: 10 old bytes, 5 NUL bytes"."""
    files = []
    for part in state.split():
        name, equals, content = part.partition("=")
        runs = re.findall(r"(\d+)([a-z.])", content)
        if not equals:
            files.append(f"{name}: a directory")
        elif content and not runs:  # `g=f` is a hard link.
            files.append(f"{name}: another name of {content}")
        else:
            phrases = []
            for count, letter in runs:
                unit = "byte" if count == "1" else "bytes"
                phrases.append(f"{count} {_BYTES.get(letter, letter)} {unit}")
            files.append(f"{name}: {', '.join(phrases) or 'empty'}")
    return "; ".join(files) or "no file"
