"""`lychgate mutate My.tla My.cfg`: break a specification in many small ways. Who notices?

This command asks, of any specification: is every mutant noticed by some property? A mutant that
no property notices is a survivor. It shows behaviour that the properties say nothing about, most
often something that should happen and no longer does. Each survivor deserves a property, or a
written reason why it makes no difference:

    [[survivor]]                                  # in survivors.toml, next to the module
    mutant = "guard LockTry: held = {} -> TRUE"   # as in the --json report; * stands for any text
    module = "Lock"                               # if only there
    reason = "…"                                  # one for several mutants, if they are a list

    [models]                                      # what to try if no configuration is named
    Lock = "Lock.cfg LockLive.cfg"

    [given]                                       # modules that it extends and that stay whole
    Lock = "FileSystem"

A mutant with the very state graph of the specification is equivalent, and no survivor: no property
could tell the two apart. That holds for the configuration that was run. So name several
(`My.tla A.cfg B.cfg`), which together take every action. A mutant is tried with each one until a
property notices it or a reason explains it. A mutant that none of them reaches is a survivor.

An abstract module says what others may do, so most of its survivors are steps that nobody misses
there. The modules that refine it do: `Abstract.tla Abstract.cfg Concrete.tla Concrete.cfg` tries a
mutant of the first module with the models of the second one, too.

The control run comes first: the specification as it is must pass.
"""

from __future__ import annotations

import argparse
import json
import re
import sys
import time
import tomllib
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from itertools import takewhile
from pathlib import Path
from typing import Any

from lychgate_tools.check import switches
from lychgate_tools.check.models import TlcLimits, default_jobs, in_parallel
from lychgate_tools.check.mutants import Mutation, mutants, text_at
from lychgate_tools.check.options import duration, memory, positive
from lychgate_tools.check.spec_dir import read, read_modules
from lychgate_tools.tlc import cfg, helper, sany, toolchain
from lychgate_tools.tlc.runner import Runner, TlcTask
from lychgate_tools.ui import ExitCode, Progress, UserError, colour, print_json, seconds, table

EXAMPLE = """lychgate mutate My.tla My.cfg Live.cfg
  lychgate mutate My.tla --only Send --budget 2m"""
REASONS = "survivors.toml"
_LIVE = ("$WF", "$SF", "<>", "~>", "\\leadsto")
_PATIENCE, _PATIENCE_MIN_S = 5.0, 30.0  # a mutant may take so many times as long as the control
_ALIKE = ("same", "unreached")
_GLANCE = 100  # states of its own, after which the written reason of a mutant is believed
_SHOWN = 90  # columns of a mutant's name
_NO_HELPER = (
    "the helper that tries many mutants at once cannot be compiled with this Java and this TLC, "
    "so TLC runs once for each mutant. A JDK (on Debian: default-jdk-headless) is much faster."
)


@dataclass(frozen=True)
class Pass:
    """One way to try mutants: modules by name, the root module, a configuration, what it checks."""

    modules: dict[str, str]
    root: str
    config: cfg.Config
    names: tuple[str, ...]  # the properties
    live: bool  # whether they are liveness properties, which need a run for each mutant
    deadlock: bool
    limits: TlcLimits

    def task(self, timeout_s: float | None, mutant: Mutation | None = None) -> TlcTask:
        """Without symmetry and view: they merge states, and a mutant need not respect that."""
        config = self.config.without("SYMMETRY", "VIEW", *cfg.NEWER)
        return TlcTask(
            modules=mutant.applied(self.modules) if mutant else self.modules,
            root=self.root,
            config=config.checking(frozenset(self.names)),
            liveness=self.live,
            deadlock=self.deadlock and self.config.names("CHECK_DEADLOCK") != ("FALSE",),
            memory=self.limits.memory,
            timeout_s=timeout_s,
            lenient=True,
        )


@dataclass
class Tried:
    """One mutant, and what each pass has made of it."""

    name: str
    place: str
    reason: str
    outcomes: set[str] = field(default_factory=set)  # as in `switches.outcomes`
    noticed_by: str = ""
    alike: set[cfg.Config] = field(default_factory=set)  # same graph and fairness: equally live
    late: bool = False  # some pass has ended before its turn

    @property
    def said(self) -> str:
        """What became of it: `noticed`, `equivalent`, `explained`, `survived`, `undecided`."""
        if "noticed" in self.outcomes:
            return "noticed"
        if self.late:
            return "undecided"
        if self.outcomes - {"unreached"} == {"same"} and not self.name.startswith("never"):
            return "equivalent"
        if self.reason:
            return "explained"
        return "undecided" if "endless" in self.outcomes else "survived"

    @property
    def settled(self) -> bool:
        return self.said in ("noticed", "explained") and bool(self.outcomes - {*_ALIKE})


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("module", metavar="MODULE.tla", help="the root module")
    parser.add_argument(
        "config",
        nargs="*",
        metavar="FILE.cfg",
        help="default: the one named like the module; after another MODULE.tla, its own",
    )
    parser.add_argument(
        "--only", action="append", metavar="NAME", help="break this definition only (repeatable)"
    )
    parser.add_argument(
        "--resume", metavar="FILE", help="skip the mutants that this --json report calls noticed"
    )
    parser.add_argument(
        "--states",
        type=positive,
        default=20_000,
        metavar="N",
        help="leave a mutant undecided after so many new states (default: 20000)",
    )
    parser.add_argument("--no-deadlock", action="store_true", help="a deadlock is no error")
    parser.add_argument(
        "--budget", type=duration, default=900.0, metavar="TIME", help="default: 15m"
    )
    parser.add_argument("--jobs", type=positive, metavar="N", help="Java processes at once")
    parser.add_argument("--memory", type=memory, default="1g", metavar="SIZE", help="of each")


def run(args: argparse.Namespace) -> int:
    path = Path(args.module)
    notes = _notes(path.parent)
    usual = [str(path.parent / word) for word in notes.get("models", {}).get(path.stem, "").split()]
    words = args.config or usual
    roots = [path, *(Path(word) for word in words if word.endswith(".tla"))]
    modules = read_modules([*roots, *(it for root in roots for it in root.parent.glob("*.tla"))])
    models = _models(path, words)
    earlier = _noticed_in(Path(args.resume)) if args.resume else {}
    started = time.monotonic()
    tools = toolchain.find()
    classes = helper.compiled(tools)
    if classes is None:
        print(f"lychgate: {_NO_HELPER}", file=sys.stderr)
    with Runner(tools) as runner, Progress("mutants", unit="mutants") as progress:
        parsed = {root: sany.parse(runner.tools, modules, root) for root in dict(models)}
        configs = [config for root, config in models if root == path.stem]
        behaviours = tuple(config.behaviour for config in configs)
        checked = tuple(name for config in configs for name in config.checked)
        found = [
            mutant
            for mutant in mutants(parsed[path.stem], modules, behaviours, checked)
            if mutant.operator != "garbage" and (not args.only or mutant.definition in args.only)
            if mutant.place.module not in notes.get("given", {}).get(path.stem, "").split()
        ]
        if not found:
            raise UserError(f"{path}: nothing to break there", ExitCode.USAGE)
        limits = TlcLimits(args.jobs or default_jobs("quick"), args.memory, None)
        passes = [
            Pass(modules, root, config, names, live, not args.no_deadlock, limits)
            for live in (False, True)
            for root, config in models
            for names in [tuple(it for it in config.checked if _is_live(parsed[root], it) == live)]
            if names or not live
        ]
        tried = _untried(found, modules, notes, earlier)
        for one in passes:  # those with liveness last, since they cost most
            Passes(runner, classes, tried, args.states, started + args.budget, progress).run(one)
    report = _report(list(tried.values()), time.monotonic() - started) | tools.subject(path.parent)
    if args.json:
        print_json(report)
    else:
        _print(list(tried.values()), report, tools.subject_line(path.parent))
    return int(report["exit_code"])


def _models(path: Path, words: Sequence[str]) -> list[tuple[str, cfg.Config]]:
    """Root module and configuration of each model, in the order of the command line."""
    models: list[tuple[str, cfg.Config]] = []
    root = path.stem
    for word in words:
        if word.endswith(".tla"):
            root = Path(word).stem
        else:
            models.append((root, cfg.parse(read(Path(word)))))
    if path.stem not in dict(models):
        models.insert(0, (path.stem, cfg.parse(read(path.with_suffix(".cfg")))))
    return models


def _is_live(parsed: sany.Parsed, name: str) -> bool:
    """Whether a property says that something happens at last."""
    bodies = (parsed.definitions[uid].body for uid in parsed.reachable(name))
    return any(node.name in _LIVE for body in bodies for node in body.walk())


@dataclass(frozen=True)
class Passes:
    """Passes one after another, each with the mutants that nothing has noticed or explained yet."""

    runner: Runner
    helper: Path | None  # the compiled classes of LychgateSwitch.java
    tried: dict[Mutation, Tried]
    states: int  # that a mutant may have and the specification has not
    deadline: float
    progress: Progress

    def run(self, one: Pass) -> None:
        """One pass, a share of the mutants in each Java process."""
        todo = [
            mutant
            for mutant, it in self.tried.items()
            if not it.settled
            and (one.config not in it.alike if one.live else mutant.operator != "unfair")
        ]
        left = set(todo)

        def share(mine: Sequence[Mutation]) -> None:
            for mutant, outcome, by in (self._liveness if one.live else self._safety)(one, mine):
                left.remove(mutant)
                self.tried[mutant].outcomes.add(outcome)
                self.tried[mutant].noticed_by = by
                if outcome in _ALIKE:
                    self.tried[mutant].alike.add(one.config)

        def tick() -> None:
            self.progress.update(len(todo) - len(left), "")

        if todo and time.monotonic() < self.deadline:
            jobs = min(one.limits.jobs, len(todo))
            self.progress.total = len(todo)
            in_parallel(share, [todo[at::jobs] for at in range(jobs)], jobs, self.runner, tick)
        for mutant in left:
            self.tried[mutant].late = True

    def _safety(self, one: Pass, mine: Sequence[Mutation]) -> Iterator[tuple[Mutation, str, str]]:
        task = one.task(self.deadline - time.monotonic())
        states = {it: _GLANCE if self.tried[it].reason else self.states for it in mine}
        if self.helper is None:
            results = switches.outcomes_by_tlc(self.runner, task, states)
        else:
            results = switches.outcomes(self.runner, self.helper, task, states)
        with closing(results):
            if next(results, None) == (None, "same", ""):
                yield from ((mutant, outcome, by) for mutant, outcome, by in results if mutant)
            elif time.monotonic() < self.deadline:
                self._control(one)
                raise UserError(
                    f"{one.root} holds, but TLC fails with the mutants in it: "
                    "give it more --memory, or choose definitions with --only"
                )

    def _liveness(self, one: Pass, mine: Sequence[Mutation]) -> Iterator[tuple[Mutation, str, str]]:
        patience_s = max(_PATIENCE_MIN_S, _PATIENCE * self._control(one))
        for mutant in takewhile(lambda _: time.monotonic() < self.deadline, mine):
            verdict = self.runner.run(one.task(patience_s, mutant)).verdict
            if verdict.outcome == "violates" or verdict.kind == "evaluation":
                yield mutant, "noticed", verdict.violated or verdict.kind or " or ".join(one.names)
            else:
                yield mutant, "differs" if verdict.outcome == "ok" else "endless", ""

    def _control(self, one: Pass) -> float:
        """Plain TLC on the specification as it is. Returns the seconds that it took."""
        run = self.runner.run(one.task(None))
        if run.verdict.outcome != "ok":
            said = f"{run.verdict.said} ({run.verdict.detail})"
            other = ", or pass --no-deadlock" * (run.verdict.violated == "Deadlock")
            raise UserError(f"{one.root} as it is: {said}: fix that first{other}", ExitCode.SHORT)
        return run.seconds


def _untried(
    found: Sequence[Mutation],
    modules: dict[str, str],
    notes: dict[str, Any],
    earlier: dict[str, str],
) -> dict[Mutation, Tried]:
    """Each mutant with its written reason, and with what has noticed it in an earlier run."""
    reasons = _reasons(notes)
    tried = {}
    for mutant in found:
        name = _name(mutant, modules)
        fit = (why for known, why in reasons if known.fullmatch(f"{mutant.place.module} {name}"))
        outcomes = {"noticed"} if name in earlier else set()
        place, reason = str(mutant.place), next(fit, "")
        tried[mutant] = Tried(name, place, reason, outcomes, earlier.get(name, ""))
    return tried


def _noticed_in(report: Path) -> dict[str, str]:
    """By name, what has noticed the mutants of a report. All mutants of that name must be."""
    try:
        rows = json.loads(read(report))["mutants"]
        others = {row["mutant"] for row in rows if row["outcome"] != "noticed"}
        return {row["mutant"]: row["noticed_by"] for row in rows if row["mutant"] not in others}
    except (ValueError, KeyError, TypeError) as error:
        raise UserError(f"{report} is no report of mutate --json", ExitCode.USAGE) from error


def _name(mutant: Mutation, modules: dict[str, str]) -> str:
    """What was done, without line numbers: a reason must still fit when the module grows."""
    before = " ".join(text_at(modules, mutant.place).split())
    return f"{mutant.operator} {mutant.definition}: {before} -> {mutant.text}"


def _notes(directory: Path) -> dict[str, Any]:
    """The file of reasons. Its table `models` has the usual configurations of a module."""
    path = directory / REASONS
    try:
        return tomllib.loads(read(path)) if path.exists() else {}
    except tomllib.TOMLDecodeError as error:
        raise UserError(f"{path}: {error}") from error


def _reasons(notes: dict[str, Any]) -> list[tuple[re.Pattern[str], str]]:
    """Pattern of `module mutant`, and the reason."""
    found = []
    for entry in notes.get("survivor", []):
        if not {"mutant", "reason"} <= entry.keys() <= {"mutant", "reason", "module"}:
            raise UserError(f"{REASONS}: {entry}: mutant and reason, perhaps module")
        for mutant in [entry["mutant"]] if isinstance(entry["mutant"], str) else entry["mutant"]:
            name = f"{entry.get('module', '*')} {mutant}"
            found.append((re.compile(".*".join(map(re.escape, name.split("*")))), entry["reason"]))
    return found


def _report(tried: Sequence[Tried], took_s: float) -> dict[str, Any]:
    said = {one.said for one in tried}
    code = ExitCode.INCONCLUSIVE if "undecided" in said else ExitCode.OK
    if "survived" in said:
        code = ExitCode.SHORT
    return {
        "schema": "lychgate-mutate-1",
        "exit_code": int(code),
        "seconds": round(took_s, 1),
        "not_tried": sum(one.late and one.said == "undecided" for one in tried),
        "mutants": [
            {
                "mutant": one.name,
                "place": one.place,
                "outcome": one.said,
                "noticed_by": one.noticed_by,
                "reached": one.outcomes != {"unreached"},
                "reason": one.reason,
            }
            for one in tried
        ],
    }


def _print(tried: Sequence[Tried], report: dict[str, Any], subject: str) -> None:
    """The survivors first: they are what the command is for."""
    for said, head in ("survived", "no property notices"), ("undecided", "the search did not end"):
        shown = [one for one in tried if one.said == said and not one.late]
        if shown:
            print(table(("place", head), [(one.place, one.name[:_SHOWN]) for one in shown]) + "\n")
    kinds = ("noticed", "equivalent", "explained", "survived", "undecided")
    counts = {kind: sum(one.said == kind for one in tried) for kind in kinds}
    told = ", ".join(f"{count} {kind}" for kind, count in counts.items() if count)
    print(subject)
    print(f"{len(tried)} mutants in {seconds(report['seconds'])}: {told}")
    if report["not_tried"]:
        late = report["not_tried"]
        why = "the budget or the memory ended first"
        print(colour(f"{late} were not tried with every configuration: {why}", "note"))
    if counts["survived"]:
        print(f"for each survivor: a property that notices it, or a reason in {REASONS}")
    elif report["exit_code"] == ExitCode.OK:
        print(colour("no unexplained survivor is left", "good"))
