"""The litmus programs, which test both the simulated disk and real file systems (F1).

They are in `programs.txt`, whose first lines explain the format.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from lychgate_tools.litmus.program import Litmus

_STATES = re.compile(r"  (allowed|seen) ([^:]*):((?:.*\|\n    )*.*)")


def _read(text: str) -> Iterator[Litmus]:
    """Yield a program for each line `name | files | steps`, with the crash states below it."""
    for block in re.findall(r"(?m)^[\w-]+ \|.*\|.*(?:\n  .*)*", text):
        name, files, steps = (part.strip() for part in block.partition("\n")[0].split("|"))
        states: dict[str, dict[str, str]] = {"allowed": {}, "seen": {}}
        for kind, models, wrapped_states in _STATES.findall(block):
            crash_states = re.sub(r"\|\n +", "| ", wrapped_states).removeprefix(" ")
            states[kind] |= dict.fromkeys(models.split(), crash_states)
        yield Litmus(name, files, steps, states["allowed"], states["seen"])


LITMUS = list(_read(Path(__file__).with_name("programs.txt").read_text(encoding="utf-8")))
"""All programs. Each has a name of its own."""
BY_NAME = {litmus.name: litmus for litmus in LITMUS}
