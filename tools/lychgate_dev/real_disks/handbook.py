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
        title, *lines = re.sub(r"\|\n +", "| ", part).strip().splitlines()
        cells = ([cell.strip() for cell in line.split("|")] for line in lines)
        yield title, tuple(Expectation(text, name, tuple(states)) for text, name, *states in cells)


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
    systems = list(FILE_SYSTEMS)
    lines = []
    for title, expectations in GROUPS:
        lines += [f"### {title}", ""]
        lines.append(f"| after a power cut | steps | {' | '.join(systems)} | everywhere |")
        lines.append("| --- " * (len(systems) + 3) + "|")
        for expectation in expectations:
            litmus = BY_NAME[expectation.program]
            steps = " ".join(litmus.steps.split())
            cells = [
                _cell(expectation.broken_by(seen_states[expectation.program, system]))
                for system in systems
            ]
            cells.append("no" if expectation.broken_by(portable(litmus)) else "yes")
            link = f"[`{steps}`](../reference/litmus.md#{expectation.program})"
            lines.append(f"| {expectation.text} | {link} | {' | '.join(cells)} |")
        lines.append("")
    return "\n".join(lines)


def _cell(bad: list[str]) -> str:
    return "kept" if not bad else "<br>".join(f"`{state or '(empty)'}`" for state in bad[:_SHOWN])


def rewritten(handbook: str, measured: Data) -> str:
    """Return the handbook with new tables. Raise ValueError if it lacks `BEGIN` or `END`."""
    before, _, rest = handbook.partition(f"{BEGIN}\n")
    if END not in rest:
        raise ValueError(f"it needs the lines {BEGIN} and {END}")
    return f"{before}{BEGIN}\n\n{tables(measured)}\n{rest[rest.index(END) :]}"
