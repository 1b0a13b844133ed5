"""`lychgate`: one entry, one module per subcommand, one table of them.

A subcommand is a module with `EXAMPLE`, `add_arguments(parser)` and `run(args) -> int`. Only the
module that the command line names is imported, so that `lychgate --help` stays fast. Add a command
by adding one line to `COMMANDS`.

Exit codes are those of `ui.ExitCode`; an interrupt ends with 130 and one line.
"""

from __future__ import annotations

import argparse
import importlib
import io
import os
import signal
import sys
from collections.abc import Sequence
from types import FrameType
from typing import Any, NoReturn

from lychgate_tools.ui import ExitCode, UserError, add_command, nearest

COMMANDS: dict[str, tuple[str, str]] = {
    "all": ("main_job", "show a crash, then test models, engine and backends"),
    "check": ("check.command", "model-check the TLA+ spec and compare with its manifest"),
    "mutate": (
        "check.mutate",
        "break any TLA+ specification in many small ways and list what no property notices",
    ),
    "conform": ("conform.command", "check which guarantees of a backend hold"),
    "crash": ("crash", "show what a power cut may leave of any program's files"),
    "smoke": ("conform.smoke", "check whether an adapter is correct"),
    "expect": ("conform.expect", "create a list of known failures from a report"),
    "verify": ("conform.verify", "recompute the verdict of a report from its cases"),
    "replay": ("conform.replay", "run again what failed: a report, or a simulated run"),
    "list": ("conform.listing", "list the conformance cases and mutants"),
    "explore": ("simulator.command", "crash the engine everywhere on a simulated disk"),
    "mutants": ("simulator.mutants_command", "inject faults into the engine or into backends"),
    "results": ("project.results.command", "test third-party stores, and write docs/results.md"),
    "contracts": ("project.contracts", "explore the contracts of the plain functions"),
    "explain": ("page.explain", "show a crash, a race or a failed call as a lesson"),
    "page": ("page.command", "turn a trace file into one HTML page, or into text"),
    "walk": ("walk.command", "test the engine along TLC's state graphs"),
    "trace": ("trace.command", "record traces of the engine and check them by TLC"),
    "sql": ("operate.sql", "create or inspect the tables of the SQL backend"),
    "soak": ("project.soak.command", "test a database under load while workers are killed"),
    "depth": ("operate.depth", "print how many tasks wait in a store"),
    "dead": ("operate.dead.command", "list, retry and remove dead tasks"),
    "site": ("project.site.command", "make a static, searchable site of the pages"),
    "bench": ("bench.command", "measure the engine next to bare system calls, as ratios"),
    "play": ("play.command", "a game: you have one power cut, lose a record"),
    "diagram": ("check.diagram", "draw the state diagrams of the protocols"),
    "litmus": ("litmus.command", "compare real file systems with the models"),
    "inspect": ("operate.inspect", "explain a file of the engine, damaged or not"),
    "doctor": ("operate.doctor.command", "check whether a directory is suitable for a store"),
}
"""Name: module of this package, and one line of help."""

_EXIT_CODES = """exit codes:
  0 all well   1 a check fell short   2 could not be measured here
  3 fault of adapter, tool or environment   4 usage   130 interrupted"""


class _Parser(argparse.ArgumentParser):
    """Ends with our usage code instead of argparse's 2, in one line. Names may follow options."""

    _mixing = False

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        if self._subparsers is not None or self._mixing:
            return super().parse_known_args(args, namespace)
        self._mixing = True  # some versions of argparse come back to this method
        try:
            return self.parse_known_intermixed_args(args, namespace)
        finally:
            self._mixing = False

    def error(self, message: str) -> NoReturn:
        raise UserError(f"{message} (see {self.prog} --help)", ExitCode.USAGE)


def main(argv: Sequence[str] | None = None) -> int:
    """Run one subcommand. Every way out is an exit code; a traceback is a defect of ours."""
    arguments = list(sys.argv[1:] if argv is None else argv)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):  # a locale that lacks a character ends no command
            stream.reconfigure(errors="backslashreplace")
    if _is_one_pipe():  # then what is said about the result must follow the result
        assert isinstance(sys.stdout, io.TextIOWrapper)
        sys.stdout.reconfigure(line_buffering=True)
    previous = signal.getsignal(signal.SIGTERM)
    try:
        signal.signal(signal.SIGTERM, _terminate)
    except ValueError:  # not the main thread: the embedding program owns the signals
        previous = None
    try:
        return _run(arguments)
    except UserError as error:
        print(f"lychgate: {_without_urls(error.message, arguments)}", file=sys.stderr)
        return error.code
    except KeyboardInterrupt:
        print("lychgate: interrupted", file=sys.stderr)
        return ExitCode.INTERRUPTED
    except BrokenPipeError:  # the reader of our output went away: nothing is left to say
        sys.stderr.close()
        return ExitCode.FAULT
    finally:
        if previous is not None:
            signal.signal(signal.SIGTERM, previous)


def _without_urls(message: str, arguments: list[str]) -> str:
    """argparse quotes what it does not understand, and an argument in a wrong place may be the URL
    of a database with its password (Q14). SQLite has none."""
    for word in arguments:
        place = word.partition("=")[2] if word.startswith("--") else word
        if ":/" in place and not place.startswith("sqlite:///"):
            for shown in (place, repr(place)[1:-1]):
                message = message.replace(shown, "URL")
    return message


def _is_one_pipe() -> bool:
    """Whether stdout and stderr lead to one pipe or file, as with `2>&1`."""
    try:
        return isinstance(sys.stdout, io.TextIOWrapper) and os.path.samestat(
            os.fstat(sys.stdout.fileno()), os.fstat(sys.stderr.fileno())
        )
    except (OSError, ValueError, AttributeError):  # closed, or no file at all
        return False


def _run(arguments: list[str]) -> int:
    named = next((word for word in arguments if not word.startswith("-")), None)
    if named is not None and named not in COMMANDS:
        hint = nearest(named, COMMANDS) or f"; there are: {', '.join(sorted(COMMANDS))}"
        raise UserError(f"no command named {named!r}{hint}", ExitCode.USAGE)
    arguments, adapter = _split(arguments)
    parser = build_parser(named)
    if named is None and not arguments:
        parser.print_help()
        return ExitCode.USAGE
    args = parser.parse_args(arguments)
    if named is None:
        raise UserError("name a command (see lychgate --help)", ExitCode.USAGE)
    if adapter is not None:
        if "adapter" not in args:
            raise UserError(f"lychgate {named} takes no `-- COMMAND`", ExitCode.USAGE)
        args.adapter = adapter
    result: int = importlib.import_module(f"lychgate_tools.{COMMANDS[named][0]}").run(args)
    return result


def _split(arguments: list[str]) -> tuple[list[str], list[str] | None]:
    """What is ours, and the adapter's command after `--` for the commands that take one."""
    if "--" not in arguments:
        return arguments, None
    at = arguments.index("--")
    return arguments[:at], arguments[at + 1 :]


def build_parser(named: str | None) -> argparse.ArgumentParser:
    """The parser with all commands listed, and the options of `named` alone."""
    parser: argparse.ArgumentParser = _Parser(
        prog="lychgate",
        description="Crash-safe deferred tasks: model checks, conformance and their tools.",
        epilog=f"example:\n  lychgate check\n\n{_EXIT_CODES}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.set_defaults(json=False)
    subparsers = parser.add_subparsers(dest="command", metavar="COMMAND")
    for name, (module, summary) in COMMANDS.items():
        if name == named:
            command = importlib.import_module(f"lychgate_tools.{module}")
            command.add_arguments(add_command(subparsers, name, summary, command.EXAMPLE))
        else:
            subparsers.add_parser(name, help=summary)
    return parser


def _terminate(signum: int, frame: FrameType | None) -> None:
    """SIGTERM takes the same way out as Ctrl-C, so that children are ended either way."""
    raise KeyboardInterrupt


if __name__ == "__main__":
    sys.exit(main())
