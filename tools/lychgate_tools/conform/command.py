"""`lychgate conform` finds out which guarantees of a backend hold.

The suite itself is `lychgate_conformance`. This module reads the options, starts the run, and
prints or writes the report.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import sys
from dataclasses import replace
from pathlib import Path

from lychgate_conformance import AdapterError, Options, Report, Target, UsageError
from lychgate_conformance import run as run_cases
from lychgate_conformance.adapter.adapter_errors import PAGE
from lychgate_conformance.adapter.resolve import BUILT_IN
from lychgate_conformance.adapter.served import server_command
from lychgate_conformance.blackbox.schedule import Schedule
from lychgate_conformance.capabilities import PROFILES
from lychgate_conformance.harness.target import on_server
from lychgate_conformance.powercut.models import PORTABLE, VERDICT_MODELS
from lychgate_conformance.runner.html import as_html
from lychgate_conformance.runner.junit import as_junit
from lychgate_conformance.runner.known_failures import read_expected
from lychgate_conformance.runner.options import select
from lychgate_conformance.runner.report import as_json, as_text
from lychgate_conformance.runner.smoke import ADAPTER, smoke
from lychgate_tools.conform import listing
from lychgate_tools.conform.target import (
    CODES,
    adapter_command,
    add_target_arguments,
    capabilities_of,
    errors_in_words,
    known_case,
    load,
    replay_words,
    shown_by,
    spec_of,
    surroundings,
    writable_path,
)
from lychgate_tools.options import duration, positive
from lychgate_tools.ui import ExitCode, Progress, UserError, print_json

EXAMPLE = f"""lychgate conform disk
  lychgate conform shop.storage:make_backend --level 0 --report reports
  lychgate conform disk --case L1-KILL-007 --seed 3
  lychgate conform delivery --level 3
  lychgate conform --mutant first-wins
  lychgate conform disk --level 3 --model ext4
  lychgate conform shop.jobs:Jobs --server 'redis-server --unixsocket {{socket}} --dir {{dir}}'
  lychgate conform --list --level 1
  lychgate conform --level 0 -- node my_adapter.mjs

A factory is called with path, prefix and fsync_frequency, and returns an object with the seven
methods add_task, remove_task, pending_tasks, add_dead_task, list_dead_tasks, find_dead_task and
remove_dead_tasks. Its attribute `claims` declares its capabilities. An adapter is a program in any
language that speaks the adapter protocol. Try `lychgate smoke` on it first. The protocol is in
{PAGE}

{CODES}"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_target_arguments(parser, BUILT_IN)
    parser.add_argument(
        "--level", metavar="N", type=int, action="append", default=[], help="run only this level"
    )
    parser.add_argument(
        "--case", metavar="ID", action="append", default=[], help="run only this case"
    )
    parser.add_argument(
        "--skip", metavar="ID=REASON", action="append", default=[], help="do not run this case"
    )
    parser.add_argument(
        "--capability",
        metavar="NAME=VALUE",
        action="append",
        default=[],
        help="override a capability that the backend declares",
    )
    parser.add_argument(
        "--seed", metavar="N", type=int, default=0, help="seed of all random choices (default: 0)"
    )
    parser.add_argument(
        "--budget",
        metavar="DURATION",
        type=duration,
        help="take larger samples while time is left, and start no case after this time",
    )
    parser.add_argument(
        "--expect", metavar="FILE", help="list of known failures, written by `lychgate expect`"
    )
    parser.add_argument(
        "--allow-unmeasured",
        action="store_true",
        help="do not fail if a capability cannot be measured on this machine",
    )
    parser.add_argument(
        "--quick", action="store_true", help="run a few representative cases for each guarantee"
    )
    parser.add_argument(
        "--jobs",
        metavar="N",
        type=positive,
        default=_processors(),
        help="run N cases at a time (default: one for each processor, here %(default)s)",
    )
    parser.add_argument(
        "--model",
        choices=VERDICT_MODELS,
        default=PORTABLE.name,
        help="try only what a power cut may do on this file system "
        "(default: everything that POSIX allows)",
    )
    parser.add_argument(
        "--server",
        metavar="COMMAND",
        help="start the store's server, and crash it too; the command has {dir}, and {socket} or "
        "{port}, which the backend finds in LYCHGATE_SOCKET and LYCHGATE_PORT",
    )
    parser.add_argument(
        "--server-setup", metavar="COMMAND", help="run this once to prepare an empty {dir}"
    )
    parser.add_argument(
        "--server-user", metavar="NAME", help="if you are root, run the server as this user"
    )
    parser.add_argument("--fail-fast", action="store_true", help="stop at the first failure")
    parser.add_argument(
        "--report", metavar="DIR", help="write reports to this directory: JSON, text, JUnit, HTML"
    )
    parser.add_argument(
        "--schedule",
        metavar="TEXT",
        default="",
        help="run only this schedule of a level 5 case",
    )
    parser.add_argument("--list", action="store_true", help="show the cases and the mutants")
    parser.add_argument(
        "--profile", choices=sorted(PROFILES), help="with --list: only the cases of this profile"
    )


def _processors() -> int:
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


def run(args: argparse.Namespace) -> int:
    if args.list:
        return listing.run(args)
    if args.profile:
        raise UserError("--profile works only with --list", ExitCode.USAGE)
    with errors_in_words(args.debug):
        spec = "" if args.adapter is not None else spec_of(args)
        with surroundings(spec):
            return _conform(args)


def _conform(args: argparse.Namespace) -> int:
    capabilities, options = capabilities_of(args.capability), _options(args)
    select(options)  # This reports an unknown name before anything is started.
    server = server_command(args.server, args.server_setup, args.server_user, args.start_limit)
    if server is None:
        if not args.case:
            _smoke(args, options)
        return _report(args, load(args, capabilities), options)
    with on_server(server, lambda: load(args, capabilities)) as target:
        if not args.case:
            _smoke(args, options)
        return _report(args, target, options)


def _report(args: argparse.Namespace, target: Target, options: Options) -> int:
    total = len(select(replace(options, profile=target.capabilities.profile)))
    with Progress("conform", total, "cases") as progress:
        report = run_cases(target, options, shown_by(progress))
    if args.report:
        _write(report, Path(args.report))
    if args.json:
        print_json(as_json(report))
    else:
        print(as_text(report, debug=args.debug))
    if not report.complete:
        raise KeyboardInterrupt
    return int(report.exit_code)


def _smoke(args: argparse.Namespace, options: Options) -> None:
    """End the run if the adapter breaks the protocol, before a case blames the backend."""
    command = adapter_command(args)
    if command is None:
        return
    for it in smoke(command, options.call_limit_s, options.path).outcomes:
        if it.verdict == ADAPTER:
            raise AdapterError(f"the adapter breaks the protocol: {it.message}", it.stderr)


def _options(args: argparse.Namespace) -> Options:
    skip = {}
    for text in args.skip:
        case_id, equals, reason = text.partition("=")
        if not reason.strip():
            raise UsageError(f"--skip takes a case and the reason: --skip {case_id}=REASON")
        skip[known_case(case_id)] = reason.strip()
    if args.schedule:
        _check_schedule(args)
    expected = {} if args.expect is None else read_expected(Path(args.expect))
    return Options(
        levels=tuple(args.level),
        case_ids=tuple(map(known_case, args.case)),
        skip=skip,
        seed=args.seed,
        path=writable_path(args.path),
        replay_options=replay_words(args),
        call_limit_s=args.call_limit,
        budget_s=args.budget,
        expected=expected,
        unmeasured_ok=args.allow_unmeasured,
        jobs=args.jobs,
        fail_fast=args.fail_fast,
        quick=args.quick,
        model=args.model,
        schedule=args.schedule,
        probe=not (args.case or args.level or args.quick or args.server),
    )


def _check_schedule(args: argparse.Namespace) -> None:
    """Raise UsageError unless there is one case of level 5 and a valid schedule."""
    if len(args.case) != 1 or not known_case(args.case[0]).startswith("L5-"):
        raise UsageError("--schedule needs exactly one --case of level 5")
    try:
        Schedule.of(args.schedule)
    except ValueError as error:
        raise UsageError(f"--schedule: {error}") from error


def _write(report: Report, directory: Path) -> None:
    """Write the report in its four forms, to files that are named after the backend."""
    base = Path(report.command[-1]).name if report.command else report.backend
    name = re.sub(r"[^A-Za-z0-9._-]+", "-", f"conform-{base}")
    contents = {
        ".json": json.dumps(as_json(report), indent=2) + "\n",
        ".txt": as_text(report) + "\n",
        ".xml": as_junit(report),
        ".html": as_html(report),
    }
    try:
        directory.mkdir(parents=True, exist_ok=True)
        for suffix, content in contents.items():
            data = content.encode("utf-8", "backslashreplace")
            (directory / f"{name}{suffix}").write_bytes(data)
    except OSError as error:
        raise UserError(f"the report cannot be written: {error}", ExitCode.FAULT) from error
    print(f"report: {directory / name}.json, .txt, .xml, .html", file=sys.stderr)
