"""`./dev results` tests the stores of other projects, and writes docs/results.md."""

from __future__ import annotations

import argparse
import sys
from dataclasses import asdict
from pathlib import Path

from dev.parallel import each
from dev.results import page
from dev.results.stores import Measured, measure
from examples.third_party import all_stores, spec
from lychgate_tools.options import positive
from lychgate_tools.ui import ExitCode, Progress, named, print_json

EXAMPLE = """./dev results --store diskcache_store:Full
  ./dev results --write docs/results.md --jobs 2

`--write` puts the data into a JSON file next to the page, and generates the page's last part
from it. Stores that were not measured stay as they are. A bug in a store does not fail this
command.

exit codes:
  0 done   2 a store is not installed   4 the command line is wrong"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--write", metavar="FILE", help="update this page and its data")
    parser.add_argument(
        "--store", metavar="MODULE:CLASS", action="append", default=[], help="test only this store"
    )
    parser.add_argument(
        "--jobs", type=positive, default=1, metavar="N", help="use N processes (default: 1)"
    )


def run(args: argparse.Namespace) -> int:
    known = {spec(store).rpartition(".")[2]: store for store in all_stores()}
    stores = [named("store", name, known) for name in args.store or known]
    names = [spec(store) for store in stores if store.peer.version is not None]
    for missing in sorted(
        {store.peer.distribution for store in stores if spec(store) not in names}
    ):
        print(f"{missing} is left out, because it is not installed or too old.", file=sys.stderr)
    data: dict[str, Measured] = {}
    with Progress("testing", len(names), "stores") as progress:
        for measured in each(names, measure, args.jobs, None):
            data[measured.spec] = measured
            progress.update(len(data), measured.spec.rpartition(".")[2])
    if args.write is not None:
        page.write(Path(args.write), page.read(Path(args.write)) | data)
    if args.json:
        print_json({"stores": [asdict(measured) for measured in data.values()]})
    elif args.write is None:
        print(page.render(data), end="")
    return ExitCode.OK if len(names) == len(stores) else ExitCode.INCONCLUSIVE
