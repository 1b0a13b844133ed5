"""Runs several models at once, and compares their results with the manifest."""

from __future__ import annotations

import os
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import FIRST_EXCEPTION, Future, ThreadPoolExecutor, wait
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from typing import TypeVar

from lychgate_tools.check import conditions
from lychgate_tools.check.conditions import Clause, Reach
from lychgate_tools.check.manifest import MEASURED, TlcModel
from lychgate_tools.check.spec_dir import Spec
from lychgate_tools.check.spec_text import Source
from lychgate_tools.tlc import cfg, sany
from lychgate_tools.tlc.output import TlcVerdict
from lychgate_tools.tlc.runner import Runner, TlcRun, TlcTask
from lychgate_tools.ui import ExitCode, Progress, UserError

Item = TypeVar("Item")
Result = TypeVar("Result")


@dataclass(frozen=True)
class TlcLimits:
    """Holds the number of TLC processes at once, and the memory and the time that each may use."""

    jobs: int
    memory: str
    timeout_s: float | None


@dataclass(frozen=True)
class ModelResult:
    """Holds the result of one model. It has no problems if it agrees with the manifest."""

    model: TlcModel
    verdict: TlcVerdict
    seconds: float
    problems: tuple[str, ...]
    reach: Reach | None = None  # Only a model that holds has this.
    unjudged: tuple[str, ...] = ()  # Nothing is known about the conditions of these properties.

    @property
    def code(self) -> ExitCode:
        if not self.problems:
            return ExitCode.OK
        if self.verdict.outcome == "error":
            return _ERROR_CODES.get(self.verdict.kind, ExitCode.SHORT)
        return ExitCode.SHORT


_SMALL_MAX = 50_000
_START_IN_STATES = 3_000  # TLC visits about this many states in the time that it needs to start.
# TLC waits this many minutes between two tables, so it prints only the last.
_COUNT_STEPS = ("-coverage", "10000")
_ERROR_CODES = {
    "memory": ExitCode.FAULT,
    "killed": ExitCode.FAULT,
    "tool": ExitCode.FAULT,
    "timeout": ExitCode.INCONCLUSIVE,
}


def default_jobs(time_class: str) -> int:
    """Return how many models of a class run at once.

    A small model waits for files for a tenth of its time, so we run one more than there are
    processors. We run at most four, and only one large model, because of the memory that they need.
    """
    return min(4, 1 + (os.cpu_count() or 1)) if time_class == "quick" else 1


def task_of(spec: Spec, modules: dict[str, str], model: TlcModel, limits: TlcLimits) -> TlcTask:
    if model.module not in modules:
        raise UserError(f"model {model.name} needs {model.module}.tla, which is not in {spec.root}")
    config = spec.config(model.config)
    wrong = cfg.parse(config).unsound(model.liveness)
    if wrong:
        raise UserError(f"model {model.name}: {wrong}", ExitCode.SHORT)
    return TlcTask(
        modules=modules,
        root=model.module,
        config=config,
        liveness=model.liveness,
        deadlock=model.deadlock,
        small=(model.distinct or 0) < _SMALL_MAX,
        memory=limits.memory,
        timeout_s=limits.timeout_s,
    )


def run_models(
    spec: Spec,
    modules: dict[str, str],
    models: Sequence[TlcModel],
    runner: Runner,
    limits: TlcLimits,
    progress: Progress,
    count_steps: bool = False,
) -> list[ModelResult]:
    """Run all models, and return the results in the order of the manifest.

    After an interrupt, return those that have ended. With `count_steps`, the results can be given
    to `dead_actions`.
    """
    source = Source(modules)
    tasks = {model.name: task_of(spec, modules, model, limits) for model in models}
    states = _StateCount(models, progress)
    results: list[ModelResult] = []
    parse = cache(lambda root: sany.parse(runner.tools, modules, root))

    def one(model: TlcModel) -> None:
        task = tasks[model.name]
        if count_steps and _needs_counting(model, tasks, list(results)):
            task = replace(task, extra=_COUNT_STEPS)
        clauses: Sequence[Clause] = ()
        if model.positive:
            with suppress(UserError):  # TLC will say why the module does not parse.
                clauses = conditions.clauses_of(task, parse(model.module))
        run, reach = _run_watching(runner, task, clauses, lambda n: states.partly(model, n))
        states.done(model, run.verdict.distinct)
        verdict = _named(run.verdict, source, model.module, cfg.parse(task.config).properties)
        if not runner.is_stopped:
            result = ModelResult(model, verdict, run.seconds, tuple(compare(model, verdict)))
            results.append(_with_reach(result, reach, cfg.parse(task.config).checked))

    # The largest models go first, so that no processor is idle at the end. But steps are
    # cheaper to count in small models, so those go first when steps are counted.
    ordered = sorted(models, key=_work, reverse=not count_steps)
    with suppress(KeyboardInterrupt):
        in_parallel(one, ordered, limits.jobs, runner, states.show)
    return sorted(results, key=lambda result: models.index(result.model))


def _run_watching(
    runner: Runner, task: TlcTask, clauses: Sequence[Clause], on_progress: Callable[[int], None]
) -> tuple[TlcRun, Reach]:
    """Run a task, and see which of the clauses it reaches.

    TLC cannot evaluate every condition outside its module, for example one with a LOCAL name.
    After such an error the task runs again as it was written, and nothing is known of its clauses.
    """
    if clauses:
        run = runner.run(conditions.watching(task, clauses), on_progress)
        if run.verdict.kind not in ("parse", "config", "evaluation"):
            return run, conditions.reach_of(clauses, run.output)
    return runner.run(task, on_progress), Reach()


def _with_reach(result: ModelResult, reach: Reach, checked: Sequence[str]) -> ModelResult:
    """Add a problem for each property that cannot fail. Only a complete search can tell."""
    if not (result.model.positive and result.verdict.outcome == "ok"):
        return result
    problems = map(cannot_fail, reach.vacuous)
    unjudged = tuple(name for name in checked if name not in reach.vacuous + reach.shown)
    return replace(result, problems=(*result.problems, *problems), reach=reach, unjudged=unjudged)


def cannot_fail(name: str) -> str:
    return (
        f"{name} cannot fail here, because the model never reaches its condition. Enlarge the "
        "model, check the property in another one, or write it as Condition => Claim."
    )


def _needs_counting(
    model: TlcModel, tasks: Mapping[str, TlcTask], earlier: Sequence[ModelResult]
) -> bool:
    """Return True if the steps of this model may show that one more action is taken.

    Counting slows TLC down by more than half. It therefore ends for a module and its SPECIFICATION
    once earlier models have taken all of their actions.
    """
    if not (model.positive and model.coverage):
        return False

    def behaviour(of: TlcModel) -> tuple[str, str]:
        return of.module, cfg.parse(tasks[of.name].config).behaviour

    alike = (result for result in earlier if behaviour(result.model) == behaviour(model))
    actions = {action for result in alike for action in result.verdict.coverage}
    return not actions or not actions.isdisjoint(dead_actions(earlier))


def _work(model: TlcModel) -> int:
    """Estimate the cost of a model in states, for the order of the runs and the progress line."""
    return _START_IN_STATES + (model.distinct or 0)


def in_parallel(
    call: Callable[[Item], Result],
    items: Iterable[Item],
    jobs: int,
    runner: Runner,
    tick: Callable[[], None],
) -> list[Result]:
    """Return `call(item)` for each item. After an exception, stop all runs of TLC and raise it."""
    pool = ThreadPoolExecutor(max_workers=jobs)
    try:
        futures: list[Future[Result]] = [pool.submit(call, item) for item in items]
        waiting = set(futures)
        while waiting:
            done, waiting = wait(waiting, timeout=0.5, return_when=FIRST_EXCEPTION)
            for future in done:
                future.result()
            tick()
        return [future.result() for future in futures]
    except BaseException:
        runner.stop()
        raise
    finally:
        pool.shutdown(wait=True, cancel_futures=True)


def _named(verdict: TlcVerdict, source: Source, root: str, properties: Sequence[str]) -> TlcVerdict:
    """Put the name of the violated property into a verdict that has only its line number."""
    if verdict.outcome != "violates" or verdict.violated.isidentifier():
        return verdict
    name = verdict.violated
    name = source.property_at(name, root, properties) if name else " or ".join(properties)
    return TlcVerdict(**{**vars(verdict), "violated": name})


def compare(model: TlcModel, verdict: TlcVerdict) -> list[str]:
    """Return one line for each difference between the verdict and the manifest."""
    if verdict.said != model.expect:
        detail = f" ({verdict.detail})" if verdict.detail else ""
        return [f"expected {model.expect}, got {verdict.said}{detail}"]
    if verdict.loop_to is not None:
        return []  # TLC does not look for the shortest loop, so each version finds another one.
    problems: list[str] = []
    measured = measurements(model, verdict)
    for key in MEASURED:
        recorded = getattr(model, key)
        if key not in measured:
            continue
        if recorded is None:
            said = f"{key} is {measured[key]:,}, but the manifest has no number"
            problems.append(f"{said}. Write it with `lychgate check --record {model.name}`")
        elif recorded != measured[key]:
            problems.append(f"{key} is {measured[key]:,}, but the manifest says {recorded:,}")
    return problems


def measurements(model: TlcModel, verdict: TlcVerdict) -> dict[str, int]:
    """Return the size of the state graph if the model holds, or else the length of its trace."""
    if verdict.outcome == "ok":
        pairs = {"distinct": verdict.distinct, "depth": verdict.depth}
    else:
        pairs = {"trace_length": len(verdict.trace)}
    return {key: value for key, value in pairs.items() if value is not None}


def dead_actions(results: Iterable[ModelResult]) -> list[tuple[str, str]]:
    """Return the module and the name of each action that no model ever takes.

    A newer TLC lists a disjunct over an empty set as `Next`, which is not an action of its own.
    """
    return [key for key, n in merged_coverage(results).items() if n == 0 and key[1] != "Next"]


def dead_clauses(results: Iterable[ModelResult]) -> list[tuple[str, str]]:
    """Return the property and the place of each clause whose condition no model reaches."""
    reaches = [result.reach for result in results if result.reach]
    listed = {(it.property, it.place) for reach in reaches for it in reach.clauses}
    reached = {(it.property, it.place) for reach in reaches for it in reach.reached}
    return sorted((name, str(place)) for name, place in listed - reached)


def merged_coverage(results: Iterable[ModelResult]) -> dict[tuple[str, str], int]:
    """Count the steps of each action in all models that hold.

    Rejected designs do not count, because they would hide an action that only they take.
    """
    taken: Counter[tuple[str, str]] = Counter()
    for result in results:
        if result.model.positive and result.model.coverage:
            taken.update(result.verdict.coverage)
    return dict(sorted(taken.items()))


class _StateCount:
    """This progress line shows the distinct states so far and the share that is done."""

    def __init__(self, models: Sequence[TlcModel], progress: Progress) -> None:
        self._progress = progress
        self._models = {model.name: model for model in models}
        self._found = dict.fromkeys(self._models, 0)
        self._running: dict[str, None] = {}
        self._ended: set[str] = set()
        self._guard = threading.Lock()

    def partly(self, model: TlcModel, distinct: int) -> None:
        with self._guard:
            self._running[model.name] = None
            self._found[model.name] = distinct
        self.show()

    def done(self, model: TlcModel, distinct: int | None) -> None:
        with self._guard:
            self._running.pop(model.name, None)
            self._found[model.name] = distinct or 0
            self._ended.add(model.name)
        self.show()

    def _share(self, name: str) -> float:
        """Return the part of a model that is done, from 0 to 1."""
        expected = self._models[name].distinct
        if name in self._ended:
            return 1.0
        return min(self._found[name] / expected, 1.0) if expected else 0.0

    def show(self) -> None:
        with self._guard:
            note = f"{len(self._ended)}/{len(self._models)} models"
            if self._running:
                note += f", now {', '.join(self._running)}"
            found = sum(self._found.values())
            efforts = {name: _work(model) for name, model in self._models.items()}
            over = sum(effort * self._share(name) for name, effort in efforts.items())
        self._progress.update(found, note, over / sum(efforts.values()))
