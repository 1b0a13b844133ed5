"""`lychgate dead ACTION STORE` lets an operator handle dead tasks while the workers keep running.

This file reads the command line and turns the engine's errors into exit codes. `actions.py` does
the work. STORE is the directory of a disk backend, or the URL of an SQL backend.
"""

from __future__ import annotations

import argparse
import time
from collections.abc import Callable
from contextlib import closing

from lychgate import ConfigError, LychgateError
from lychgate.disk.backend import PREFIX
from lychgate.records import JSON, public_name
from lychgate_tools.operate.dead import actions
from lychgate_tools.operate.dead.app import load_codec
from lychgate_tools.operate.dead.database import SqlDeadLetters
from lychgate_tools.operate.dead.disk import DiskDeadLetters
from lychgate_tools.operate.dead.records import DeadLetters, Filter, parse_time
from lychgate_tools.ui import ExitCode, UserError, add_command

EXAMPLE = """lychgate dead list storage --class 'shop.*' --since 7d
  lychgate dead show storage 00001764500000000000-0123456789abcdef
  lychgate dead retry sqlite:///tasks.db --all --rate 20 --dry-run
  lychgate dead export storage --write dead.jsonl

A TIME is an age (90m, 36h, 7d), a date (2026-11-30T12:00, by default in UTC), or seconds since the
Unix epoch. --class and --error take patterns with * and ?, and you can repeat them.

The exit code is 1 if a record is missing, is damaged or cannot be retried, 3 if the store
cannot be used, and 4 if the command line is wrong."""

_ACTIONS: dict[str, tuple[Callable[[DeadLetters, argparse.Namespace], int], str, str]] = {
    "list": (actions.list_, "list dead tasks, oldest first", "list storage --limit 20"),
    "show": (actions.show, "show everything about these tasks", "show storage ID"),
    "find": (actions.list_, "list dead tasks that contain a text", "find storage timeout"),
    "count": (actions.count, "count dead tasks", "count storage --by error"),
    "retry": (actions.retry, "requeue dead tasks with new ids", "retry storage --all"),
    "remove": (actions.remove, "remove dead tasks by id", "remove storage ID"),
    "purge": (actions.purge, "remove dead tasks by filter", "purge storage --until 90d"),
    "export": (actions.export, "write dead tasks as JSON lines", "export storage --write FILE"),
    "import": (actions.import_, "add exported tasks that the store lacks", "import storage FILE"),
    "verify": (actions.verify, "look for damaged records, and change nothing", "verify storage"),
}
_DECODES = ("show", "find", "retry")
_FILTERED = ("list", "find", "count", "retry", "purge", "export")
_CHANGES = ("retry", "remove", "purge", "import")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    choices = parser.add_subparsers(dest="action", metavar="ACTION", required=True)
    for name, (_, summary, example) in _ACTIONS.items():
        action = add_command(choices, name, summary, f"lychgate dead {example}")
        action.add_argument("store", metavar="STORE", help="a directory, or the URL of a database")
        _add_own(action, name)
        if name in _FILTERED:
            _add_filters(action)
        if name in _DECODES:
            action.add_argument(
                "--app",
                metavar="MODULE[:CODEC]",
                help="load the codec of your tasks from this module of your program",
            )
        if name in _CHANGES:
            action.add_argument(
                "--dry-run", action="store_true", help="print what would change, and change nothing"
            )
        action.add_argument(
            "--prefix", default=PREFIX, help="the prefix of the file names (default: %(default)s)"
        )


def _add_own(action: argparse.ArgumentParser, name: str) -> None:
    if name in ("show", "remove"):
        action.add_argument("ids", metavar="ID", nargs="+", help=f"the id of a task to {name}")
    if name == "retry":
        action.add_argument("ids", metavar="ID", nargs="*", help="the id of a task to retry")
        action.add_argument(
            "--rate", type=float, metavar="N", help="retry at most N tasks a second"
        )
    if name == "find":
        action.add_argument(
            "text", metavar="TEXT", help="the text to find in the id, class, error or arguments"
        )
    if name in ("retry", "purge"):
        action.add_argument("--all", action="store_true", help=f"{name} every dead task")
    if name in ("list", "find"):
        action.add_argument(
            "--limit", type=int, default=50, metavar="N", help="show at most N tasks (default: 50)"
        )
        action.add_argument(
            "--cursor", default="", help="continue after the page that printed this cursor"
        )
    if name == "count":
        action.add_argument(
            "--by", choices=("class", "error"), help="count by task class or by error class"
        )
    if name == "export":
        action.add_argument(
            "--write", metavar="FILE", help="write to FILE instead of standard output"
        )
    if name == "import":
        action.add_argument("file", metavar="FILE", help="an export, or - for standard input")


def _add_filters(action: argparse.ArgumentParser) -> None:
    for option, name in (("--class", "classes"), ("--error", "errors")):
        action.add_argument(
            option,
            dest=name,
            metavar="PATTERN",
            action="append",
            default=[],
            help=f"only tasks whose {'task' if name == 'classes' else 'error'} class matches",
        )
    action.add_argument("--since", metavar="TIME", help="only tasks that failed at or after TIME")
    action.add_argument("--until", metavar="TIME", help="only tasks that failed before TIME")


def run(args: argparse.Namespace) -> int:
    action, _, _ = _ACTIONS[args.action]
    args.codec = load_codec(args.app) if getattr(args, "app", None) else JSON
    if args.action in _FILTERED:
        args.filter = _filter(args)
    _check(args)
    try:
        where = args.store
        store = SqlDeadLetters(where) if "://" in where else DiskDeadLetters(where, args.prefix)
        with closing(store):
            return action(store, args)
    except ConfigError as error:
        raise UserError(str(error), ExitCode.USAGE) from error
    except LychgateError as error:
        raise UserError(str(error), ExitCode.FAULT) from error


def _filter(args: argparse.Namespace) -> Filter:
    now = time.time()
    given = {
        name: parse_time(getattr(args, name), now)
        for name in ("since", "until")
        if getattr(args, name) is not None
    }
    text = getattr(args, "text", "")
    errors = tuple(it if set(it) & set("*?[") else public_name(it) for it in args.errors)
    return Filter(tuple(args.classes), errors, text=text, codec=args.codec, **given)


def _check(args: argparse.Namespace) -> None:
    """Reject options that are invalid or ambiguous, before anything is changed."""
    wrong = None
    if args.action in ("retry", "purge"):
        ids = getattr(args, "ids", [])
        if not (ids or args.filter or args.all):
            by = "ids, filters" if args.action == "retry" else "filters"
            wrong = f"no tasks were chosen; choose them with {by} or --all"
        elif (ids and (args.filter or args.all)) or (args.all and args.filter):
            wrong = "--all, filters and ids exclude each other"
    if args.action == "retry" and args.rate is not None and not 0 < args.rate < 1e9:
        wrong = "--rate must be more than 0 and less than a billion tasks a second"
    if args.action in ("list", "find") and args.limit < 1:
        wrong = "--limit must be at least 1"
    if wrong is not None:
        raise UserError(f"{wrong} (see lychgate dead {args.action} --help)", ExitCode.USAGE)
