"""The data and the page that say what real file systems left after a crash.

litmus.json contains every program and every state that was seen. Tests compare these states with
the file-system models, and the crash handbook and the site take their tables from them. litmus.md
is for people, and shows only the programs that the handbook refers to.
"""

from __future__ import annotations

import json
import os
import re
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from lychgate_dev.real_disks.blocklog import WriteBounds
from lychgate_dev.real_disks.filesystems import mkfs_version
from lychgate_dev.real_disks.report import EMPTY, SystemRun, bound, counts

Data = dict[str, Any]

_INTRODUCTION = """# What real file systems leave after a crash

<!-- Written by `./dev litmus --write docs/reference/litmus.md`; do not edit. -->

A litmus program is a short list of file operations. Each one ran on a real file system, on a block
device that recorded every write and flush. From that record we built the disk images that a power
cut may leave, mounted them, and read their files.

- **A state** lists the files. In `f=1000a+500.`, the file f holds a thousand bytes `a` and five
  hundred NULs. `g=f` means that g is a second name of f. A `z` is old data of another file.
- **Mounts** counts the images that were mounted, and **seen** the different states after the last
  step of each program.
- **Outside** counts the states that our [file-system model](../../spec/file-system/README.md)
  does not allow. It must be 0.
- A state that we have not seen may still occur, because the search is bounded.
- This page shows the programs of the [crash handbook](../explanation/crash-handbook.md), and
  [litmus.json](litmus.json) contains all programs. To run one on your kernel, use
  `./dev litmus replace-no-fsync --full`.
"""


def data(runs: Sequence[SystemRun], bounds: WriteBounds) -> Data:
    """Return everything that was seen in these runs, in the form of litmus.json."""
    programs: dict[str, Any] = {}
    for run in runs:
        for verdict in run.verdicts:
            litmus = verdict.litmus
            if litmus.name not in programs:
                programs[litmus.name] = {"files": litmus.files, "steps": litmus.steps, "seen": {}}
            programs[litmus.name]["seen"][run.system.name] = sorted(verdict.seen)

    tools = dict.fromkeys(mkfs_version(run.system) for run in runs)
    uname = os.uname()
    kernel = f"{uname.sysname} {_plain(uname.release)}, {uname.machine}"
    return {
        "measured": f"Measured on {time.strftime('%Y-%m-%d')}: {kernel}; {', '.join(tools)}.",
        "bound": bound(bounds),
        "file_systems": [counts(run) for run in runs],
        "programs": programs,
    }


def _plain(release: str) -> str:
    """Return a kernel's version without the suffix that its builder added."""
    found = re.match(r"\d+(\.\d+)*", release)
    return found[0] if found else release


def read(page: Path) -> Data:
    """Read the JSON file that lies beside a page."""
    measured: Data = json.loads(page.with_suffix(".json").read_text(encoding="utf-8"))
    return measured


def write(page: Path, measured: Data, shown: Iterable[str]) -> None:
    """Write the JSON file, and a page with the programs that `shown` names."""
    text = json.dumps(measured, indent=1, ensure_ascii=False)
    page.with_suffix(".json").write_text(f"{text}\n", encoding="utf-8")
    page.write_text(render(measured, shown), encoding="utf-8")


def seen(measured: Mapping[str, Any]) -> dict[tuple[str, str], list[str]]:
    """Map each program and file system to the states that were left after the last step."""
    return {
        (name, system): states
        for name, program in measured["programs"].items()
        for system, states in program["seen"].items()
    }


_COLUMNS = ("file system", "programs", "mounts", "seen", "outside")


def render(measured: Mapping[str, Any], shown: Iterable[str]) -> str:
    """Return the text of the page, with the programs that `shown` names."""
    lines = [_INTRODUCTION, measured["measured"], "", _row(_COLUMNS), _row(["---"] * len(_COLUMNS))]
    for system in measured["file_systems"]:
        name, *counts = (system[column] for column in _COLUMNS)
        lines.append(_row([name, *(f"{count:,}" for count in counts)]))
    lines += ["", measured["bound"], ""]

    legend = "Each entry shows the files at the start, the steps, and the states that were left."
    lines += ["## Programs", "", legend, ""]
    for name in shown:
        if name in measured["programs"]:
            lines += _section(name, measured["programs"][name])
    return "\n".join(lines)


def _row(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |"


def _section(name: str, program: Mapping[str, Any]) -> Iterator[str]:
    """Yield a program and its states. File systems that left the same states share a line."""
    yield f"### {name}"
    yield ""
    yield f"`{program['files'] or EMPTY}` → `{' '.join(program['steps'].split())}`"
    yield ""

    systems: dict[tuple[str, ...], list[str]] = {}
    for system, states in program["seen"].items():
        systems.setdefault(tuple(states), []).append(system)
    for states, names in systems.items():
        quoted = [f"`{state or EMPTY}`" for state in states]
        yield f"- {', '.join(names)}: {' · '.join(quoted)}"
    yield ""
