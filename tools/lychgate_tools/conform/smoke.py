"""`lychgate smoke` quickly tells mistakes of an adapter from bugs of its backend."""

from __future__ import annotations

import argparse
import shlex
import sys
from dataclasses import asdict
from typing import Any

from lychgate_conformance.adapter import HOME
from lychgate_conformance.adapter.adapter_errors import FINDINGS, PAGE
from lychgate_conformance.adapter.session import Command
from lychgate_conformance.backends.delivery_queue import Engine
from lychgate_conformance.capabilities import DISK, NIL, QUEUE, as_mapping, as_word, merge
from lychgate_conformance.runner.smoke import ADAPTER, BACKEND, LEFT_OUT, OK, Smoke, smoke
from lychgate_tools.conform.target import (
    adapter_command,
    add_target_arguments,
    errors_in_words,
    spec_of,
    writable_path,
)
from lychgate_tools.ui import colour, print_json, seconds

EXAMPLE = """lychgate smoke -- node my_adapter.mjs
  lychgate smoke shop.storage:make_backend

exit codes:
  0 all checks passed   1 the backend has a bug
  3 the adapter breaks the protocol   4 the command line is wrong"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_target_arguments(parser, _OWN)


def run(args: argparse.Namespace) -> int:
    with errors_in_words(args.debug):
        command = adapter_command(args) or _wrapped(spec_of(args))
        result = smoke(command, args.call_limit, writable_path(args.path))
    if args.json:
        print_json(as_json(result))
    else:
        target = ["--", *args.adapter] if args.adapter else [*args.backend]
        if args.mutant:
            target = ["--mutant", args.mutant]
        _print(result, args.debug, shlex.join(target))
    return int(result.exit_code)


def _wrapped(spec: str) -> Command:
    """Return the command that serves a Python backend through our own adapter."""
    capabilities: tuple[str, ...] = ()
    if spec in _OWN:
        spec, said = _OWN[spec]
        capabilities = tuple(f"{name}={as_word(value)}" for name, value in as_mapping(said).items())
    return Command((sys.executable, str(HOME / "python_adapter.py"), spec, *capabilities))


_QUEUE = "lychgate_conformance.backends.delivery_queue:Engine"
_OWN = {
    "disk": ("lychgate:Disk", DISK),
    "nil": ("lychgate:Nil", NIL),
    "delivery": (_QUEUE, merge(QUEUE, Engine.claims)),
}


def as_json(result: Smoke) -> dict[str, Any]:
    return {
        "command": list(result.command),
        "name": result.name,
        "exit_code": int(result.exit_code),
        "checks": [asdict(it) for it in result.outcomes],
        "seconds": round(result.seconds, 3),
    }


def _print(result: Smoke, debug: bool, target: str) -> None:
    kinds = {OK: "good", ADAPTER: "bad", BACKEND: "bad"}
    for it in result.outcomes:
        word = colour(it.verdict.ljust(8), kinds.get(it.verdict, "note"))
        print(f"{word}  {it.title}")
        if it.verdict == LEFT_OUT and ADAPTER in {other.verdict for other in result.outcomes}:
            continue
        if it.message:
            print(f"          {it.message}")
        if it.finding:
            meaning, anchor = FINDINGS[it.finding]
            print(f"          {it.finding}: {meaning}; see {PAGE}#{anchor}")
        for line in it.stderr.splitlines()[-(200 if debug else 5) :]:
            print(f"          its stderr | {ascii(line)[1:-1][:300]}")
    print(_sentence(result, target))


def _sentence(result: Smoke, target: str) -> str:
    name = result.name or "the adapter"
    verdicts = {it.verdict for it in result.outcomes}
    if ADAPTER in verdicts:
        return "the adapter breaks the protocol; fix that before you test the backend"
    if BACKEND in verdicts:
        return f"{name} speaks the protocol, but its backend has a bug"
    took = seconds(result.seconds)
    return f"{name} speaks the protocol ({took}); now try `lychgate conform {target}`"
