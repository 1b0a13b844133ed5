"""Run or parse a command of either program, `lychgate` or `./dev`."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence

from lychgate_dev.cli import DEV
from lychgate_tools.cli import LYCHGATE

PROGRAMS = {program.name: program for program in (LYCHGATE, DEV)}
PROGRAM_OF = {name: program for program in PROGRAMS.values() for name in program.commands}
"""This maps each subcommand to its program."""


def main(words: Sequence[str]) -> int:
    """Run a subcommand of either program in this process, and return its exit code."""
    return PROGRAM_OF.get(words[0], LYCHGATE).main(words)


def parse(line: Sequence[str]) -> argparse.Namespace:
    """Parse a whole command line up to its `--`. Raise UserError if it is wrong."""
    if "--" in line:
        line = line[: line.index("--")]
    program, name, *words = line
    assert name in PROGRAMS[program].commands, f"{program} has no command {name!r}"
    return PROGRAMS[program].parser(name).parse_args([name, *words])


def executable(line: Sequence[str]) -> list[str]:
    """Return the arguments that start a command line with the Python of the tests."""
    return [sys.executable, "-m", f"{PROGRAMS[line[0]].package}.cli", *line[1:]]
