"""Runs of the conformance suite on the stores of other projects.

Each store gets one scenario with plain kills, and with plain power cuts under the model of ext4.
Every setting is expected to keep all acknowledged changes, even one that is not meant to, because
its users want to know what they may lose.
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
from lychgate_conformance.contract.capabilities import as_word
from lychgate_conformance.execution.server import ServerCommand

SCENARIO = "| open task:a task:b dead:a done:a |"
"""A new store gets two tasks, and one of them becomes a dead task."""
KINDS = {"kill": "process kill", "power-cut": "power cut"}
"""The heading of the page's column for each kind of fault."""
_MODEL = "ext4"
_TEXT_MAX = 240


@dataclass(frozen=True)
class Bug:
    """The part of a finding that the page shows."""

    effect: str
    text: str
    cause: str


@dataclass(frozen=True)
class Outcome:
    """The result of one kind of fault on one store."""

    verdict: str
    reason: str
    """The reason, if nothing was tested."""
    runs: int = 0
    crash_states: int = 0
    command: str = ""
    bug: Bug | None = None


@dataclass(frozen=True)
class Measured:
    """The results of one store with one setting, or of one old release."""

    spec: str
    version: str
    environment: str
    outcomes: dict[str, Outcome]


def store_named(name: str) -> type[Listed]:
    return next(store for store in all_stores() if spec(store) == name)


def measure(name: str) -> Measured:
    """Try each kind of fault on the store of this name, which must be installed."""
    store = store_named(name)
    assert store.peer.version is not None, f"{name} is not installed"
    outcomes = {kind: _outcome(store, kind) for kind in KINDS}
    return Measured(name, store.peer.version, environment(), outcomes)


def environment() -> str:
    """Describe when and on what a measurement is made."""
    return (
        f"{datetime.date.today().isoformat()} with Python {platform.python_version()}, SQLite "
        f"{sqlite3.sqlite_version} and {platform.system()} {platform.release()}"
    )


def _outcome(store: type[Listed], kind: str) -> Outcome:
    """Run the scenario with one kind of fault, up to its first finding."""
    # Without `survives_process_kill`, no kill and no failed call comes before a power cut.
    capabilities: dict[str, object] = {"survives_process_kill": kind == "kill"}
    if kind == "power-cut":
        capabilities.update(DURABLE)

    server = _server(store.peer) if store.peer.server else None
    options = Options((kind,), SCENARIO, model=_MODEL, fail_fast=True, shrinks=False)
    report = run(Target(spec(store), capabilities, server), options)

    [guarantee] = (result for result in report.guarantees if result.kind == kind)
    return Outcome(
        verdict=str(guarantee.verdict),
        reason=guarantee.reason,
        runs=guarantee.tally.passed + guarantee.tally.failed,
        crash_states=guarantee.tally.crash_states,
        command=_command(store, kind, capabilities),
        bug=_bug(report.findings[0]) if report.findings else None,
    )


def _command(store: type[Listed], kind: str, capabilities: dict[str, object]) -> str:
    """Return the command with which a reader of the page repeats a run."""
    command = ["lychgate", "conform", spec(store), "--only", kind, "--scenario", SCENARIO]
    command.append("--fail-fast")
    if kind == "power-cut":
        command += ["--model", _MODEL]
    for name, value in capabilities.items():
        command += ["--capability", f"{name}={as_word(value)}"]

    if store.peer.server:
        command += ["--server", store.peer.server]
    if store.peer.setup:
        command += ["--server-setup", store.peer.setup]
    return shlex.join(command)


def _server(peer: Peer) -> ServerCommand:
    """Return how to start a store's server. Root runs it as the user `nobody`."""
    command = tuple(shlex.split(peer.server))
    setup = tuple(shlex.split(peer.setup))
    return ServerCommand(command, setup, user="nobody" if os.geteuid() == 0 else "")


def _bug(finding: Finding) -> Bug:
    return Bug(str(finding.effect), _lasting(finding.text), _lasting(finding.cause.text))


def _lasting(text: str) -> str:
    """Return one short line without the temporary directory of this run."""
    line = " ".join(re.sub(r"/[^\s'\"]*/store\b", "store", text).split())
    return line if len(line) <= _TEXT_MAX else f"{line[:_TEXT_MAX]}…"
