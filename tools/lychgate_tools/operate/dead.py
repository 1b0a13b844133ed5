"""The command `lychgate dead ACTION STORE`, which handles dead tasks while workers run.

STORE is the directory of a `Disk`, or the URL of an `Sql`. The command makes the same public calls
that a program would make, and so has their guarantees. It runs no task, and adopts no log.

Results go to stdout: a table, or with `--json` one JSON object on each line. Remarks go to stderr.
"""

from __future__ import annotations

import argparse
import importlib
import json
import logging
import os
import shlex
import sys
from collections.abc import Iterator
from dataclasses import fields
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from functools import partial
from typing import NamedTuple, TypeGuard

from lychgate import (
    Codec,
    ConfigError,
    DeadTask,
    Disk,
    JsonCodec,
    LychgateError,
    Queue,
    Sql,
    Undecodable,
)
from lychgate.log import escaped, queue_log
from lychgate.members import has_member, supports
from lychgate.queue.backend_store import NO_WORKER
from lychgate_conformance.prose import counted
from lychgate_tools.operate.directory import is_database, require_directory
from lychgate_tools.options import OneValue, add_command, positive
from lychgate_tools.ui.errors import ExitCode, UserError
from lychgate_tools.ui.progress import Progress
from lychgate_tools.ui.tables import table
from lychgate_tools.ui.terminal import Status, verdict, wrapped

EXAMPLE = """lychgate dead list storage --class 'shop.*'
  lychgate dead show storage 00001764500000000000-0123456789abcdef
  lychgate dead retry sqlite:///tasks.db --error TimeoutError
  lychgate dead remove storage --all

--class and --error take patterns with * and ?, and you can repeat them.

exit codes:
  1  a task is missing, or cannot be retried
  3  the store cannot be used
  4  the command line is wrong"""

_ACTIONS = {
    "list": ("list dead tasks, oldest first", "list storage --limit 20"),
    "show": ("show everything about these dead tasks", "show storage ID"),
    "retry": ("enqueue dead tasks again, with new ids", "retry storage --all"),
    "remove": ("remove dead tasks", "remove storage --class 'mail.*'"),
}
_MESSAGE_MAX = 60
_BATCH_SIZE = 200


class _Result(NamedTuple):
    """The verdict of an action. One that only prints tasks has no facts, and no verdict line."""

    status: Status
    facts: list[str]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add a parser for each action. Those that lack a way to choose tasks get an empty default."""
    parser.set_defaults(ids=[], classes=[], errors=[], all=False)
    choices = parser.add_subparsers(dest="action", metavar="ACTION", required=True)
    for name, (summary, example) in _ACTIONS.items():
        add = add_command(choices, name, summary, f"lychgate dead {example}").add_argument
        add("store", metavar="STORE", help="a directory, or the URL of a database")

        if name == "list":
            add("--limit", type=positive, default=50, help="show this many tasks (default: 50)")
        else:
            add("ids", metavar="ID", nargs="+" if name == "show" else "*", help="a task's id")
        if name in ("retry", "remove"):
            add("--all", action="store_true", help=f"{name} every dead task")
        if name != "show":
            pattern = partial(add, metavar="PATTERN", action="append", default=[])
            pattern("--class", dest="classes", help="only tasks whose name matches")
            pattern("--error", dest="errors", help="only tasks whose error class matches")

        add("--app", metavar="MODULE[:CODEC]", help="take the codec from this module of yours")
        add(
            "--prefix",
            action=OneValue,
            default="deferred-",
            help="the file names' prefix (default: %(default)s)",
        )


def run(args: argparse.Namespace) -> int:
    """List, show, retry or remove the chosen dead tasks. Fail if a given id has none."""
    ways_given = [way for way in (args.ids, args.classes or args.errors, args.all) if way]
    if args.action in ("retry", "remove") and len(ways_given) != 1:
        hint = f"see lychgate dead {args.action} --help"
        raise UserError(f"choose tasks by ids, by filters or with --all ({hint})", ExitCode.USAGE)

    action = {"list": _list, "show": _show, "retry": _retry, "remove": _remove}[args.action]
    try:
        with _open(args) as store:
            chosen = _chosen(store, args)
            result = action(store, chosen, args)
            _report_damage(store, args)
    except ConfigError as error:
        raise UserError(str(error), ExitCode.USAGE) from error
    except LychgateError as error:
        raise UserError(str(error), ExitCode.FAULT) from error

    ids = {dead.task_id for dead in chosen}
    if args.action in ("retry", "remove") and len(chosen) > len(ids):
        _print_remark(f"These {len(ids)} ids had {len(chosen)} records, which were all chosen.")

    missing = sorted(set(args.ids) - ids)
    for task_id in missing:
        hint = "`lychgate dead list` shows the ids"
        _print_remark(f"No dead task has the id {escaped(task_id)}; {hint}.")
    if missing:
        result = _Result(Status.FAILED, [*result.facts, f"{counted(len(missing), 'id')} not found"])

    if result.facts and not args.json:
        print(verdict(result.status, ", ".join(result.facts)))
    return ExitCode.OK if result.status is Status.OK else ExitCode.FAILED


def _open(args: argparse.Namespace) -> Disk | Sql:
    """Open the store that the command line names, without ever creating one."""
    codec = JsonCodec() if args.app is None else _load_codec(args.app)
    if is_database(args.store, args.prefix):
        return Sql(args.store, pool_size=1, codec=codec)

    require_directory(args.store)
    # `Disk` would create a store, and a mistyped path would then seem to have no dead tasks.
    if not os.path.lexists(_dead_file(args)):
        raise UserError(
            f"there is no file {_dead_file(args)!r}; check the path, or give the store's --prefix. "
            "If both are right, somebody has deleted the dead tasks",
            ExitCode.USAGE,
        )

    owner = os.lstat(_dead_file(args)).st_uid
    if args.action == "retry" and owner != os.geteuid():
        raise UserError(
            "the workers could not read the tasks that you enqueue, because the store belongs "
            f"to another user; run the command as that user, with sudo -u '#{owner}'",
            ExitCode.USAGE,
        )
    return Disk(args.store, args.prefix, codec=codec)


def _dead_file(args: argparse.Namespace) -> str:
    return os.path.join(args.store, f"{args.prefix}dead_tasks-0")


def _chosen(store: Disk | Sql, args: argparse.Namespace) -> list[DeadTask]:
    """Return all records of each chosen id, because a store removes all records of an id."""

    def matches(name: str, patterns: list[str]) -> bool:
        """Return True if there is no pattern, or one matches. Only * and ? are wildcards."""
        without_sets = [pattern.replace("[", "[[]") for pattern in patterns]
        return not patterns or any(fnmatchcase(name, pattern) for pattern in without_sets)

    # A list without filters reads only one page, and one more task to see whether there are more.
    is_first_page = args.action == "list" and not (args.classes or args.errors)
    records = store.list_dead_tasks(args.limit + 1 if is_first_page else None)

    ids = set(args.ids)
    if not ids:
        for dead in records:
            if matches(dead.task_class, args.classes) and matches(dead.error_class, args.errors):
                ids.add(dead.task_id)
    return [dead for dead in records if dead.task_id in ids]


def _list(store: Disk | Sql, chosen: list[DeadTask], args: argparse.Namespace) -> _Result:
    """Print up to --limit of the chosen dead tasks, and say if there are more or none."""
    shown = chosen[: args.limit]
    if args.json:
        for dead in shown:
            print(_as_json(dead))
    elif shown:
        print(table(("id", "died at", "class", "attempts", "error"), map(_as_row, shown)))

    if len(chosen) > len(shown):
        _print_remark("There are more dead tasks. To see them, raise --limit.")
    elif not chosen:
        _print_remark("No dead tasks were found.")
    return _Result(Status.OK, [])


def _show(store: Disk | Sql, chosen: list[DeadTask], args: argparse.Namespace) -> _Result:
    for dead in chosen:
        print(_as_json(dead) if args.json else _as_block(dead))
    return _Result(Status.OK, [])


def _retry(store: Disk | Sql, chosen: list[DeadTask], args: argparse.Namespace) -> _Result:
    """Enqueue the chosen dead tasks again, and fail if any of them stays dead."""

    def with_progress() -> Iterator[DeadTask]:
        for number, dead in enumerate(chosen):
            progress.update(number)
            yield dead

    queue_log.addFilter(_is_for_an_operator)
    try:
        with Queue(store) as queue, Progress("preparing", len(chosen), "tasks") as progress:
            new_ids = queue.retry_all_dead(with_progress())  # This logs why a task stays dead.
    finally:
        queue_log.removeFilter(_is_for_an_operator)

    # `new_ids` maps the old id of each task that was enqueued to its new id.
    by_id = {dead.task_id: dead for dead in chosen}
    for task_id, dead in by_id.items():
        if args.json:
            print(json.dumps({"task_id": task_id, "new_id": new_ids.get(task_id)}))
        if task_id not in new_ids and isinstance(dead.context, Undecodable):
            codec = escaped(dead.context.codec)
            hint = "name it with --app MODULE:CODEC"
            _print_remark(f"{escaped(task_id)} needs the codec {codec}; {hint}.")

    status = Status.OK if len(new_ids) == len(by_id) else Status.FAILED
    return _Result(status, [f"{len(new_ids):,} of {counted(len(by_id), 'task')} requeued"])


def _is_for_an_operator(record: logging.LogRecord) -> bool:
    """Drop the advice to run a worker, because this process hands its tasks on when it ends."""
    return record.msg is not NO_WORKER


def _remove(store: Disk | Sql, chosen: list[DeadTask], args: argparse.Namespace) -> _Result:
    """Remove the chosen dead tasks in the way that needs the least free space."""
    ids = [dead.task_id for dead in chosen]
    if isinstance(store, Disk):  # Each call needs room for the tasks that stay.
        removed = store.remove_dead_tasks(ids)
    else:  # Each transaction needs room in the database's log for the tasks that go.
        removed = 0
        for start in range(0, len(ids), _BATCH_SIZE):
            removed += store.remove_dead_tasks(ids[start : start + _BATCH_SIZE])

    if args.json:
        print(json.dumps({"removed": removed}))
    return _Result(Status.OK, [f"{counted(removed, 'task')} removed"])


def _report_damage(store: Disk | Sql, args: argparse.Namespace) -> None:
    """Warn if the store has skipped or dropped lines of its dead-letter file."""
    counters = store.stats()
    if dropped := counters.get("dead_lines_dropped"):
        _print_remark(
            f"The removal has also dropped {counted(dropped, 'damaged line')} from the file."
        )
    elif counters.get("dead_lines_skipped"):
        _print_remark(
            "Some lines were skipped, because they are damaged or foreign. To see them, run:"
        )
        # The command is not wrapped, so that the operator can copy it.
        print(f"lychgate inspect {shlex.quote(_dead_file(args))}", file=sys.stderr)


def _load_codec(spec: str) -> Codec:
    """Return the codec that `MODULE:CODEC` names, or the only one in `MODULE`, or else JSON."""
    module, _, name = spec.partition(":")
    if os.getcwd() not in sys.path:
        sys.path.insert(0, os.getcwd())  # The user's program is usually in this directory.
    try:
        members = vars(importlib.import_module(module))
    except Exception as error:  # The user's module may raise anything.
        reason = f"{type(error).__name__}: {error}".splitlines()[0]
        hint = "run the command where your program can import it, or set PYTHONPATH"
        raise UserError(f"cannot load {module}: {reason}; {hint}", ExitCode.USAGE) from error

    if name:
        named: object = members.get(name)
        if isinstance(named, type) or not has_member(named, "name") or not supports(named, Codec):
            hint = "name an object that has `name`, `dumps` and `loads`"
            raise UserError(f"{spec} is not a codec; {hint}", ExitCode.USAGE)
        return named

    codecs = [member for member in members.values() if _is_codec(member)]
    if any(codec is not codecs[0] for codec in codecs):
        hint = f"name one of them with --app {module}:CODEC"
        raise UserError(f"{module} has several codecs; {hint}", ExitCode.USAGE)
    return codecs[0] if codecs else JsonCodec()


def _is_codec(value: object) -> TypeGuard[Codec]:
    return isinstance(value, Codec) and not isinstance(value, type)


def _as_row(dead: DeadTask) -> tuple[object, ...]:
    error = escaped(_error(dead))
    if len(error) > _MESSAGE_MAX:
        error = error[: _MESSAGE_MAX - 3] + "..."
    return (
        escaped(dead.task_id),
        _time(dead.failed_at),
        escaped(dead.task_class),
        dead.attempts,
        error,
    )


def _as_block(dead: DeadTask) -> str:
    """Return a dead task as its id, a line for each field that has a value, and its traceback."""
    values = {
        "class": dead.task_class,
        "attempts": str(dead.attempts),
        "died at": _time(dead.failed_at),
        "enqueued at": "" if dead.enqueued_at is None else _time(dead.enqueued_at),
        "error": _error(dead),
        "context": repr(dead.context),
    }

    lines = wrapped(escaped(dead.task_id))
    for name, value in values.items():
        if value:
            lines += wrapped(f"{name}: {escaped(value)}", "  ", "    ")
    if dead.traceback:
        lines.append("  traceback (most recent call last):")
        lines += [f"  {escaped(line)}" for line in dead.traceback.rstrip("\n").split("\n")]
    return "\n".join(lines)


def _as_json(dead: DeadTask) -> str:
    """Return the fields of a dead task. A context that JSON cannot hold is given as its repr."""
    record = {field.name: getattr(dead, field.name) for field in fields(dead)}
    try:
        return json.dumps(record, default=repr, allow_nan=False)
    except (TypeError, ValueError):
        return json.dumps({**record, "context": repr(dead.context)})


def _error(dead: DeadTask) -> str:
    return f"{dead.error_class}: {dead.error_message}".strip(": ")


def _time(seconds: float) -> str:
    try:
        return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%d %H:%M:%SZ")
    except (ValueError, OverflowError, OSError):
        return repr(seconds)


def _print_remark(text: str) -> None:
    print("\n".join(wrapped(text, stream=sys.stderr)), file=sys.stderr)
