"""Running the models of a manifest, several at once, and comparing what came out with it."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass
from typing import TypeVar

from lychgate_tools.check.manifest import MEASURED, TlcModel
from lychgate_tools.check.spec_dir import Spec
from lychgate_tools.check.spec_text import Source
from lychgate_tools.tlc import cfg
from lychgate_tools.tlc.output import Coverage, TlcVerdict
from lychgate_tools.tlc.runner import Runner, TlcTask
from lychgate_tools.ui import ExitCode, Progress, UserError

Item = TypeVar("Item")
Answer = TypeVar("Answer")


@dataclass(frozen=True)
class TlcLimits:
    """What a run may use: processes at once, memory of each, seconds of each."""

    jobs: int
    memory: str
    timeout_s: float | None


@dataclass(frozen=True)
class ModelResult:
    """One model, run and compared. No problems means that TLC said what the manifest says."""

    model: TlcModel
    verdict: TlcVerdict
    seconds: float
    problems: tuple[str, ...]
    cpu_s: float | None = None

    @property
    def code(self) -> ExitCode:
        if not self.problems:
            return ExitCode.OK
        if self.verdict.outcome == "error":
            return _ERROR_CODES.get(self.verdict.kind, ExitCode.SHORT)
        return ExitCode.SHORT


_SMALL_MAX = 50_000
_ERROR_CODES = {
    "memory": ExitCode.FAULT,
    "killed": ExitCode.FAULT,
    "tool": ExitCode.FAULT,
    "timeout": ExitCode.INCONCLUSIVE,
}


def default_jobs(time_class: str) -> int:
    """Small models side by side, one more than there are processors, since a short run waits for
    files a tenth of its time; at most four, for their memory. A large one has the machine alone."""
    return min(4, 1 + (os.cpu_count() or 1)) if time_class == "quick" else 1


def task_of(spec: Spec, modules: dict[str, str], model: TlcModel, limits: TlcLimits) -> TlcTask:
    if model.module not in modules:
        raise UserError(f"model {model.name}: no module {model.module}.tla in {spec.root}")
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
        coverage=model.time_class == "quick" and model.positive and model.coverage,
        small=model.time_class == "quick" and (model.distinct or 0) < _SMALL_MAX,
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
) -> list[ModelResult]:
    """Run all models and return the results in the manifest's order."""
    source = Source(modules)
    tasks = {model.name: task_of(spec, modules, model, limits) for model in models}
    states = _StateCount(models, progress)

    def series(group: Sequence[TlcModel]) -> list[ModelResult]:
        """Run models of one root module, one after another."""
        running = list(group[:1])

        def begun() -> Iterator[TlcTask]:
            for model in group:
                running[0] = model
                yield tasks[model.name]

        results: list[ModelResult] = []
        for run in runner.run_series(begun(), lambda found: states.partly(running[0], found)):
            [model] = running
            states.done(model, run.verdict.distinct)
            checked = cfg.parse(tasks[model.name].config).properties
            verdict = _named(run.verdict, source, model.module, checked)
            problems = tuple(compare(model, verdict))
            results.append(ModelResult(model, verdict, run.seconds, problems, run.cpu_s))
        return results

    groups = in_parallel(series, _groups(models), limits.jobs, runner, states.show)
    found = {result.model.name: result for group in groups for result in group}
    return [found[model.name] for model in models]


def _groups(models: Sequence[TlcModel]) -> list[list[TlcModel]]:
    """What one Java process runs after another, the longest first. A liveness model has its own."""
    groups: dict[tuple[str, ...], list[TlcModel]] = {}
    for model in models:
        own = (model.name,) if model.liveness else ()
        groups.setdefault((model.module, str(model.coverage), *own), []).append(model)
    return sorted(
        groups.values(),
        key=lambda group: -sum(model.usual_s for model in group),
    )


def in_parallel(
    call: Callable[[Item], Answer],
    items: Iterable[Item],
    jobs: int,
    runner: Runner,
    tick: Callable[[], None],
) -> list[Answer]:
    """`call` of every item, in order. An interrupt ends the children and goes on up."""
    pool = ThreadPoolExecutor(max_workers=jobs)
    try:
        futures: list[Future[Answer]] = [pool.submit(call, item) for item in items]
        waiting = set(futures)
        while waiting:
            done, waiting = wait(waiting, timeout=0.2, return_when=FIRST_COMPLETED)
            for future in done:
                future.result()
            tick()
        return [future.result() for future in futures]
    except BaseException:
        runner.stop()
        raise
    finally:
        pool.shutdown(wait=True, cancel_futures=True)


def _named(
    verdict: TlcVerdict, source: Source, root: str, properties: Sequence[str]
) -> TlcVerdict:
    """The verdict with the violated property's name in place of its place in the source."""
    if verdict.outcome != "violates" or verdict.violated.isidentifier():
        return verdict
    name = verdict.violated
    name = source.property_at(name, root, properties) if name else " or ".join(properties)
    return TlcVerdict(**{**vars(verdict), "violated": name})


def compare(model: TlcModel, verdict: TlcVerdict) -> list[str]:
    """What differs from the manifest, one line each."""
    if verdict.said != model.expect:
        detail = f" ({verdict.detail})" if verdict.detail else ""
        return [f"expected {model.expect}, got {verdict.said}{detail}"]
    problems: list[str] = []
    measured = measurements(model, verdict)
    for key in MEASURED:
        recorded = getattr(model, key)
        if key not in measured:
            continue
        if recorded is None:
            said = f"{key} is {measured[key]:,} and not recorded"
            problems.append(f"{said} (lychgate check --record)")
        elif recorded != measured[key]:
            problems.append(f"{key} was {recorded:,}, is {measured[key]:,}")
    return problems


def measurements(model: TlcModel, verdict: TlcVerdict) -> dict[str, int]:
    """The numbers that the manifest keeps of such a model: the size of a graph that was searched
    to its end, the length of a counter-example."""
    if verdict.outcome == "ok":
        pairs = {"distinct": verdict.distinct, "depth": verdict.depth}
    else:
        pairs = {"trace_length": len(verdict.trace)}
    return {key: value for key, value in pairs.items() if value is not None}


def dead_actions(results: Iterable[ModelResult]) -> list[tuple[str, str]]:
    """Module and action of every action that some quick model has and none ever takes. Models that
    must fail do not count: a step that only a rejected design takes would go unnoticed."""
    taken: dict[tuple[str, str], int] = {}
    for result in results:
        for line in result.verdict.coverage:
            key = (line.module, line.action)
            taken[key] = taken.get(key, 0) + line.generated
    return sorted(key for key, count in taken.items() if count == 0)


def merged_coverage(results: Iterable[ModelResult]) -> list[Coverage]:
    """Per action, over all models."""
    found: dict[tuple[str, str], Coverage] = {}
    for result in results:
        for line in result.verdict.coverage:
            key = (line.module, line.action)
            before = found.get(key, Coverage(line.module, line.action, 0, 0))
            found[key] = Coverage(
                line.module,
                line.action,
                before.distinct + line.distinct,
                before.generated + line.generated,
            )
    return [found[key] for key in sorted(found)]


class _StateCount:
    """The progress line: distinct states so far, and the share of the work that is done.

    The manifest has the usual processor time of each model, so the share grows evenly whatever the
    models are like: a state of one may cost twenty times as much as a state of another.
    """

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
        """How much of a model is done."""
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
            efforts = {name: model.usual_s for name, model in self._models.items()}
            over = sum(effort * self._share(name) for name, effort in efforts.items())
        self._progress.update(found, note, over / sum(efforts.values()))
