"""`./dev page`: a trace file as a page that opens from disk, or as text."""

from __future__ import annotations

import argparse
from pathlib import Path

from lychgate_tools.page import output
from lychgate_tools.page.document import read

EXAMPLE = """./dev page ghost.json --page ghost.html
  ./dev page ghost.json --text

`lychgate explain NAME --page FILE.json` makes such a file.

exit codes:
  0 done   3 the page cannot be written   4 the file is no trace, or of another version"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("trace", metavar="TRACE", help="a file of the format lychgate-steps")
    output.add_options(parser)


def run(args: argparse.Namespace) -> int:
    return output.give(args, read(Path(args.trace)))
