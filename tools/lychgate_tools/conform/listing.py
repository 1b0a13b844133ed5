"""`lychgate conform --list` shows the cases and the mutants of the conformance suite."""

from __future__ import annotations

import argparse
from typing import Any

from lychgate_conformance import Options
from lychgate_conformance.capabilities import PROFILES, as_mapping
from lychgate_conformance.harness.case import LEVELS, suite_digest
from lychgate_conformance.mutants import all_mutants
from lychgate_conformance.runner.options import select
from lychgate_tools.conform.target import errors_in_words
from lychgate_tools.ui import ExitCode, print_json, table


def run(args: argparse.Namespace) -> int:
    with errors_in_words(debug=False):
        listed = as_json(Options(tuple(args.level), tuple(args.case), args.profile))
    if args.json:
        print_json(listed)
        return ExitCode.OK
    rows = [
        (it["id"], "MUST" if it["must"] else "SHOULD", it["title"], ", ".join(it["requires"]))
        for it in listed["cases"]
    ]
    print(table(("case", "strength", "guarantee", "requirements"), rows))
    print()
    print(table(("mutant", "bug"), [(it["name"], it["bug"]) for it in listed["mutants"]]))
    return ExitCode.OK


def as_json(options: Options) -> dict[str, Any]:
    """Return the levels, default capabilities, cases and mutants as plain values."""
    cases = select(options)
    ids = {it.id for it in cases}
    mutants = [it for it in all_mutants() if not options.profile or ids & {*it.kills}]
    return {
        "suite": {"digest": suite_digest()},
        "levels": [{"level": level, "name": name} for level, name in LEVELS.items()],
        "capabilities": as_mapping(PROFILES[options.profile or "tasks"]),
        "cases": [
            {
                **it.as_json(),
                "profile": it.profile,
                "mutants": [other.name for other in mutants if it.id in other.kills],
            }
            for it in cases
        ],
        "mutants": [{"name": it.name, "bug": it.bug, "kills": list(it.kills)} for it in mutants],
    }
