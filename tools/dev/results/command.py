"""`./dev results` measures what docs/results.md shows, and writes that page.

The page has two parts, which can be measured separately: the stores of other projects, and the
suite's own mutants. Apart from dates and versions, the same seed gives the same data.
"""

from __future__ import annotations

import argparse
from pathlib import Path

from dev.parallel import each
from dev.results import mutants, page
from dev.results.stores import ListedStore, hold
from examples.third_party import all_stores, spec
from lychgate_tools.options import positive
from lychgate_tools.ui import ExitCode, Progress, UserError, print_json, unknown

PARTS = ("stores", "mutants")
EXAMPLE = """./dev results --verify docs/results.md
  ./dev results --write docs/results.md
  ./dev results --part stores --store litequeue_store:Full
  ./dev results --part mutants --write docs/results.md --jobs 2

`--write` puts the data into a JSON file next to the page, and generates the page from it. Parts
and stores that were not measured stay as they are. A bug in a store does not fail this command.

exit codes:
  0 done   1 the page is incomplete, or a mutant survives
  2 a store is missing   4 the command line is wrong"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--write", metavar="FILE", help="update this page and its data")
    parser.add_argument("--verify", metavar="FILE", help="only check that this page is complete")
    parser.add_argument(
        "--part", choices=PARTS, action="append", default=[], help="measure only this part"
    )
    parser.add_argument(
        "--store", metavar="MODULE:CLASS", action="append", default=[], help="test only this store"
    )
    parser.add_argument(
        "--jobs", type=positive, default=1, metavar="N", help="use N processes (default: 1)"
    )


def run(args: argparse.Namespace) -> int:
    if args.verify is not None:
        return _check(Path(args.verify), args.json)
    names = _names(args.store)
    parts = args.part or (["stores"] if args.store else PARTS)
    made: page.Data = {}
    code = ExitCode.OK
    if "stores" in parts:
        held = _hold(names, args.jobs)
        before = page.read(Path(args.write)).get("stores") if args.write else None
        made["stores"] = page.stores_data(held, before)
        if any(it.version is None for it in held):
            code = ExitCode.INCONCLUSIVE
    if "mutants" in parts:
        score = mutants.plan((), (), quick=False)
        mutants.measure(score, args.jobs, None, quick=False, alone=False)
        made["mutants"] = page.mutants_data(score)
        code = code or score.exit_code
    if args.write is not None:
        page.write(Path(args.write), page.read(Path(args.write)) | made)
    if args.json:
        print_json({"exit_code": int(code), "parts": made})
    elif args.write is None:
        print(page.render(made), end="")
    return code


def _names(wanted: list[str]) -> list[str]:
    known = [spec(it) for it in all_stores()]
    short = {it.rpartition(".")[2]: it for it in known}
    for name in wanted:
        if name not in short and name not in known:
            raise unknown("store", name, short)
    return [short.get(name, name) for name in wanted] or known


def _hold(names: list[str], jobs: int) -> list[ListedStore]:
    found: dict[str, ListedStore] = {}
    with Progress("results", len(names), "stores") as progress:
        for done, held in enumerate(each(names, hold, jobs, None)):
            found[held.spec] = held
            progress.update(done + 1, held.spec.rpartition(".")[2])
    return [found[name] for name in names]


def _check(path: Path, as_json: bool) -> int:
    try:
        problems = page.problems(path)
    except OSError as error:
        raise UserError(f"{path} cannot be read: {error.strerror}", ExitCode.FAULT) from error
    if as_json:
        print_json({"page": str(path), "problems": problems})
    else:
        print("\n".join(problems) or f"{path}: complete")
    return ExitCode.SHORT if problems else ExitCode.OK
