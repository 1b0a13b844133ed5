"""Run the conformance suite on the stores of other projects, and collect the results.

Each store gets one scenario for each kind of interruption, so that it takes a minute or two.
`lychgate conform` runs all others. A store that does not promise to survive a kill or a power cut
is tried all the same, because its users want to know what they may lose.
"""

from __future__ import annotations

import datetime
import os
import platform
import re
import shlex
import sqlite3
from dataclasses import dataclass

from examples.third_party import Listed, Peer, all_stores, spec
from examples.third_party.mapping_adapter import DURABLE
from lychgate_conformance import Finding, Options, Target, run
from lychgate_conformance.adapter.served import ServerCommand
from lychgate_conformance.capabilities import as_word

SCENARIO = "| open task:a task:b dead:a done:a |"
"""A new store gets two tasks, and one of them becomes a dead task."""
KINDS = {"kill": "process kill", "power-cut": "power cut", "error": "failed system call"}
"""The page has a column with this heading for each of these kinds of interruption."""
_TEXT_MAX = 240


@dataclass(frozen=True)
class Bug:
    """This is the part of a finding that the page shows."""

    effect: str
    text: str
    cause: str
    model: str
    """The bug was found under this file-system model."""


@dataclass(frozen=True)
class Outcome:
    """This is the result of one kind of interruption on one store."""

    verdict: str
    reason: str
    """If nothing was tested, this says why."""
    runs: int = 0
    crash_states: int = 0
    command: str = ""
    bug: Bug | None = None


@dataclass(frozen=True)
class Measured:
    """This holds the results of one store with one setting."""

    spec: str
    version: str
    environment: str
    outcomes: dict[str, Outcome]


def store_named(name: str) -> type[Listed]:
    return next(it for it in all_stores() if spec(it) == name)


def measure(name: str) -> Measured:
    """Try each kind of interruption on the store of this name, which must be installed."""
    store = store_named(name)
    assert store.peer.version is not None, f"{name} is not installed"
    environment = (
        f"{datetime.date.today().isoformat()} with Python {platform.python_version()}, SQLite "
        f"{sqlite3.sqlite_version} and {platform.system()} {platform.release()}"
    )
    outcomes = {kind: _outcome(store, kind) for kind in KINDS}
    return Measured(name, store.peer.version, environment, outcomes)


def _outcome(store: type[Listed], kind: str) -> Outcome:
    if kind in store.peer.leaves_out:
        return Outcome("not tested", store.peer.leaves_out[kind])
    if kind == "error" and store.peer.server:
        return Outcome("not tested", "the suite cannot make the calls of a server fail")
    needed = {"survives_process_kill": True, **(DURABLE if kind == "power-cut" else {})}
    declared = {"survives_process_kill": True, **store.capabilities}
    more = {name: it for name, it in needed.items() if declared.get(name) != it}
    outcome = _run(store, kind, more, "portable")
    if kind == "power-cut" and outcome.bug:
        on_ext4 = _run(store, kind, more, "ext4")
        return on_ext4 if on_ext4.bug else outcome
    return outcome


def _run(store: type[Listed], kind: str, more: dict[str, object], model: str) -> Outcome:
    """Run the scenario up to its first failure. `more` overrides the store's capabilities."""
    server = _server(store.peer) if store.peer.server else None
    options = Options((kind,), SCENARIO, model=model, fail_fast=True, shrinks=False)
    report = run(Target(spec(store), more, server), options)
    [guarantee] = (it for it in report.guarantees if it.kind == kind)
    words = ["lychgate", "conform", spec(store), "--only", kind, "--scenario", SCENARIO]
    words += ["--fail-fast"] + (["--model", model] if kind == "power-cut" else [])
    for name, value in more.items():
        words += ["--capability", f"{name}={as_word(value)}"]
    for option, text in (("--server", store.peer.server), ("--server-setup", store.peer.setup)):
        words += [option, text] if text else []
    return Outcome(
        str(guarantee.verdict),
        guarantee.reason,
        guarantee.tally.passed + guarantee.tally.failed,
        guarantee.tally.crash_states,
        shlex.join(words),
        next((_bug(it, model) for it in report.findings), None),
    )


def _server(peer: Peer) -> ServerCommand:
    words, setup = (tuple(shlex.split(it)) for it in (peer.server, peer.setup))
    return ServerCommand(words, setup, user="nobody" if os.geteuid() == 0 else "")


def _bug(finding: Finding, model: str) -> Bug:
    return Bug(str(finding.effect), _lasting(finding.text), _lasting(finding.cause.text), model)


def _lasting(text: str) -> str:
    """Return one short line without the temporary directory of this run."""
    line = " ".join(re.sub(r"/[^\s'\"]*/store\b", "store", text).split())
    return line if len(line) <= _TEXT_MAX else f"{line[:_TEXT_MAX]}…"
