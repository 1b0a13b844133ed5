"""The litmus programs, which test both the simulated disk and real file systems.

They are in `programs.txt`, whose first lines explain the format.
"""

from __future__ import annotations

import re
from pathlib import Path

from lychgate_tools.litmus.program import Litmus

_PROGRAM = re.compile(r"([\w-]+) \|([^|]*)\|([^|]+)")
_STATES = re.compile(r"  (allowed|seen) ([^:]+): ?([^:]*)")


def read(text: str) -> list[Litmus]:
    """Parse the text of `programs.txt`. Raise ValueError for a line that would have no effect.

    A program is a line `NAME | FILES | STEPS`. Indented lines below it list its crash states.
    """
    programs: list[Litmus] = []
    unwrapped = re.sub(r"\|\n {4,}", "| ", text)  # A line that ends in | may go on in the next.
    for line in unwrapped.splitlines():
        if not line.strip() or line.startswith("#"):
            continue

        header = _PROGRAM.fullmatch(line)
        states = _STATES.fullmatch(line)
        if header:
            name, files, steps = header.groups()
            if any(program.name == name for program in programs):
                raise ValueError(f"two litmus programs have the name {name}")
            programs.append(Litmus(name, files.strip(), steps.strip()))
        elif states and programs:
            _add_states(programs[-1], *states.groups())
        else:
            raise ValueError(f"this line is neither a litmus program nor its states: {line!r}")
    return programs


def _add_states(program: Litmus, kind: str, models: str, states: str) -> None:
    """Record the states that are `allowed` or were `seen` for some file-system models."""
    known = program.allowed if kind == "allowed" else program.measured
    for model in models.split():
        if model in known:
            raise ValueError(f"{program.name} has two lines for '{kind} {model}'")
        known[model] = states


LITMUS = read(Path(__file__).with_name("programs.txt").read_text(encoding="utf-8"))
"""All programs. Each has a name of its own."""
BY_NAME = {litmus.name: litmus for litmus in LITMUS}
