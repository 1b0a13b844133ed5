"""`lychgate doctor PATH` checks whether the disk backend's guarantees hold in a directory (F1).

It tests the system calls that the engine relies on (probe.py), identifies the file system
(system.py), and looks at the files that are already there (files.py). It leaves nothing behind and
locks no file of a store. It cannot tell whether the device really writes its cache on an fsync.
"""

from __future__ import annotations

import argparse
import shlex
import sys
from dataclasses import asdict

from lychgate_tools.operate.doctor.check import FAILS, OK, UNKNOWN, WARNING, Check
from lychgate_tools.ui import ExitCode, UserError, colour, plain, print_json

EXAMPLE = """lychgate doctor /srv/queue

The exit code is 1 if a guarantee does not hold, and 2 if the command cannot tell, for example on a
network file system."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("path", metavar="PATH", help="the store's directory, which need not exist")


def run(args: argparse.Namespace) -> int:
    if "://" in args.path:
        hint = f"to check a database, run: lychgate sql status {shlex.quote(args.path)}"
        raise UserError(f"doctor checks only directories; {hint}", ExitCode.USAGE)
    checks = examine(args.path)
    code, verdict = judge(checks)
    if args.json:
        print_json(
            {
                "path": args.path,
                "exit_code": int(code),
                "verdict": verdict,
                "checks": [asdict(check) for check in checks],
            }
        )
        return code
    tones = {OK: "good", FAILS: "bad", WARNING: "note", UNKNOWN: "note"}
    for check in checks:
        state = f"{check.state:8}"
        print(
            f"{colour(state, tones[check.state]) if check.state in tones else state} "
            f"{plain(check.name)}: {plain(check.text)}"
        )
        if check.fix:
            print(f"{'':9}fix: {plain(check.fix)}")
    print(f"{plain(args.path)}: {verdict}")
    return code


def examine(path: str) -> list[Check]:
    """Run every check that is possible at this path, and return the results in order."""
    if sys.platform == "win32":
        return [
            Check(
                "system",
                FAILS,
                "Windows has no flock and cannot fsync a directory",
                "use Linux, macOS or a BSD, or WSL 2 with its own ext4 disk",
            )
        ]
    from lychgate_tools.operate.doctor import files, foreign, probe, system

    place, checks = system.find_place(path)
    if place is None:
        return checks
    checks += system.look(place)
    contents = files.look(place.directory) if place.exists else []
    if not any(it.name == foreign.FOREIGN and it.state == FAILS for it in contents):
        checks += probe.probe(place)  # The probes write, which we never do in a foreign store.
    return checks + contents


def judge(checks: list[Check]) -> tuple[ExitCode, str]:
    """Return the exit code, and the verdict for the last line of the output."""
    failed = [check.name for check in checks if check.state == FAILS]
    if failed:
        return ExitCode.SHORT, f"the guarantees do not hold; failed checks: {', '.join(failed)}"
    unknown = [check.name for check in checks if check.state == UNKNOWN]
    if unknown:
        names = ", ".join(unknown)
        return ExitCode.INCONCLUSIVE, f"the guarantees may not hold; inconclusive checks: {names}"
    warned = [check.name for check in checks if check.state == WARNING]
    but = f"; warnings: {', '.join(warned)}" if warned else ""
    return ExitCode.OK, f"the guarantees hold, as far as a program can tell{but}"
