"""The commands of the conformance suite share this code, which chooses and loads a backend.

A backend is a built-in name, `package.module:factory`, `--mutant NAME`, or, after `--`, the command
of an adapter that speaks the protocol of docs/protocol.md.
"""

from __future__ import annotations

import argparse
import os
import shlex
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from lychgate_conformance import AdapterError, Target, UsageError, all_cases, load_target
from lychgate_conformance.adapter.process_group import DISK_BYTES_MAX
from lychgate_conformance.adapter.session import START_LIMIT_S, Command
from lychgate_conformance.capabilities import parse as parse_capability
from lychgate_conformance.harness.case import Case
from lychgate_conformance.harness.context import CALL_LIMIT_S
from lychgate_conformance.harness.target import load_command
from lychgate_conformance.mutants import all_mutants, find_mutant
from lychgate_conformance.powercut.models import PORTABLE
from lychgate_tools.options import duration
from lychgate_tools.sql_server import server_for
from lychgate_tools.ui import ExitCode, Progress, UserError, nearest, unknown

CODES = """exit codes:
  0 conformant   1 not conformant   2 inconclusive   3 the adapter or the suite failed
  4 the command line is wrong"""
_OTHER_BACKENDS = "package.module:factory, or -- COMMAND of an adapter"


def add_target_arguments(parser: argparse.ArgumentParser, built_in: Iterable[str]) -> None:
    """Add the options that name the backend, its directory and its limits."""
    parser.add_argument("backend", nargs="*", help=f"{', '.join(built_in)}, {_OTHER_BACKENDS}")
    parser.add_argument(
        "--mutant", metavar="NAME", help="test one of our backends with a deliberate bug"
    )
    parser.add_argument(
        "--path", metavar="DIR", help="directory for the files (default: a temporary one)"
    )
    parser.add_argument(
        "--disk-limit",
        metavar="MB",
        type=int,
        default=DISK_BYTES_MAX // 1024**2,
        help="stop an adapter whose store grows beyond this size (default: %(default)s)",
    )
    parser.add_argument(
        "--start-limit",
        metavar="DURATION",
        type=duration,
        default=START_LIMIT_S,
        help="how long to wait for an adapter or a server to start (default: %(default)gs)",
    )
    parser.add_argument(
        "--call-limit",
        metavar="DURATION",
        type=duration,
        default=CALL_LIMIT_S,
        help="how long to wait for one call (default: %(default)gs)",
    )
    parser.add_argument("--debug", action="store_true", help="show tracebacks")
    parser.set_defaults(adapter=None)


@contextmanager
def errors_in_words(debug: bool) -> Iterator[None]:
    """Turn an error that the suite raises outside a case into one line and an exit code."""
    try:
        yield
    except UsageError as error:
        raise UserError(str(error), ExitCode.USAGE) from error
    except AdapterError as error:
        if debug and error.trace:
            print(error.trace, file=sys.stderr)
        raise UserError(str(error), ExitCode.FAULT) from error


def adapter_command(args: argparse.Namespace) -> Command | None:
    """Return the command of the adapter, or None if the backend is not an adapter."""
    if args.adapter is None:
        return None
    if args.backend or args.mutant:
        raise UsageError("name a backend or an adapter's command, not both")
    if not args.adapter:
        raise UsageError("the command of an adapter must follow --")
    if args.disk_limit <= 0:
        raise UsageError("--disk-limit must be more than 0")
    return Command(tuple(args.adapter), args.disk_limit * 1024**2, args.start_limit)


def load(args: argparse.Namespace, capabilities: dict[str, object]) -> Target:
    """Open the backend of the command line once, and return its target."""
    base = writable_path(args.path)
    command = adapter_command(args)
    if command is not None:
        return load_command(command, capabilities, base)
    spec = spec_of(args)
    if os.getcwd() not in sys.path:
        sys.path.insert(0, os.getcwd())  # The user's `package.module` may be here.
    return load_target(spec, capabilities, base=base)


def surroundings(spec: str) -> AbstractContextManager[object]:
    """Return a context that runs the server of `postgres`, `mariadb` or a mutant, if any."""
    mutant = next((it for it in all_mutants() if it.spec == spec), None)
    return server_for(spec) if mutant is None else mutant.surroundings()


def spec_of(args: argparse.Namespace) -> str:
    """Return the name of the Python backend or mutant that the command line selects."""
    if args.mutant is None:
        if not args.backend:
            raise UsageError(f"name a backend: a built-in one such as disk, {_OTHER_BACKENDS}")
        if len(args.backend) > 1:
            hint = f"an adapter's command comes after --: -- {shlex.join(args.backend)}"
            raise UsageError(f"one backend at a time; {hint}")
        return str(args.backend[0])
    if args.backend:
        raise UsageError("name a backend or a mutant, not both")
    mutant = find_mutant(args.mutant)
    if mutant is None:
        raise unknown("mutant", args.mutant, [it.name for it in all_mutants()])
    return mutant.spec


def capabilities_of(words: list[str]) -> dict[str, object]:
    """Parse the values of all `--capability NAME=VALUE` options."""
    return {name: value for text in words for name, value in parse_capability(text).items()}


def shown_by(progress: Progress) -> Callable[[int, float, Case], None]:
    """Return a function that passes the progress of a run on to the terminal."""
    return lambda done, share, case: progress.update(done, case.id, share)


def known_case(case_id: str) -> str:
    """Return the id if it exists. Otherwise raise UsageError, and suggest a similar id."""
    known = [it.id for it in all_cases()]
    if case_id not in known:
        hint = nearest(case_id, known)
        raise UsageError(f"no case named {case_id!r}{hint} (to see them: lychgate conform --list)")
    return case_id


def writable_path(path: str | None) -> str | None:
    """Return the directory of `--path`, and create it if it is missing."""
    if path is None:
        return None
    try:
        Path(path).mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryFile(dir=path):
            pass
    except OSError as error:
        what = f"--path {path} cannot be written to ({error.strerror}): name another directory"
        raise UserError(what, ExitCode.FAULT) from error
    return os.path.abspath(path)


def replay_words(args: argparse.Namespace) -> tuple[str, ...]:
    """Return the options that a replay needs besides the case and the seed."""
    words = [word for text in args.capability for word in ("--capability", text)]
    if args.path is not None:
        words += ["--path", os.path.abspath(args.path)]
    if args.disk_limit != DISK_BYTES_MAX // 1024**2:
        words += ["--disk-limit", str(args.disk_limit)]
    if args.call_limit != CALL_LIMIT_S:
        words += ["--call-limit", f"{args.call_limit:g}"]
    if args.model != PORTABLE.name:
        words += ["--model", args.model]
    return tuple(words)
