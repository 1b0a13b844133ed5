"""docs/litmus.md: what real file systems left after a crash, and the data that it is made of.

litmus.json     every program and every state that was seen. Tests compare them with the models,
                and the crash handbook and the site take their tables from them.
litmus.md       what a person reads: the programs that the handbook refers to
"""

from __future__ import annotations

import json
import os
import re
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from dev.litmus.blocklog import WriteBounds
from dev.litmus.filesystems import mkfs_version
from dev.litmus.report import EMPTY, HEADERS, SystemRun, bound, rows

Data = dict[str, Any]

_INTRODUCTION = """# What real file systems leave after a crash

<!-- Written by `./dev litmus --write docs/litmus.md`; do not edit. -->

Each program ran on a real file system. A block device recorded every write and flush. States that
a power cut may leave were built from that record, mounted and read.

- **A state** lists the files: `f=1000a+500.` holds a thousand `a` and five hundred NULs. `g=f` is a
  second name of f. `z` is old data of another file.
- **Outside** counts states that the [model](file-system-spec.md) of the file system does not allow.
  It must be 0.
- A state that nobody has seen may still occur, because the search is bounded.
- This page has the programs of the [crash handbook](crash-handbook.md).
  [litmus.json](litmus.json) has all of them. To run one on your kernel, use
  `./dev litmus replace-no-fsync --full`.
"""


def data(runs: Sequence[SystemRun], bounds: WriteBounds) -> Data:
    """Everything that was seen in these runs."""
    tools = dict.fromkeys(mkfs_version(run.system) for run in runs)
    kernel = os.uname()
    programs: dict[str, Any] = {}
    for run in runs:
        for verdict in run.verdicts:
            it = verdict.litmus
            one = programs.setdefault(it.name, {"files": it.files, "steps": it.steps, "seen": {}})
            one["seen"][run.system.name] = sorted(verdict.seen)
    return {
        "measured": f"Measured on {time.strftime('%Y-%m-%d')}: {kernel.sysname} "
        f"{_plain(kernel.release)}, {kernel.machine}; {', '.join(tools)}.",
        "bound": bound(bounds),
        "file_systems": [dict(zip(HEADERS, row, strict=True)) for row in rows(runs)],
        "programs": programs,
    }


def _plain(release: str) -> str:
    """A kernel's version without what its builder called it."""
    found = re.match(r"\d+(\.\d+)*", release)
    return found[0] if found else release


def read(page: Path) -> Data:
    """The data of a page."""
    found: Data = json.loads(page.with_suffix(".json").read_text(encoding="utf-8"))
    return found


def write(page: Path, found: Data, shown: Iterable[str]) -> None:
    """The data, and the page with these of their programs."""
    text = json.dumps(found, indent=1, ensure_ascii=False)
    page.with_suffix(".json").write_text(f"{text}\n", encoding="utf-8")
    page.write_text(render(found, shown), encoding="utf-8")


def seen(found: Mapping[str, Any]) -> dict[tuple[str, str], list[str]]:
    """Program and file system: the states that were left after the last step."""
    return {
        (name, system): states
        for name, program in found["programs"].items()
        for system, states in program["seen"].items()
    }


_COLUMNS = ("file system", "programs", "mounts", "seen", "outside")


def render(found: Mapping[str, Any], shown: Iterable[str]) -> str:
    """The page of these data."""
    lines = [_INTRODUCTION, found["measured"], "", _row(_COLUMNS), _row(["---"] * len(_COLUMNS))]
    for system in found["file_systems"]:
        lines.append(
            _row([f"{system[it]:,}" if it != "file system" else system[it] for it in _COLUMNS])
        )
    lines += ["", f"Tried {found['bound']}.", "", "## Programs", ""]
    for name in shown:
        if name in found["programs"]:
            lines += _section(name, found["programs"][name])
    return "\n".join(lines)


def _row(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |"


def _section(name: str, program: Mapping[str, Any]) -> Iterator[str]:
    """A program, and one line for all file systems that left the same."""
    yield f"### {name}"
    yield ""
    yield f"`{program['files'] or EMPTY}` → `{' '.join(program['steps'].split())}`"
    yield ""
    systems: dict[tuple[str, ...], list[str]] = {}
    for system, states in program["seen"].items():
        systems.setdefault(tuple(states), []).append(system)
    for states, names in systems.items():
        yield f"- {', '.join(names)}: {' · '.join(f'`{state or EMPTY}`' for state in states)}"
    yield ""
