"""Generate docs/results.md from the data in docs/results.json.

`./dev results --write` replaces the parts of the data that it has measured. The page depends only
on the data and on the descriptions in the adapters.
"""

from __future__ import annotations

import datetime
import json
import platform
import re
import sqlite3
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, replace
from itertools import groupby
from pathlib import Path
from textwrap import indent
from typing import Any

from dev.mounts import mount_of
from dev.results.mutants import HEADERS, Score, control_rows
from dev.results.stores import CASES, ON_SERVERS, SEED, ListedStore, Observation, store_named
from examples.third_party import Peer, all_stores, spec
from lychgate_conformance.harness.case import LEVELS, suite_digest
from lychgate_conformance.mutants import every_mutant
from lychgate_conformance.verdict import effect_of

Data = dict[str, Any]
"""The data have the parts "stores" and "mutants", as plain values."""

_MAPPINGS = "../conformance/examples/third_party/__init__.py"
_HEAD = """# Results

<!-- Written by `./dev results --write docs/results.md`; do not edit. -->

The conformance suite tested queues of other projects, and backends with deliberate bugs. This page
has the findings; [results.json](results.json) has every number.
"""
_STORES = """## Does my queue lose tasks?

Each package is judged by its own documentation. A result in **bold** contradicts that
documentation. *Not promised* means that the documentation makes no promise about this event.
*Not run* means that only the other setting of the package was tested for it.
*Not tried* means that the suite has run no case of this kind on the package.
"""
_READING = f"""- "Safe" means that a few cases found nothing. It is not a proof.
  The cases are {", ".join(CASES)}.
- A server gets {", ".join(ON_SERVERS)},
  and a small sample of their crash states. It is the server that is killed,
  and its own calls are not made to fail.
- The suite calls each package through an [adapter]({_MAPPINGS}). The adapter may have bugs too.
- A power cut *may* leave what is shown, because the [file-system model](crash-handbook.md)
  `portable` allows all that POSIX does.
  "Only POSIX" means that the models of ext4, XFS and Btrfs did not show the bug.
- To add your package, submit its adapter.
"""
_FINDINGS = """## Findings

For each kind of failure, we show the bug that can happen on the most file systems, the calls before
it, and a command that reproduces it. In those calls, `task:a` adds the task `a`, and `dead:a` adds
it as a dead task. A call that is "in flight" had not returned yet.
"""
_PROMISES = """## What each package promises

To run all cases on a package, put `examples.third_party.` in front of its name
and pass that to `lychgate conform`. A server also needs the `--server` options of its findings.
"""


# --- data -------------------------------------------------------------------------------------


def environment() -> str:
    """Return a sentence that says when and where this measurement is made."""
    mount = mount_of(tempfile.gettempdir())
    kind = mount.kind if mount is not None else "an unknown file system"
    return (
        f"Measured on {datetime.date.today().isoformat()}: Python {platform.python_version()}, "
        f"SQLite {sqlite3.sqlite_version}, {platform.system()} {platform.release()}, files on "
        f"{kind}; seed {SEED}, suite {suite_digest()[:12]}."
    )


def stores_data(held: Sequence[ListedStore], before: Data | None = None) -> Data:
    """Return the data of these stores, and keep those of the other stores in `before`."""
    found = {it["spec"]: it for it in (before or {}).get("held", ())}
    found |= {it.spec: asdict(replace(it, measured=it.measured or environment())) for it in held}
    return {"held": [found[name] for name in map(spec, all_stores()) if name in found]}


def mutants_data(score: Score) -> Data:
    return {
        "measured": environment(),
        "foreign": sum(bool(it.program) for it in every_mutant()),
        "levels": [list(row) for row in score.rows()],
        "controls": [list(row[:3]) for row in control_rows(score)],
        "killed_by": {it.name: list(it.killed) for it in score.trials if it.dead},
        "survivors": {it.name: list(it.survived or it.odd) for it in score.survivors},
        "false_alarms": score.false_alarms,
        "cases_without_mutant": list(score.idle),
        "not_tried": score.left,
    }


def data_of(path: Path) -> Path:
    """Return the file that holds the data of a page."""
    return path.with_suffix(".json")


def read(path: Path) -> Data:
    """Return the data of a page, which are empty if nothing was measured yet."""
    file = data_of(path)
    data: Data = json.loads(file.read_text(encoding="utf-8")) if file.exists() else {}
    return data


def write(path: Path, data: Data) -> None:
    """Write the data, and the page that shows them."""
    text = json.dumps(data, indent=1, ensure_ascii=False, sort_keys=True)
    data_of(path).write_text(f"{text}\n", encoding="utf-8")
    path.write_text(render(data), encoding="utf-8")


def problems(path: Path) -> list[str]:
    """Return the parts, stores and levels that the data lack, and whether the page is outdated."""
    data = read(path)
    found = [f"no part {name}" for name in ("stores", "mutants") if name not in data]
    held = {it["spec"]: it for it in data.get("stores", {}).get("held", ())}
    for name in map(spec, all_stores()):
        if name not in held:
            found.append(f"no store {name}")
        elif held[name]["version"] is not None:
            missing = [it for it in LEVELS if str(it) not in held[name]["counts"]]
            found += [f"{name}: no level {level}" for level in missing]
    levels = {str(row[0])[0] for row in data.get("mutants", {}).get("levels", ())}
    found += [f"mutants: no level {it}" for it in LEVELS if str(it) not in levels]
    if not found and path.read_text(encoding="utf-8") != render(data):
        found.append(f"{path.name} was not generated from {data_of(path).name}")
    return found


# --- the page ---------------------------------------------------------------------------------


def render(data: Mapping[str, Any]) -> str:
    """Return the page that shows these data."""
    parts = [_HEAD]
    if "stores" in data:
        parts += [*_stores(data["stores"])]
    if "mutants" in data:
        parts += [*_mutants(data["mutants"])]
    return "\n".join(f"{part.strip()}\n" for part in parts)


def _table(headers: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    lines = [headers, ["---"] * len(headers), *rows]
    return "\n".join(f"| {' | '.join(str(cell) for cell in line)} |" for line in lines)


QUESTIONS = {
    "process kill": ("L1-KILL", "L2-"),
    "power cut": ("L3-",),
    "full disk, failed calls": ("L4-",),
}
"""Each column of the table sums up the cases whose ids begin like this."""


def _held(values: Mapping[str, Any]) -> ListedStore:
    """Rebuild a `ListedStore` from the result of `asdict`."""
    lists = {key: tuple(Observation(**it) for it in values[key]) for key in _OBSERVED}
    return ListedStore(**{**values, **lists})


_OBSERVED = ("observations", "beyond")


def _stores(part: Data) -> Iterator[str]:
    held = [_held(it) for it in part["held"]]
    yield _STORES
    headers = ("package", "version", "setting", *QUESTIONS)
    yield _table(
        headers,
        [
            (
                _peer(it).name,
                it.version or "not installed",
                _setting(it),
                *(_fate(it, question) for question in QUESTIONS),
            )
            for it in held
        ],
    )
    yield _READING
    yield "\n".join(_measured(held))
    yield _FINDINGS
    for name, settings in groupby(held, lambda it: _peer(it).name):
        if lines := [line for it in settings for line in _findings(it)]:
            yield f"### {name}"
            yield "\n".join(lines)
    yield _PROMISES
    rows = [(f"`{it.spec.rpartition('.')[2]}`", _peer(it).promises) for it in held]
    yield _table(("name", "documented"), rows)


def _measured(held: Sequence[ListedStore]) -> Iterator[str]:
    """Yield when and where the stores were measured, with their names if that differs."""
    texts = dict.fromkeys(it.measured for it in held)
    for text in texts:
        names = dict.fromkeys(_peer(it).name for it in held if it.measured == text)
        yield text if len(texts) == 1 else f"- {', '.join(names)}: {text}"


def _peer(held: ListedStore) -> Peer:
    return store_named(held.spec).peer


def _setting(held: ListedStore) -> str:
    return _peer(held).setting.partition(":")[0].partition(";")[0]


def _worst(held: ListedStore, question: str) -> tuple[Observation, bool] | None:
    """Return the first finding for a column, and whether it contradicts the documentation.

    No package documents what happens when a call fails. If a package promises durable writes, we
    expect that promise to hold after a failed call too.
    """
    durable = bool(store_named(held.spec).claims.get("survives_host_crash"))
    for found, promised in ((held.observations, True), (held.beyond, False)):
        for it in found:
            if it.case_id.startswith(QUESTIONS[question]) and it.verdict == "fail":
                promised = promised and effect_of(it.what) not in _peer(held).allows
                return it, promised and (durable or not it.case_id.startswith("L4-"))
    return None


def _fate(held: ListedStore, question: str) -> str:
    """Return the cell of the table for one store and question, with a link to the finding."""
    if held.version is None:
        return "-"
    if worst := _worst(held, question):
        anchor = re.sub(r"[^\w\- ]", "", _peer(held).name.lower()).replace(" ", "-")
        link = f"[{effect_of(worst[0].what)}](#{anchor})"
        link += ", only POSIX" if worst[0].where == "portable" else ""
        return f"**{link}**" if worst[1] else f"{link} (not promised)"
    if any(it.case_id.startswith(QUESTIONS[question]) for it in (*held.observations, *held.beyond)):
        return "no verdict"
    level = QUESTIONS[question][-1][1]
    if held.counts[level]["passed"]:
        return "safe"
    if level == "3" and held.beyond_passed > 0:
        return "safe (not promised)"
    if _peer(held).server:
        return "not tried" if level == "4" else "safe (not promised)"
    if _peer(held).like:
        return "not run"
    return "not promised" if held.counts[level]["not supported"] else "not tried"


def _findings(held: ListedStore) -> Iterator[str]:
    for question in QUESTIONS:
        if worst := _worst(held, question):
            it, _ = worst
            after = _escaped(it.after.partition("<- the injected error")[0].strip())
            models = it.where.partition(";")[0]
            yield (
                f"- **{question.capitalize()}**, {_setting(held)}: after `{after}`, "
                f"{_escaped(it.what)}.{f' File systems: {models}.' if models else ''}"
                f"<br>`{it.replay}`"
            )
            if it.crash:
                yield indent(f"\n```text\n{it.crash}\n```\n", "  ")
    for it in (*held.observations, *held.beyond):
        if it.verdict != "fail":
            yield f"- {it.case_id}, {_setting(held)}: {it.verdict}: {_escaped(it.what)}"


def _escaped(text: str) -> str:
    """Make the text of a report fit into one line of Markdown."""
    return re.sub(r"\s+", " ", text).replace("`", "'").replace("|", "\\|").rstrip(".")


def _mutants(part: Data) -> Iterator[str]:
    killed, lived = len(part["killed_by"]), part["survivors"]
    alarms, left = part["false_alarms"], part["not_tried"]
    yield "## Does the suite find bugs?"
    yield (
        f"The suite ran on {killed + len(lived)} mutants: backends with one bug each, "
        f"{part['foreign']} of them in C, JavaScript and Ruby. It found the bug in **{killed}**. "
        f"On {len(part['controls'])} backends without a bug, it reported {len(alarms)} false"
        " alarms. "
        f"{f'{left} were not tried. ' if left else ''}To repeat this: `./dev mutants suite`."
    )
    yield _table(HEADERS, part["levels"])
    yield (
        "A case *kills* a mutant if it fails on it. A mutant is counted at every level that tests "
        "it, so the column adds up to more than the number of mutants."
    )
    notes = [f"- Not found: {name}: {', '.join(cases)}" for name, cases in lived.items()]
    notes += [f"- False alarm: {_escaped(it)}" for it in alarms]
    notes += [f"- No mutant fails {it}." for it in part["cases_without_mutant"]]
    if notes:
        yield "\n".join(notes)
    yield part["measured"]
