"""`lychgate mutate` breaks a specification in many small ways, and sees which properties notice.

A mutant that no property notices is a survivor. It shows behaviour that the properties say nothing
about. Each survivor deserves a property, or an entry in survivors.toml (see `survivors`).

The control runs come first: TLC checks each model as it is, and the command says how long the rest
will take. Then each mutant is tried with one model after another, until a property notices it or an
entry explains it. docs/mutate.md is the page for users.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import sys
import time
import zipfile
import zlib
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from itertools import takewhile
from pathlib import Path
from typing import Any

from lychgate_tools.check import control, survivors, switches
from lychgate_tools.check.control import ControlRun
from lychgate_tools.check.models import TlcLimits, default_jobs, in_parallel
from lychgate_tools.check.mutants import Mutation, mutants, text_at
from lychgate_tools.check.spec_dir import read, read_modules
from lychgate_tools.check.survivors import Review, SurvivorsFile
from lychgate_tools.options import duration, memory, positive
from lychgate_tools.tlc import cfg, helper, sany, toolchain
from lychgate_tools.tlc.runner import Runner, TlcTask
from lychgate_tools.ui import (
    ExitCode,
    Progress,
    UserError,
    colour,
    counted,
    print_json,
    seconds,
    table,
)

EXAMPLE = """lychgate mutate My.tla My.cfg Live.cfg
  lychgate mutate My.tla --only Send --budget 2m
  lychgate mutate My.tla --library tlapm/library --library CommunityModules.jar"""
_OUTCOMES = ("noticed", "same graph", "equivalent", "gap", "unreviewed", "survived", "undecided")
_PLUSCAL = re.compile(r"--(fair\s+)?algorithm\b")
_CONTROL_SHARE, _CONTROL_MIN_S = 0.1, 20.0  # A model is too large if it needs more of the budget.
_HEADS = {
    "gap": "known gap",
    "unreviewed": "nobody has reviewed",
    "undecided": "the search did not end",
    "survived": "no property notices",
}
_LIVE = ("$WF", "$SF", "<>", "~>", "\\leadsto")
_PATIENCE, _PATIENCE_MIN_S = 5.0, 30.0  # A mutant may take 5 times as long as the control run.
_ALIKE = ("same", "unreached")  # With these outcomes, a mutant has the graph of the original.
_GLANCE = 100  # The search of a mutant that has a written reason ends after this many new states.
_SHOWN = 90  # A mutant's name gets this many columns.
_NO_HELPER = (
    "the helper that tries many mutants at once cannot be compiled with this Java and this TLC, "
    "so TLC runs once for each mutant. A JDK (on Debian: default-jdk-headless) is much faster."
)


@dataclass(frozen=True)
class MutatedModel:
    """Holds a root module with a configuration, and all the modules that TLC may need for them."""

    modules: dict[str, str]
    root: str
    config: cfg.Config
    deadlock: bool
    limits: TlcLimits

    def task(
        self, names: Sequence[str], timeout_s: float, mutant: Mutation | None = None
    ) -> TlcTask:
        """Return a task that checks `names`, without symmetry and views, which a bug may break."""
        config = self.config.without("SYMMETRY", "VIEW", *cfg.NEWER)
        return TlcTask(
            modules=mutant.applied(self.modules) if mutant else self.modules,
            root=self.root,
            config=config.checking(frozenset(names)),
            deadlock=self.deadlock and self.config.names("CHECK_DEADLOCK") != ("FALSE",),
            memory=self.limits.memory,
            timeout_s=timeout_s,
            lenient=True,
        )


@dataclass(frozen=True)
class Pass:
    """A pass tries the mutants with the safety properties of a model, or with its other ones."""

    model: MutatedModel
    control: ControlRun
    names: tuple[str, ...]  # These are the properties.
    live: bool  # This says whether they are liveness properties, which need a run for each mutant.


@dataclass
class Tried:
    """Holds one mutant with its outcomes so far."""

    name: str
    place: str
    review: Review | None
    # These are the outcomes of the passes (see `switches.outcomes`).
    outcomes: set[str] = field(default_factory=set)
    noticed_by: str = ""
    # In these models the mutant has the original's graph, so their liveness passes skip it.
    alike: set[cfg.Config] = field(default_factory=set)
    late: bool = False  # Some pass ran out of time or memory before it got to this mutant.

    @property
    def is_explained(self) -> bool:
        return self.review is not None and self.review.kind != "unreviewed"

    @property
    def said(self) -> str:
        """Return what has become of the mutant, which is one of `_OUTCOMES`."""
        if "noticed" in self.outcomes:
            return "noticed"
        if self.late:
            return "undecided"
        is_same = self.outcomes - {"unreached"} == {"same"} and not self.name.startswith("never")
        if is_same and not self.is_explained:
            return "same graph"
        if self.review:
            return self.review.kind
        return "undecided" if "endless" in self.outcomes else "survived"

    @property
    def settled(self) -> bool:
        """Return True if the mutant is noticed, or differs and is explained. Passes skip it."""
        differs = bool(self.outcomes - {*_ALIKE})
        return "noticed" in self.outcomes or (self.is_explained and differs)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("module", metavar="MODULE.tla", help="the module to mutate")
    parser.add_argument(
        "config",
        nargs="*",
        metavar="FILE.cfg",
        help="try the mutants with these configurations (default: those that survivors.toml "
        "names, or MODULE.cfg); those after a further .tla file belong to that module",
    )
    parser.add_argument(
        "--library",
        action="append",
        default=[],
        metavar="PATH",
        help="a directory or jar with further modules, such as TLAPS.tla (repeatable)",
    )
    parser.add_argument(
        "--only", action="append", metavar="NAME", help="mutate only this definition (repeatable)"
    )
    parser.add_argument(
        "--resume",
        metavar="FILE",
        help="skip the mutants that were noticed in the run that printed FILE with --json",
    )
    parser.add_argument(
        "--states",
        type=positive,
        default=20_000,
        metavar="N",
        help="leave a mutant undecided after N states that the original lacks (default: 20000)",
    )
    parser.add_argument(
        "--no-deadlock", action="store_true", help="do not count a deadlock as an error"
    )
    parser.add_argument(
        "--budget",
        type=duration,
        default=900.0,
        metavar="DURATION",
        help="stop trying mutants after this time (default: 15m)",
    )
    parser.add_argument("--jobs", type=positive, metavar="N", help="run N Java processes at once")
    parser.add_argument(
        "--memory",
        type=memory,
        default="1g",
        metavar="SIZE",
        help="give each process this much Java heap (default: 1g)",
    )


def run(args: argparse.Namespace) -> int:
    path = Path(args.module)
    notes = survivors.load(path.parent)
    usual = [str(path.parent / word) for word in notes.models.get(path.stem, "").split()]
    words = args.config or usual
    roots = [path, *(Path(word) for word in words if word.endswith(".tla"))]
    own = read_modules([*roots, *(it for root in roots for it in root.parent.glob("*.tla"))])
    # SANY counts columns in this way.
    own = {name: source.expandtabs() for name, source in own.items()}
    modules = _libraries(args.library) | own
    limits = TlcLimits(args.jobs or default_jobs("quick"), args.memory, None)
    models = [
        MutatedModel(modules, root, config, not args.no_deadlock, limits)
        for root, config in _configurations(path, words)
    ]
    earlier = _noticed_in(Path(args.resume)) if args.resume else {}
    started = time.monotonic()
    tools = toolchain.find()
    classes = helper.compiled(tools)
    if classes is None:
        print(f"lychgate: {_NO_HELPER}", file=sys.stderr)
    with Runner(tools) as runner, Progress("mutants", unit="mutants") as progress:
        parsed = {root: _parse(tools, modules, root) for root in {it.root for it in models}}
        passes = _passes(runner, models, parsed, args.budget)
        # survivors.toml may declare modules as given, and those are not mutated.
        given = notes.given.get(path.stem, "").split()
        mutable = {name: source for name, source in own.items() if name not in given}
        found = _mutants(parsed[path.stem], mutable, passes, path.stem)
        found = [mutant for mutant in found if not args.only or mutant.definition in args.only]
        if not found:
            advice = ". Check the names after --only" if args.only else ""
            raise UserError(f"{path} has nothing to mutate{advice}", ExitCode.USAGE)
        tried = _untried(found, modules, notes, earlier)
        left = sum(not it.settled for it in tried.values())
        estimate_s = time.monotonic() - started + _estimate_s(passes, left, classes is not None)
        progress.message(_forecast(passes, left, estimate_s, args.budget))
        for one in passes:
            Passes(runner, classes, tried, args.states, started + args.budget, progress).run(one)
    report = _report(list(tried.values()), passes) | tools.subject(path.parent)
    report["seconds"] = round(time.monotonic() - started, 1)
    report["estimated_seconds"] = round(estimate_s, 1)
    mutated = {mutant.place.module for mutant in found}
    report["pluscal"] = sorted(name for name in mutated if _PLUSCAL.search(modules[name]))
    if args.json:
        print_json(report)
    else:
        _print(list(tried.values()), report, tools.subject_line(path.parent))
    return int(report["exit_code"])


def _libraries(paths: Sequence[str]) -> dict[str, str]:
    """Return the modules in these directories and jars, by name. The first of a name counts."""
    modules: dict[str, str] = {}
    for path in reversed(paths):
        if os.path.isdir(path):
            found = read_modules(Path(path).glob("*.tla"))
        else:
            found = _modules_in_jar(path)
        if not found:
            raise UserError(f"--library {path}: there is no .tla file in it", ExitCode.USAGE)
        modules |= found
    return modules


def _modules_in_jar(path: str) -> dict[str, str]:
    try:
        with zipfile.ZipFile(path) as jar:
            names = [name for name in jar.namelist() if name.endswith(".tla")]
            return {Path(name).stem: jar.read(name).decode(errors="replace") for name in names}
    except (OSError, zipfile.BadZipFile, zlib.error) as error:
        why = error.strerror if isinstance(error, OSError) else error
        raise UserError(
            f"--library {path}: it is neither a directory nor a readable jar ({why})",
            ExitCode.USAGE,
        ) from error


def _configurations(path: Path, words: Sequence[str]) -> list[tuple[str, cfg.Config]]:
    """Return the root module and configuration of each model, in the order of the command line."""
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


def _parse(tools: toolchain.Toolchain, modules: dict[str, str], root: str) -> sany.Parsed:
    try:
        return sany.parse(tools, modules, root)
    except UserError as error:
        if "Cannot find source file" not in error.message:
            raise
        advice = "Name its directory or jar with --library PATH"
        raise UserError(f"{error.message} {advice}", ExitCode.USAGE) from error


def _passes(
    runner: Runner, models: Sequence[MutatedModel], parsed: dict[str, sany.Parsed], budget_s: float
) -> list[Pass]:
    """Make the control runs, and return the passes. Liveness comes last, because it costs most."""
    timeout_s = max(_CONTROL_MIN_S, _CONTROL_SHARE * budget_s)
    safety, liveness = [], []
    for model in models:
        checked = model.config.checked
        timed = control.run(runner, model.task(checked, timeout_s))
        live = tuple(name for name in checked if _is_live(parsed[model.root], name))
        safety.append(Pass(model, timed, tuple(it for it in checked if it not in live), False))
        if live:
            liveness.append(Pass(model, timed, live, True))
    return safety + liveness


def _mutants(
    parsed: sany.Parsed, modules: dict[str, str], passes: Sequence[Pass], root: str
) -> list[Mutation]:
    """Return the mutants of the behaviours that the models of the root module have."""
    own = [one for one in passes if one.model.root == root]
    configs = [one.model.config for one in own]
    constants = " ".join(word for config in configs for word in config.names("CONSTANTS"))
    return mutants(
        parsed,
        modules,
        behaviours=tuple(config.behaviour for config in configs),
        properties=tuple(name for config in configs for name in config.checked),
        numbers=re.findall(r"(\w+) ?= ?\d+\b", constants),
        alike={pair for one in own for pair in one.control.alike},
    )


def _estimate_s(passes: Sequence[Pass], count: int, has_helper: bool) -> float:
    total_s = sum(
        it.control.estimate_s(count, live=it.live, has_helper=has_helper) for it in passes
    )
    return total_s / min(passes[0].model.limits.jobs, os.cpu_count() or 1)


def _forecast(passes: Sequence[Pass], count: int, estimate_s: float, budget_s: float) -> str:
    controls = [one.control for one in passes if not one.live]
    said = (
        f"Without a mutant, TLC checks {sum(it.states for it in controls):,} states in "
        f"{seconds(sum(it.seconds for it in controls))}. "
        f"The run with {count} mutants will take roughly {seconds(estimate_s)}."
    )
    if estimate_s > budget_s:
        said += (
            f" That exceeds the budget of {seconds(budget_s)}, so some will stay undecided. "
            "Choose smaller constants, name definitions with --only, or raise --budget."
        )
    return said


def _is_live(parsed: sany.Parsed, name: str) -> bool:
    """Return True for a liveness property, which says that something eventually happens."""
    bodies = (parsed.definitions[uid].body for uid in parsed.reachable(name))
    return any(node.name in _LIVE for body in bodies for node in body.walk())


@dataclass(frozen=True)
class Passes:
    """This class runs passes, each with the mutants that nothing has noticed or explained yet."""

    runner: Runner
    helper: Path | None  # These are the compiled classes of LychgateSwitch.java.
    tried: dict[Mutation, Tried]
    states: int  # A mutant may have this many states that the original does not have.
    deadline: float
    progress: Progress

    def run(self, one: Pass) -> None:
        """Run one pass, and give each Java process a share of the mutants."""
        todo = [
            mutant
            for mutant, it in self.tried.items()
            if not it.settled
            and (one.model.config not in it.alike if one.live else mutant.operator != "unfair")
        ]
        left = set(todo)

        def share(mine: Sequence[Mutation]) -> None:
            for mutant, outcome, by in (self._liveness if one.live else self._safety)(one, mine):
                left.remove(mutant)
                self.tried[mutant].outcomes.add(outcome)
                self.tried[mutant].noticed_by = by
                if outcome in _ALIKE:
                    self.tried[mutant].alike.add(one.model.config)

        def tick() -> None:
            self.progress.update(len(todo) - len(left), "")

        if todo and time.monotonic() < self.deadline:
            jobs = min(one.model.limits.jobs, len(todo))
            self.progress.total = len(todo)
            in_parallel(share, [todo[at::jobs] for at in range(jobs)], jobs, self.runner, tick)
        for mutant in left:
            self.tried[mutant].late = True

    def _safety(self, one: Pass, mine: Sequence[Mutation]) -> Iterator[tuple[Mutation, str, str]]:
        task = one.model.task(one.names, self.deadline - time.monotonic())
        states = {it: _GLANCE if self.tried[it].is_explained else self.states for it in mine}
        if self.helper is None:
            results = switches.outcomes_by_tlc(self.runner, task, states)
        else:
            results = switches.outcomes(self.runner, self.helper, task, states)
        with closing(results):
            # The first result is that of no mutant at all, which must behave like the original.
            if next(results, None) == (None, "same", ""):
                yield from ((mutant, outcome, by) for mutant, outcome, by in results if mutant)
            elif time.monotonic() < self.deadline:
                raise UserError(
                    f"{one.model.root} holds, but TLC fails when the mutants are added to it. "
                    "Give it more --memory, or choose definitions with --only"
                )

    def _liveness(self, one: Pass, mine: Sequence[Mutation]) -> Iterator[tuple[Mutation, str, str]]:
        patience_s = max(_PATIENCE_MIN_S, _PATIENCE * one.control.seconds)
        for mutant in takewhile(lambda _: time.monotonic() < self.deadline, mine):
            timeout_s = min(patience_s, self.deadline - time.monotonic())
            verdict = self.runner.run(one.model.task(one.names, timeout_s, mutant)).verdict
            if verdict.outcome == "violates" or verdict.kind == "evaluation":
                yield mutant, "noticed", verdict.violated or verdict.kind or " or ".join(one.names)
            elif verdict.outcome == "ok" or time.monotonic() < self.deadline:
                yield mutant, "differs" if verdict.outcome == "ok" else "endless", ""


def _untried(
    found: Sequence[Mutation],
    modules: dict[str, str],
    notes: SurvivorsFile,
    earlier: dict[str, str],
) -> dict[Mutation, Tried]:
    """Return each mutant with its written reason, and with its result from an earlier run."""
    tried = {}
    for mutant in found:
        name = _name(mutant, modules)
        outcomes = {"noticed"} if name in earlier else set()
        review = notes.review(mutant.place.module, name)
        tried[mutant] = Tried(name, str(mutant.place), review, outcomes, earlier.get(name, ""))
    return tried


def _noticed_in(report: Path) -> dict[str, str]:
    """Return the property that has noticed each mutant of a report, by the mutant's name.

    Several mutants can have one name. The name is left out unless all of them were noticed.
    """
    try:
        rows = json.loads(read(report))["mutants"]
        others = {row["mutant"] for row in rows if row["outcome"] != "noticed"}
        return {row["mutant"]: row["noticed_by"] for row in rows if row["mutant"] not in others}
    except (ValueError, KeyError, TypeError) as error:
        message = f"{report} is not a report of `lychgate mutate` with --json"
        raise UserError(message, ExitCode.USAGE) from error


def _name(mutant: Mutation, modules: dict[str, str]) -> str:
    """Name a mutant without line numbers, so that its reason still fits when the module grows."""
    before = " ".join(text_at(modules, mutant.place).split())
    return f"{mutant.operator} {mutant.definition}: {before} -> {mutant.text}"


def _report(tried: Sequence[Tried], passes: Sequence[Pass]) -> dict[str, Any]:
    counts = {kind: sum(one.said == kind for one in tried) for kind in _OUTCOMES}
    code = ExitCode.INCONCLUSIVE if counts["undecided"] or counts["unreviewed"] else ExitCode.OK
    if counts["survived"]:
        code = ExitCode.SHORT
    noticing = {word for one in tried for word in one.noticed_by.split()}
    return {
        "schema": "lychgate-mutate-2",
        "exit_code": int(code),
        "states": sum(one.control.states for one in passes if not one.live),
        "counts": counts,
        "not_tried": sum(one.late and one.said == "undecided" for one in tried),
        "idle_properties": sorted({name for one in passes for name in one.names} - noticing),
        "mutants": [
            {
                "mutant": one.name,
                "place": one.place,
                "outcome": one.said,
                "noticed_by": one.noticed_by,
                "reached": one.outcomes != {"unreached"},
                "reason": one.review.reason if one.review else "",
            }
            for one in tried
        ],
    }


def _print(tried: Sequence[Tried], report: dict[str, Any], subject: str) -> None:
    """Print the mutants that need attention, and then the counts."""
    for said, head in _HEADS.items():
        shown = [one for one in tried if one.said == said and not one.late]
        if shown:
            print(table(("place", head), [(one.place, one.name[:_SHOWN]) for one in shown]) + "\n")
    for module in report["pluscal"]:
        print(f"{module} has a PlusCal algorithm. Names and line numbers refer to its translation.")
    counts = report["counts"]
    told = ", ".join(f"{count} {kind}" for kind, count in counts.items() if count)
    print(subject)
    print(f"{counted(len(tried), 'mutant')} in {seconds(report['seconds'])}: {told}")
    if late := report["not_tried"]:
        why = "The budget or the memory ran out before every configuration had been tried"
        print(colour(f"{why} on {late} of them. Raise --budget or --memory.", "note"))
    if idle := report["idle_properties"]:
        print(f"These properties were never the first to notice a mutant: {', '.join(idle)}.")
    if counts["survived"]:
        print(f"Give each survivor a property that notices it, or an entry in {survivors.FILE}.")
    elif report["exit_code"] == ExitCode.OK:
        print(colour(f"Every survivor is explained. Known gaps: {counts['gap']}.", "good"))
