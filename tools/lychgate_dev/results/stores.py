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
    """Run the scenario up to its first failure."""
    # Without `survives_process_kill`, no kill and no failed call comes before a power cut.
    capabilities = {
        "survives_process_kill": kind == "kill",
        **(DURABLE if kind == "power-cut" else {}),
    }
    server = _server(store.peer) if store.peer.server else None
    options = Options((kind,), SCENARIO, model=_MODEL, fail_fast=True, shrinks=False)
    report = run(Target(spec(store), capabilities, server), options)
    [guarantee] = (result for result in report.guarantees if result.kind == kind)
    command = ["lychgate", "conform", spec(store), "--only", kind, "--scenario", SCENARIO]
    command += ["--fail-fast"] + (["--model", _MODEL] if kind == "power-cut" else [])
    for name, value in capabilities.items():
        command += ["--capability", f"{name}={as_word(value)}"]
    for option, text in (("--server", store.peer.server), ("--server-setup", store.peer.setup)):
        command += [option, text] if text else []
    return Outcome(
        str(guarantee.verdict),
        guarantee.reason,
        guarantee.tally.passed + guarantee.tally.failed,
        guarantee.tally.crash_states,
        shlex.join(command),
        next(map(_bug, report.findings), None),
    )


def _server(peer: Peer) -> ServerCommand:
    """Return how to start a store's server. Root runs it as the user `nobody`."""
    command, setup = (tuple(shlex.split(line)) for line in (peer.server, peer.setup))
    return ServerCommand(command, setup, user="nobody" if os.geteuid() == 0 else "")


def _bug(finding: Finding) -> Bug:
    return Bug(str(finding.effect), _lasting(finding.text), _lasting(finding.cause.text))


def _lasting(text: str) -> str:
    """Return one short line without the temporary directory of this run."""
    line = " ".join(re.sub(r"/[^\s'\"]*/store\b", "store", text).split())
    return line if len(line) <= _TEXT_MAX else f"{line[:_TEXT_MAX]}…"
