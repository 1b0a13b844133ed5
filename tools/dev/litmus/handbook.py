"""The tables of docs/crash-handbook.md: what people expect, and where it holds.

`handbook.txt` has the expectations, each with a litmus program and the states that meet it. What
real file systems left is read from docs/litmus.json. What may be relied on everywhere is asked of
the model `portable`. `./dev litmus --handbook FILE` writes the tables between the two marks of
the page, and a test compares.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from dev.litmus.filesystems import FILE_SYSTEMS
from dev.litmus.page import Data, seen
from lychgate_conformance.crash.enumerate import Enumerator
from lychgate_conformance.crash.models import find_model
from lychgate_tools.litmus.program import Litmus, shown, simulate
from lychgate_tools.litmus.programs import BY_NAME

BEGIN = "<!-- made by ./dev litmus --handbook: begin -->"
END = "<!-- made by ./dev litmus --handbook: end -->"
_SHOWN = 2


@dataclass(frozen=True)
class Expectation:
    """What one would like to be true after a crash, and the states in which it is."""

    text: str
    program: str
    states: tuple[str, ...]

    def broken_by(self, seen: Iterable[str]) -> list[str]:
        """The states that do not meet it."""
        return [state for state in seen if state not in self.states]


def _read(page: str) -> Iterator[tuple[str, tuple[Expectation, ...]]]:
    for part in re.split(r"(?m)^== ", page)[1:]:
        title, *lines = re.sub(r"\|\n +", "| ", part).strip().splitlines()
        cells = ([cell.strip() for cell in line.split("|")] for line in lines)
        yield title, tuple(Expectation(text, name, tuple(it)) for text, name, *it in cells)


GROUPS = tuple(_read(Path(__file__).with_name("handbook.txt").read_text(encoding="utf-8")))
"""The tables: a title, and its lines."""

PROGRAMS = tuple(dict.fromkeys(it.program for _, group in GROUPS for it in group))
"""The programs that the tables refer to."""


def portable(litmus: Litmus) -> list[str]:
    """The states that any file system of the model `portable` may leave."""
    run = simulate(litmus)
    judge = Enumerator(find_model("portable"))
    images = run.allowed_after(len(run.ends) - 1, judge).states()
    return sorted(shown(image) for image in images)


def tables(measured: Data) -> str:
    """The tables, from the data of docs/litmus.md."""
    left = seen(measured)
    systems = [name for name, system in FILE_SYSTEMS.items() if system.in_portable]
    lines = []
    for title, expectations in GROUPS:
        lines += [f"### {title}", ""]
        lines.append(f"| after a power cut | steps | {' | '.join(systems)} | everywhere |")
        lines.append("| --- " * (len(systems) + 3) + "|")
        for it in expectations:
            litmus = BY_NAME[it.program]
            steps = " ".join(litmus.steps.split())
            cells = [_cell(it.broken_by(left[it.program, system])) for system in systems]
            cells.append("no" if it.broken_by(portable(litmus)) else "yes")
            link = f"[`{steps}`](litmus.md#{it.program})"
            lines.append(f"| {it.text} | {link} | {' | '.join(cells)} |")
        lines.append("")
    return "\n".join(lines)


def _cell(bad: list[str]) -> str:
    return "kept" if not bad else "<br>".join(f"`{state or '(empty)'}`" for state in bad[:_SHOWN])


def rewritten(handbook: str, measured: Data) -> str:
    """The handbook with its tables made anew. Raises ValueError where it has no marks."""
    before, _, rest = handbook.partition(f"{BEGIN}\n")
    if END not in rest:
        raise ValueError(f"no {BEGIN} … {END}")
    return f"{before}{BEGIN}\n\n{tables(measured)}\n{rest[rest.index(END) :]}"
