"""`lychgate doctor PATH`: do the guarantees of the disk backend hold in this directory (F1)?

It tries each assumption that can be tried from here (probe.py), says what the file system is
(system.py) and what lies there already (files.py). It leaves nothing behind and takes
no lock on anybody's file.

Exit codes: 0 it can; 1 something breaks a guarantee; 2 that could not be found out (a network file
system, say). Each line that is not `ok` is followed by what to do.
What no program can find out: whether the device tells the truth about its write cache.
"""

from __future__ import annotations

import argparse
import shlex
import sys
from dataclasses import asdict

from lychgate_tools.operate.doctor.check import FAILS, OK, UNKNOWN, WARNING, Check
from lychgate_tools.ui import ExitCode, UserError, colour, plain, print_json

EXAMPLE = "lychgate doctor /srv/queue"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("path", metavar="PATH", help="the directory; it may be missing")


def run(args: argparse.Namespace) -> int:
    if "://" in args.path:
        hint = f"ask about a database with: lychgate sql status {shlex.quote(args.path)}"
        raise UserError(f"this command looks at directories; {hint}", ExitCode.USAGE)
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
    """Every check that can be made here, in order."""
    if sys.platform == "win32":
        return [
            Check(
                "system",
                FAILS,
                "Windows has no flock and cannot fsync a directory",
                "use Linux, macOS or a BSD (WSL 2 with its own ext4 disk is Linux)",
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
    """The exit code and the sentence of the last line."""
    failed = [check.name for check in checks if check.state == FAILS]
    if failed:
        return ExitCode.SHORT, f"guarantees do not hold: {', '.join(failed)}"
    unknown = [check.name for check in checks if check.state == UNKNOWN]
    if unknown:
        return ExitCode.INCONCLUSIVE, f"not known whether the guarantees hold: {', '.join(unknown)}"
    warned = [check.name for check in checks if check.state == WARNING]
    but = f"; look at: {', '.join(warned)}" if warned else ""
    return ExitCode.OK, f"the guarantees hold, as far as a program can tell{but}"
