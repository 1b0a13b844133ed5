"""The tables of docs/explanation/crash-handbook.md, which say where common expectations hold.

`handbook.txt` lists the expectations, each with a litmus program and the states that meet it.
litmus.json says what real file systems left, and the file-system model `portable` says what
holds everywhere. `./dev litmus --handbook FILE` writes the tables between two comments in the page,
and a test checks that the page is up to date.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from lychgate_conformance.powercut.models import find_model
from lychgate_dev.real_disks.filesystems import FILE_SYSTEMS
from lychgate_dev.real_disks.page import Data, seen
from lychgate_tools.litmus.program import Litmus, shown, simulate
from lychgate_tools.litmus.programs import BY_NAME

BEGIN = "<!-- made by ./dev litmus --handbook: begin -->"
END = "<!-- made by ./dev litmus --handbook: end -->"
_SHOWN = 2


@dataclass(frozen=True)
class Expectation:
    """What a programmer expects after a crash, and the states that meet the expectation."""

    text: str
    program: str
    states: tuple[str, ...]

    def broken_by(self, seen: Iterable[str]) -> list[str]:
        """Return the states that do not meet the expectation."""
        return [state for state in seen if state not in self.states]


def _read(page: str) -> Iterator[tuple[str, tuple[Expectation, ...]]]:
    """Parse `handbook.txt`, and yield the title and the expectations of each section."""
    for part in re.split(r"(?m)^== ", page)[1:]:
        unwrapped = re.sub(r"\|\n +", "| ", part)  # A line that ends with a bar is continued.
        title, *lines = unwrapped.strip().splitlines()

        expectations = []
        for line in lines:
            text, program, *states = (cell.strip() for cell in line.split("|"))
            expectations.append(Expectation(text, program, tuple(states)))
        yield title, tuple(expectations)


GROUPS = tuple(_read(Path(__file__).with_name("handbook.txt").read_text(encoding="utf-8")))
"""The title and the expectations of each table."""

PROGRAMS = tuple(dict.fromkeys(expectation.program for _, group in GROUPS for expectation in group))
"""The litmus programs to which the tables refer."""


def portable(litmus: Litmus) -> list[str]:
    """Return the states that the file-system model `portable` allows after the last step."""
    run = simulate(litmus)
    images = run.allowed_after(len(run.ends) - 1, find_model("portable"))
    return sorted(shown(image) for image in images)


def tables(measured: Data) -> str:
    """Return the tables as Markdown, given the data of docs/reference/litmus.json."""
    seen_states = seen(measured)
    headers = ["after a power cut", "steps", *FILE_SYSTEMS, "everywhere"]

    lines = []
    for title, expectations in GROUPS:
        rows = [headers, ["---"] * len(headers)]
        rows += [_cells(expectation, seen_states) for expectation in expectations]
        lines += [f"### {title}", ""]
        lines += [f"| {' | '.join(row)} |" for row in rows]
        lines.append("")
    return "\n".join(lines)


def _cells(expectation: Expectation, seen_states: dict[tuple[str, str], list[str]]) -> list[str]:
    """Return the row of an expectation: its text, its program, and where it holds."""
    litmus = BY_NAME[expectation.program]
    steps = " ".join(litmus.steps.split())
    cells = [expectation.text, f"[`{steps}`](../reference/litmus.md#{expectation.program})"]

    for system in FILE_SYSTEMS:
        bad = expectation.broken_by(seen_states[expectation.program, system])
        examples = [f"`{state or '(empty)'}`" for state in bad[:_SHOWN]]
        cells.append("<br>".join(examples) or "kept")

    holds_everywhere = not expectation.broken_by(portable(litmus))
    cells.append("yes" if holds_everywhere else "no")
    return cells


def rewritten(handbook: str, measured: Data) -> str:
    """Return the handbook with new tables. Raise ValueError if it lacks `BEGIN` or `END`."""
    before, _, rest = handbook.partition(f"{BEGIN}\n")
    if END not in rest:
        raise ValueError(f"it needs the lines {BEGIN} and {END}")
    return f"{before}{BEGIN}\n\n{tables(measured)}\n{rest[rest.index(END) :]}"
