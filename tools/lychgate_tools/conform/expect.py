"""`lychgate expect` makes a list of known failures from a report."""

from __future__ import annotations

import argparse
from pathlib import Path

from lychgate_conformance.runner.known_failures import expected_of, read_expected, write_expected
from lychgate_conformance.runner.saved import read_report
from lychgate_tools.conform.target import errors_in_words
from lychgate_tools.ui import ExitCode, UserError, print_json

EXAMPLE = """lychgate expect reports/conform-disk.json --write known.json --reason issue-12
  lychgate expect reports/conform-disk.json --old known.json

`lychgate conform … --report DIR` writes the report. With `--expect known.json`, later runs accept
the failures in the list. This command keeps old reasons, and removes the cases that now pass.
Without --write, it only shows what would change.

exit codes:
  0 the list is up to date, or was written   1 the list and the report differ
  4 the command line is wrong"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("report", help="a report of `lychgate conform`, as JSON")
    parser.add_argument("--write", metavar="FILE", help="write the list to this file")
    parser.add_argument(
        "--old", metavar="FILE", help="update this list (default: the file of --write)"
    )
    parser.add_argument("--reason", metavar="TEXT", help="reason for new entries")


def run(args: argparse.Namespace) -> int:
    with errors_in_words(debug=False):
        report = read_report(Path(args.report))
        source = args.old or args.write
        old = read_expected(Path(source)) if source and Path(source).exists() else {}
        reason = args.reason if args.write else args.reason or "(no reason given)"
        known, new, gone = expected_of(report, old, reason)
    if args.write:
        try:
            write_expected(Path(args.write), report["backend"]["name"], known)
        except OSError as error:
            what = f"{args.write} cannot be written: {error.strerror}"
            raise UserError(what, ExitCode.FAULT) from error
    if args.json:
        reasons = {case_id: it.reason for case_id, it in known.items()}
        print_json({"failures": reasons, "new": new, "gone": gone})
    else:
        for case_id, it in known.items():
            print(f"{'new ' if case_id in new else 'kept'}  {case_id}  {it.reason}")
        for case_id in gone:
            print(f"gone  {case_id}  {old[case_id].reason}")
        print(f"known failures: {len(known)} in all, {len(new)} new, {len(gone)} gone")
    changed = bool(new or gone) and not args.write
    return ExitCode.SHORT if changed else ExitCode.OK
