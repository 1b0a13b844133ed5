"""`lychgate mutate My.tla My.cfg`: break a specification in many small ways. Who notices?

`lychgate check --mutants` asks whether every property is violated by some mutant. This command asks
the opposite question, of any specification: is every mutant noticed by some property? A mutant that
no property notices is a survivor. It shows behaviour that the properties say nothing about, most
often something that should happen and no longer does. Each survivor deserves a property, or a
written reason why it makes no difference:

    [[survivor]]                                  # in survivors.toml, next to the module
    mutant = "guard LockTry: held = {} -> TRUE"   # as in the --json report; * stands for any text
    module = "Lock"                               # if only there
    reason = "…"                                  # one for several mutants, if they are a list

    [models]                                      # what to try if no configuration is named
    Lock = "Lock.cfg models/LockLive.cfg"

A mutant with the very state graph of the specification is equivalent, and no survivor: no property
could tell the two apart. That holds for the configuration that was run. So name several
(`My.tla A.cfg B.cfg`), which together take every action. A mutant is tried with each one until a
property notices it or a reason explains it. What none of them takes is printed as `never`.

An abstract module says what others may do, so most of its survivors are steps that nobody misses
there. The modules that refine it do: `Abstract.tla Abstract.cfg Concrete.tla Concrete.cfg` tries a
mutant of the first module with the models of the second one, too.

The control run comes first: the specification as it is must pass.
"""

from __future__ import annotations

import argparse
import contextlib
import hashlib
import re
import tempfile
import time
import tomllib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from lychgate_tools.check.models import Limits, default_jobs, in_parallel
from lychgate_tools.check.mutants import Mutant, mutants, text_at
from lychgate_tools.check.options import duration, memory, positive
from lychgate_tools.check.spec_dir import read
from lychgate_tools.tlc import cfg, sany, toolchain
from lychgate_tools.tlc.output import Verdict
from lychgate_tools.tlc.runner import Runner, Task
from lychgate_tools.ui import ExitCode, Progress, UserError, colour, print_json, seconds, table

EXAMPLE = """lychgate mutate My.tla My.cfg Live.cfg
  lychgate mutate My.tla --only Send --budget 2m"""
REASONS = "survivors.toml"
_LIVE = ("$WF", "$SF", "<>", "~>", "\\leadsto")
_PATIENCE, _PATIENCE_MIN_S = 5.0, 30.0  # a mutant may take so many times as long as the control
_LOOP = re.compile(rb"(-?\d+) -> \1\b")
_SETTLED = ("noticed", "explained")
_SHOWN = 90  # columns of a mutant's name


@dataclass(frozen=True)
class Pass:
    """One way to try mutants: modules by name, the root module, a configuration, what it checks."""

    modules: dict[str, str]
    root: str
    config: cfg.Config
    names: tuple[str, ...]  # the properties
    live: bool  # whether they are liveness properties, which need a process for each run
    deadlock: bool
    limits: Limits

    def task(self, graph: str, mutant: Mutant | None = None) -> Task:
        """Without liveness TLC writes the state graph to `graph`."""
        return Task(
            modules=mutant.applied(self.modules) if mutant else self.modules,
            root=self.root,
            config=self.config.checking(frozenset(self.names)),
            liveness=self.live,
            deadlock=self.deadlock,
            coverage=False,
            memory=self.limits.memory,
            timeout_s=self.limits.timeout_s,
            lenient=True,
            extra=() if self.live else ("-dump", "dot,actionlabels", graph),
        )


@dataclass(frozen=True)
class Tried:
    name: str
    place: str
    verdict: Verdict
    same: bool  # the state graph is that of the control
    reason: str

    @property
    def said(self) -> str:
        """What became of it: `noticed`, `equivalent`, `explained`, `survived`, `undecided`."""
        if self.verdict.outcome == "violates" or self.verdict.kind == "evaluation":
            return "noticed"
        if self.verdict.outcome != "ok":
            return "undecided"
        if self.same and not self.name.startswith("never"):
            return "equivalent"
        return "explained" if self.reason else "survived"

    def after(self, earlier: Tried | None) -> Tried:
        """This result together with those of the passes before it."""
        if earlier is None or self.said == "noticed":
            return self
        verdict = self.verdict if earlier.verdict.outcome == "ok" else earlier.verdict
        return replace(self, verdict=verdict, same=self.same and earlier.same)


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
    parser.add_argument("--no-deadlock", action="store_true", help="a deadlock is no error")
    parser.add_argument(
        "--budget", type=duration, default=900.0, metavar="TIME", help="default: 15m"
    )
    parser.add_argument("--jobs", type=positive, metavar="N", help="Java processes at once")
    parser.add_argument("--memory", type=memory, default="1g", metavar="SIZE", help="of each")


def run(args: argparse.Namespace) -> int:
    path = Path(args.module)
    modules = {one.stem: read(one) for one in {*path.parent.glob("*.tla"), path}}
    notes = _notes(path.parent)
    usual = [str(path.parent / word) for word in notes.get("models", {}).get(path.stem, "").split()]
    models = _models(path, args.config or usual)
    started = time.monotonic()
    with Runner(toolchain.find()) as runner, Progress("mutants", unit="mutants") as progress:
        parsed = {root: sany.parse(runner.tools, modules, root) for root in dict(models)}
        configs = [config for root, config in models if root == path.stem]
        behaviours = tuple(config.behaviour for config in configs)
        checked = tuple(name for config in configs for name in config.checked)
        found = [
            mutant
            for mutant in mutants(parsed[path.stem], modules, behaviours, checked)
            if mutant.operator != "garbage" and (not args.only or mutant.definition in args.only)
        ]
        if not found:
            raise UserError(f"{path}: nothing to break there", ExitCode.USAGE)
        limits = Limits(args.jobs or default_jobs("quick"), args.memory, None)
        passes = [
            Pass(modules, root, config, names, live, not args.no_deadlock, limits)
            for live in (False, True)
            for root, config in models
            for names in [tuple(it for it in config.checked if _is_live(parsed[root], it) == live)]
            if names or not live
        ]
        trial = Trial(runner, passes, _reasons(notes), started + args.budget, progress)
        tried, late = trial.all(found)
    report = _report(tried, late, time.monotonic() - started)
    if args.json:
        print_json(report)
    else:
        _print(tried, report)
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
class Trial:
    """Passes one after another, each with the mutants that nothing has noticed or explained yet."""

    runner: Runner
    passes: Sequence[Pass]  # those with liveness last, since they cost most
    reasons: Sequence[tuple[re.Pattern[str], str]]
    deadline: float
    progress: Progress

    def all(self, found: Sequence[Mutant]) -> tuple[list[Tried], int]:
        """What became of each mutant, and how many the deadline kept from some pass."""
        tried: dict[Mutant, Tried] = {}
        late: set[Mutant] = set()
        alike: dict[cfg.Config, set[Mutant]] = {}  # same graph and fairness: equally live
        for one in self.passes:
            left = [it for it in found if it not in tried or tried[it].said not in _SETTLED]
            todo = [it for it in left if not (one.live and it in alike.get(one.config, ()))]
            now = self._try(one, todo) if time.monotonic() < self.deadline else {}
            late |= set(todo) - now.keys()
            tried |= {mutant: result.after(tried.get(mutant)) for mutant, result in now.items()}
            if not one.live:
                alike[one.config] = {mutant for mutant, result in now.items() if result.same}
        return [tried[mutant] for mutant in found if mutant in tried], len(late)

    def _try(self, one: Pass, todo: Sequence[Mutant]) -> dict[Mutant, Tried]:
        """Each of these mutants in one pass, a share of them in each Java process."""
        results: dict[Mutant, Tried] = {}
        one, control = self._control(one)

        def share(mine: Sequence[Mutant]) -> None:
            with _place() as graph:
                tasks = (one.task(graph, it) for it in mine if time.monotonic() < self.deadline)
                for mutant, run in zip(mine, self.runner.run_series(tasks), strict=False):
                    fair = mutant.operator != "unfair"
                    same = fair and run.verdict.outcome == "ok" and _digest(graph) == control
                    name = _name(mutant, one.modules)
                    known = f"{mutant.place.module} {name}"
                    fit = (why for pattern, why in self.reasons if pattern.fullmatch(known))
                    place, reason = str(mutant.place), next(fit, "")
                    results[mutant] = Tried(name, place, run.verdict, same, reason)

        jobs = one.limits.jobs
        shares = [todo[start::jobs] for start in range(jobs)]
        self.progress.total = len(todo)
        in_parallel(
            share, shares, jobs, self.runner, lambda: self.progress.update(len(results), "")
        )
        return results

    def _control(self, one: Pass) -> tuple[Pass, str]:
        """The specification as it is: how long its mutants may take, and its state graph."""
        with _place() as graph:
            run = self.runner.run(one.task(graph))
            if run.verdict.outcome != "ok":
                said = f"{run.verdict.said} ({run.verdict.detail})"
                raise UserError(f"{one.root} as it is: {said}: fix that first", ExitCode.SHORT)
            patience = max(_PATIENCE_MIN_S, _PATIENCE * run.seconds)
            return replace(one, limits=replace(one.limits, timeout_s=patience)), _digest(graph)


@contextlib.contextmanager
def _place() -> Iterator[str]:
    """Where TLC may write a state graph."""
    with tempfile.TemporaryDirectory(prefix="lychgate-mutate-") as place:
        yield f"{place}/graph"


def _digest(graph: str) -> str:
    """Tells state graphs apart: TLC writes equal ones in the same order. Neither steps that change
    nothing nor second ways to a state count. A pass with liveness writes no graph."""
    digest = hashlib.sha256()
    with contextlib.suppress(FileNotFoundError), Path(f"{graph}.dot").open("rb") as lines:
        for line in dict.fromkeys(lines):
            if _LOOP.match(line) is None:
                digest.update(line)
    return digest.hexdigest()


def _name(mutant: Mutant, modules: dict[str, str]) -> str:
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


def _report(tried: Sequence[Tried], left: int, took_s: float) -> dict[str, Any]:
    said = {one.said for one in tried}
    code = ExitCode.INCONCLUSIVE if left or "undecided" in said else ExitCode.OK
    if "survived" in said:
        code = ExitCode.SHORT
    return {
        "schema": "lychgate-mutate-1",
        "exit_code": int(code),
        "seconds": round(took_s, 1),
        "not_tried": left,
        "mutants": [
            {
                "mutant": one.name,
                "place": one.place,
                "outcome": one.said,
                "noticed_by": one.verdict.violated,
                "reason": one.reason,
            }
            for one in tried
        ],
    }


def _print(tried: Sequence[Tried], report: dict[str, Any]) -> None:
    """The survivors first: they are what the command is for."""
    survivors = [one for one in tried if one.said == "survived"]
    if survivors:
        rows = [(one.place, one.name[:_SHOWN]) for one in survivors]
        print(table(("place", "no property notices"), rows))
        print()
    kinds = ("noticed", "equivalent", "explained", "survived", "undecided")
    counts = {kind: sum(one.said == kind for one in tried) for kind in kinds}
    told = ", ".join(f"{count} {kind}" for kind, count in counts.items() if count)
    print(f"{len(tried)} mutants in {seconds(report['seconds'])}: {told}")
    if report["not_tried"]:
        late = report["not_tried"]
        why = "the budget ended first"
        print(colour(f"{late} were not tried with every configuration: {why}", "note"))
    if survivors:
        print(f"for each survivor: a property that notices it, or a reason in {REASONS}")
    elif report["exit_code"] == ExitCode.OK:
        print(colour("no unexplained survivor is left", "good"))
