"""Generate docs/results.md from the data in docs/results.json.

`./dev results --write` replaces the stores that it has measured. The page depends only on the data
and on the descriptions in the adapters.
"""

from __future__ import annotations

import html
import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from itertools import groupby
from pathlib import Path
from typing import Any

from dev.results.stores import KINDS, SCENARIO, Bug, Measured, Outcome, store_named
from examples.third_party import Peer, all_stores, spec
from lychgate_conformance.report.text import sentence

_HEAD = """# Does my queue lose tasks?

<!-- Written by `./dev results --write docs/results.md`; do not edit. -->

The conformance suite has interrupted the queues of other projects, and our own backends. Each is
judged by its own documentation. A result in **bold** contradicts that documentation, and *not
promised* means that the documentation makes no promise about this event.
"""
_READING = f"""- Each store ran one scenario, `{SCENARIO}`. It opens a new store, adds the tasks `a`
  and `b`, adds `a` as a dead task, and removes the task `a`. After each crash, the suite adds a
  task `r`. "Passed" means that these runs found nothing. It is not a proof, and the whole suite
  tries much more.
- For a server, it is the server that is killed, and the table gives the server's version. So a
  finding about our backend on PostgreSQL may be about the files of PostgreSQL itself.
- The suite calls each package through an
  [adapter](../conformance/examples/third_party/__init__.py),
  which may have bugs too. To add your package, submit its adapter.
- A power cut *may* leave what is shown, because the [file-system model](crash-handbook.md)
  `portable` allows nearly all that POSIX does. A store that fails is tried again under the model of
  ext4, and "not seen on ext4" means that it has passed that run.
- "After a kill or a failed call" means that the power cut alone has done no harm. For example,
  SQLite goes on after a failed fsync of its directory.
- No package documents what happens when a system call fails. If a package promises durable writes,
  we expect that promise to hold after a failed call too.
- [results.json](results.json) has the command for every cell, and the reason for each one that was
  not tested. The commands work in a clone, after `./dev results` has installed the packages.
"""
_FINDINGS = """## Findings

For each kind of interruption, we show the first bug that the suite has found. There may be more.
The command also shrinks the scenario, and suggests a fix if it can prove one.
"""
_EFFECTS = {
    "lost": "loses tasks",
    "cannot-open": "cannot be opened afterwards",
    "changed": "changes tasks",
    "came-back": "brings tasks back",
    "duplicated": "duplicates tasks",
    "raises": "fails afterwards",
}


def read(page: Path) -> dict[str, Measured]:
    """Return the data of a page by store. They are empty if nothing was measured yet."""
    file = page.with_suffix(".json")
    stores = json.loads(file.read_text(encoding="utf-8")) if file.exists() else []
    return {it["spec"]: _measured(it) for it in stores}


def _measured(values: dict[str, Any]) -> Measured:
    """Rebuild a `Measured` from the result of `asdict`."""
    outcomes = {
        kind: Outcome(**it | {"bug": it["bug"] and Bug(**it["bug"])})
        for kind, it in values["outcomes"].items()
    }
    return Measured(values["spec"], values["version"], values["environment"], outcomes)


def write(page: Path, data: Mapping[str, Measured]) -> None:
    """Write the data, and the page that shows them."""
    text = json.dumps([asdict(it) for it in _in_order(data)], indent=1, ensure_ascii=False)
    page.with_suffix(".json").write_text(f"{text}\n", encoding="utf-8")
    page.write_text(render(data), encoding="utf-8")


def _in_order(data: Mapping[str, Measured]) -> list[Measured]:
    return [data[name] for name in map(spec, all_stores()) if name in data]


def render(data: Mapping[str, Measured]) -> str:
    """Return the page that shows these data."""
    return "\n".join(f"{part.strip()}\n" for part in _parts(_in_order(data)))


def _parts(stores: Sequence[Measured]) -> Iterator[str]:
    yield _HEAD
    rows = (
        (_peer(it).name, it.version, _setting(it), *(_cell(it, kind) for kind in KINDS))
        for it in stores
    )
    yield _table(("package", "version", "setting", *KINDS.values()), rows)
    yield _READING
    environments = dict.fromkeys(it.environment for it in stores)
    yield f"The stores were measured on {', and on '.join(environments)}."
    names = {it.spec for it in stores}
    if others := [it for it in map(spec, all_stores()) if it not in names]:
        listed = ", ".join(f"`{it.rpartition('.')[2]}`" for it in others)
        yield (
            f"These adapters have not been measured with the present suite: {listed}. "
            "`./dev results --store NAME` measures one."
        )
    yield _FINDINGS
    for name, settings in groupby(stores, lambda it: _peer(it).name):
        if lines := [line for it in settings for line in _findings(it)]:
            yield f"### {name}"
            yield "\n".join(lines)
    yield "## What each package promises"
    promises = ((f"`{it.spec.rpartition('.')[2]}`", _peer(it).promises) for it in stores)
    yield _table(("adapter", "documented"), promises)


def _table(headers: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [headers, ["---"] * len(headers), *rows]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def _peer(store: Measured) -> Peer:
    return store_named(store.spec).peer


def _setting(store: Measured) -> str:
    return _peer(store).setting.partition(":")[0].partition(";")[0]


def _is_promised(store: Measured, kind: str) -> bool:
    declared = store_named(store.spec).capabilities
    if kind == "kill":
        return bool(declared.get("survives_process_kill", True))
    return bool(declared.get("survives_host_crash"))


def _needs_more(kind: str, outcome: Outcome) -> bool:
    """Tell whether a power cut did harm only after another interruption.

    The first run has no other interruption, and the first failure ends the measurement.
    """
    return kind == "power-cut" and outcome.runs > 1


def _cell(store: Measured, kind: str) -> str:
    """Return the result of one store and kind of interruption, with a link to its finding."""
    outcome, is_promised = store.outcomes[kind], _is_promised(store, kind)
    if bug := outcome.bug:
        anchor = re.sub(r"[^\w\- ]", "", _peer(store).name.lower()).replace(" ", "-")
        link = f"[{_EFFECTS.get(bug.effect, bug.effect)}](#{anchor})"
        link += " after a kill or a failed call" if _needs_more(kind, outcome) else ""
        link += ", not seen on ext4" if kind == "power-cut" and bug.model != "ext4" else ""
        is_broken = is_promised and bug.effect not in _peer(store).allows
        return f"**{link}**" if is_broken else f"{link} (not promised)"
    if outcome.verdict != "passed":
        return outcome.verdict
    if outcome.crash_states:
        return f"passed {outcome.crash_states:,} crash states"
    return f"passed {outcome.runs:,} runs"


def _findings(store: Measured) -> Iterator[str]:
    for kind, heading in KINDS.items():
        outcome = store.outcomes[kind]
        if bug := outcome.bug:
            text = f"{sentence(bug.text.rstrip('.'))} {bug.cause}".strip()
            heading += " after a kill or a failed call" if _needs_more(kind, outcome) else ""
            yield (
                f"- **{heading.capitalize()}**, version {store.version}, {_setting(store)}. "
                f"{html.escape(text, quote=False).replace('*', '&#42;')}<br>`{outcome.command}`"
            )
