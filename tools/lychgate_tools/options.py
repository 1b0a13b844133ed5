"""Parsers of subcommands and options, so that all commands read their arguments alike."""

from __future__ import annotations

import argparse
import re
from typing import Any, TypeAlias

Subparsers: TypeAlias = "argparse._SubParsersAction[argparse.ArgumentParser]"
"""The type of a parser's subcommands, for which argparse has no public name."""


class OneValue(argparse.Action):
    """The action of an option that names something to check, or a program that judges it.

    argparse lets a second value replace the first. That suits a setting such as --seed, but here
    the command would pass without having checked what the user has named. So we refuse it.
    """

    def __call__(self, parser: Any, namespace: Any, value: Any, option: str | None = None) -> None:
        # The option's own attribute cannot tell a value that was given from the default.
        first = vars(namespace).setdefault(f"_first_{self.dest}", value)
        if value != first:  # We quote neither, because a command may contain a password.
            advice = "give it once, or run the command once for each value"
            raise argparse.ArgumentError(self, f"has two different values; {advice}")
        setattr(namespace, self.dest, value)


def add_command(
    subparsers: Subparsers, name: str, summary: str, example: str
) -> argparse.ArgumentParser:
    """Add the parser of a subcommand, with `--json` and with an example at the end of its help."""
    parser = subparsers.add_parser(
        name,
        help=summary,
        description=summary,
        epilog=f"example:\n  {example}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    # A default would override a `--json` that comes before an action, as in `dead --json list`.
    parser.add_argument(
        "--json", action="store_true", default=argparse.SUPPRESS, help="print the result as JSON"
    )
    return parser


def memory(text: str) -> str:
    """Return a size such as `900m` or `2g` unchanged, because Java reads this form."""
    if re.fullmatch(r"\d+[mgMG]", text) is None:
        raise argparse.ArgumentTypeError(f"{text!r} is not a size such as 900m or 2g")
    return text


def positive(text: str) -> int:
    """Return a whole number of at least 1."""
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number of at least 1")
    return int(text)
