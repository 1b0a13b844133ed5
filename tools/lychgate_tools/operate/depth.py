"""The command `lychgate depth STORE`, which prints how many tasks wait, and for how long.

It starts no worker and writes nothing, so it is safe while other processes enqueue and run tasks.
If it cannot read or understand a file, the count may be too low, so it warns and exits with 1.
"""

from __future__ import annotations

import argparse
import re

from lychgate import ConfigError, JsonCodec, LychgateError, Sql
from lychgate.backend import Depth
from lychgate.disk.backend import PREFIX
from lychgate.disk.depth import count_tasks
from lychgate.disk.failures import Reporting
from lychgate.disk.foreign import TASK_FILE, check_names, not_understood
from lychgate.disk.names import check_prefix
from lychgate.disk.os_fs import OsFs
from lychgate.stats import Stats
from lychgate_conformance.durations import duration_or_zero
from lychgate_tools.operate.directory import is_database, require_directory
from lychgate_tools.options import OneValue
from lychgate_tools.ui.errors import ExitCode, UserError
from lychgate_tools.ui.terminal import Status, print_json, verdict

EXAMPLE = "lychgate depth storage --late 60"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("store", metavar="STORE", help="a directory, or the URL of a database")
    parser.add_argument(
        "--prefix",
        action=OneValue,
        default=PREFIX,
        help="the prefix of the file names (default: %(default)s)",
    )
    parser.add_argument(
        "--late",
        type=duration_or_zero,
        metavar="DURATION",
        help="exit with 1 if a task has been due for longer than this",
    )


def run(args: argparse.Namespace) -> int:
    """Print how many tasks wait. Fail if one is later than --late, or if a file was skipped."""
    stats = Stats()
    try:
        if is_database(args.store, args.prefix):
            with Sql(args.store, pool_size=1) as backend:
                depth = backend.depth()
        else:
            require_directory(args.store)
            depth = _depth_on_disk(args.store, args.prefix, stats)
    except ConfigError as error:
        raise UserError(str(error), ExitCode.USAGE) from error
    except LychgateError as error:
        raise UserError(str(error)) from error

    is_late = args.late is not None and (depth.oldest_s or 0.0) > args.late
    is_incomplete = bool(stats.snapshot())  # A read changes a counter only when it skips a file.
    problems = []
    if is_late:
        problems.append(f"a task has been due for more than {args.late:g} s")
    if is_incomplete:
        problems.append("a file was skipped, so the counts may be too low")

    if args.json:
        print_json({**depth._asdict(), "late": is_late})
    else:
        _print(depth, args.late, problems)
    return ExitCode.FAILED if problems else ExitCode.OK


def _print(depth: Depth, late_s: float | None, problems: list[str]) -> None:
    """Print the counts, and a verdict if there is a problem or --late has asked for one."""
    age = "" if depth.oldest_s is None else f", the oldest for {depth.oldest_s:,.1f} s"
    print(f"waiting: {depth.waiting:,}")
    print(f"due:     {depth.due:,}{age}")

    if problems:
        print(verdict(Status.FAILED, "; ".join(problems)))
    elif late_s is not None:
        print(verdict(Status.OK, f"no task has been due for more than {late_s:g} s"))


def _depth_on_disk(path: str, prefix: str, stats: Stats) -> Depth:
    """Read the logs without opening a `Disk`, which would create the dead-letter file."""
    fs = OsFs()
    directory = fs.resolve(path)
    prefix = check_prefix(prefix)
    with Reporting("listing the directory", directory):
        for foreign_file in check_names(fs, directory, prefix):
            stats.report("foreign_files", not_understood(foreign_file))
        matches = [re.fullmatch(TASK_FILE, name) for name in fs.list_dir(directory)]

    # A wrong prefix must not look like an empty store. The pattern captures each file's prefix.
    prefixes = sorted({match[1] for match in matches if match})
    if prefix not in prefixes:
        hint = f"try --prefix {prefixes[0]!r}" if prefixes else "check the path"
        raise UserError(f"{path!r} has no store with the prefix {prefix!r}; {hint}", ExitCode.USAGE)
    return count_tasks(fs, directory, prefix, JsonCodec(), stats)
