"""`lychgate requirements`: from each requirement to what states, keeps, tests and attacks it.

The table is gathered from what the files of the checkout say (`traceability.py`). An id shows every
name that cites it; `--check` finds gaps, and reasons for gaps that have been closed.

Exit codes: 0 no gap; 1 a gap; 2 there is no checkout here; 4 usage.
"""

from __future__ import annotations

import argparse

from lychgate_tools.check.spec_dir import checkout
from lychgate_tools.project.traceability import (
    COLUMNS,
    Cited,
    Requirements,
    gaps,
    gather,
    read_requirements,
    stale,
)
from lychgate_tools.ui import ExitCode, UserError, print_json, table, unknown

EXAMPLE = """lychgate requirements D17
  lychgate requirements --check"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "ids", metavar="ID", nargs="*", help="show everything about these requirements"
    )
    parser.add_argument(
        "--check", action="store_true", help="fail if a requirement lacks a citation"
    )


def run(args: argparse.Namespace) -> int:
    root = checkout()
    if root is None:
        raise UserError(
            "this needs the checkout, with its tests and docs: run it from there",
            ExitCode.INCONCLUSIVE,
        )
    known = read_requirements(root / "docs" / "requirements.md")
    cited = gather(root)
    for one in args.ids:
        if one not in known.text:
            raise unknown("requirement", one, known.text)
    problems = gaps(known, cited) if args.check or not args.ids else []
    if args.check:
        problems += stale(known, cited)
    _show(args, known, cited, problems)
    return ExitCode.SHORT if problems else ExitCode.OK


def _show(
    args: argparse.Namespace, known: Requirements, cited: dict[str, Cited], problems: list[str]
) -> None:
    ids = args.ids or list(known.text)
    if args.json:
        rows = {
            one: {
                "text": known.text[one],
                **{column: cited[column].get(one, []) for column in COLUMNS},
                "lacks": {at: why for (it, at), why in known.lacks.items() if it == one},
            }
            for one in ids
        }
        print_json({"requirements": rows, "problems": problems})
        return
    if args.ids:
        print("\n".join(line for one in ids for line in _everything(one, known, cited)))
    elif not args.check:
        counts = ([one, *(len(cited[at].get(one, [])) for at in COLUMNS)] for one in ids)
        print(table(("requirement", *COLUMNS), counts))
    for problem in problems:
        print(problem)
    if not args.ids:
        print(f"{len(ids)} requirements, {len(problems)} problems")


def _everything(one: str, known: Requirements, cited: dict[str, Cited]) -> list[str]:
    lines = [f"{one}: {known.text[one]}"]
    for column in COLUMNS:
        lines.append(f"  {column}")
        names = cited[column].get(one, [])
        why = known.lacks.get((one, column), "")
        lines += [f"    {name}" for name in names] or [f"    - {why}"]
    return lines
