"""Run the selected cases on one backend, one or several at a time.

A case does the same whatever runs beside it (see `case_runner`), and the report lists the cases in
the order of their ids. The number of jobs therefore does not change the report.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import replace
from math import ceil

from lychgate_conformance.capabilities import as_mapping, merge
from lychgate_conformance.harness.case import LEVELS, Case, case_of, suite_digest
from lychgate_conformance.harness.target import Target
from lychgate_conformance.runner.case_runner import CaseRunner
from lychgate_conformance.runner.options import Options, select
from lychgate_conformance.runner.result import Report, Result, Understated
from lychgate_conformance.runner.workers import Parallel
from lychgate_conformance.verdict import Verdict

Progress = Callable[[int, float, Case], None]
"""Before each case, this gets the number of finished cases, the progress (0 to 1) and the case."""


class StopRule:
    """Stops a run when its budget is used up, or when further cases would be useless."""

    def __init__(self, budget_s: float | None, fail_fast: bool = False) -> None:
        self._budget_s = budget_s
        self._fail_fast = fail_fast
        self._failed = False
        self._begun = time.monotonic()
        self._streak: list[Verdict] = []

    def saw(self, result: Result) -> None:
        self._failed |= result.counts_as is Verdict.FAIL
        verdict = result.verdict
        if verdict not in (Verdict.NOT_SUPPORTED, Verdict.SKIPPED, Verdict.NOT_MEASURED):
            self._streak = [*self._streak[1 - STREAK :], verdict]

    def share_s(self, cases: int) -> float | None:
        """Divide the remaining budget among this many cases. Return None if there is no budget."""
        if self._budget_s is None:
            return None
        return max(0.0, self._budget_s - (time.monotonic() - self._begun)) / cases

    def end(self) -> str | None:
        """Return the reason to stop, or None if the run should go on."""
        if self._fail_fast and self._failed:
            return "--fail-fast, and a case has failed"
        if self._budget_s is not None and time.monotonic() - self._begun > self._budget_s:
            return f"the budget of {self._budget_s:g} s is used up"
        hopeless = (Verdict.HARNESS_ERROR, Verdict.INCONCLUSIVE)
        if len(self._streak) == STREAK and all(it in hopeless for it in self._streak):
            return f"{STREAK} cases in a row ended in harness errors or timeouts"
        return None


STREAK = 4
"""The run stops after this many cases in a row have given no verdict on the backend."""


class Forecast:
    """Estimates the progress of a run in time.

    Cases of one level take about as long as each other, but cases of level 3 take fifty times as
    long as those of level 0. So the time of a level is estimated from its finished cases. Until
    there are some, `USUAL_S` is scaled by the speed of this backend so far.
    """

    USUAL_S = (0.1, 0.3, 2.0, 5.0, 2.5, 1.5)
    _WEIGHT = 2
    """In the estimate, the usual time counts as this many finished cases."""
    _START_S = 3.0
    """The first cases are slow, because they start the processes that later cases use."""

    def __init__(self, target: Target, cases: Sequence[Case]) -> None:
        self._left = [0] * len(LEVELS)
        self._taken: list[list[float]] = [[] for _ in LEVELS]
        self._capabilities = target.capabilities
        for case in cases:
            self._left[case.level] += self._counts(case)

    def _counts(self, case: Case) -> bool:
        return case.unmet(self._capabilities) is None

    def saw(self, case: Case, seconds: float) -> None:
        """Record the time of a finished case."""
        if self._counts(case):
            self._left[case.level] -= 1
            self._taken[case.level].append(seconds)

    def share(self) -> float:
        """Return the progress between 0 and 1. It is 0 until a case has finished."""
        over = sum(map(sum, self._taken))
        usual = sum(len(it) * one for it, one in zip(self._taken, self.USUAL_S, strict=True))
        if not over or not usual:
            return 0.0
        pace = (over + self._START_S) / (usual + self._START_S)
        to_come = 0.0
        for left, taken, one in zip(self._left, self._taken, self.USUAL_S, strict=True):
            known = self._WEIGHT * one * pace + sum(taken)
            to_come += left * known / (self._WEIGHT + len(taken))
        return over / (over + to_come)


def run(target: Target, options: Options, progress: Progress | None = None) -> Report:
    """Run the cases and return the report. After Ctrl-C, the report is marked as incomplete."""
    # The digest is cached, so that the report names the suite as it was at the start.
    suite_digest()
    options = replace(options, profile=target.capabilities.profile)
    cases = select(options)
    if options.quick:  # The report then names the chosen cases.
        options = replace(options, case_ids=tuple(it.id for it in cases))
    runner = CaseRunner(target, options)
    jobs = max(1, min(options.jobs, len(cases))) if target.factory is None else 1
    workers = Parallel(runner, jobs)
    results: list[Result] = []
    understated: tuple[Understated, ...] = ()
    patience = StopRule(options.budget_s, options.fail_fast)
    complete = False
    begun = time.monotonic()
    try:
        _run_all(cases, workers, runner, patience, Forecast(target, cases), results, progress)
        complete = True
        if options.probe and patience.end() is None:
            understated = probe(target, options)
    except KeyboardInterrupt:
        pass
    finally:
        workers.end()
    return Report(
        backend=target.name,
        type_name=target.type_name,
        command=target.command.words if target.command is not None else (),
        capabilities=target.capabilities,
        declared=target.declared,
        seed=options.seed,
        levels=options.levels,
        case_ids=options.case_ids,
        expected=dict(options.expected),
        understated=understated,
        results=tuple(sorted(results, key=lambda it: it.case.id)),
        complete=complete,
        seconds=time.monotonic() - begun,
        model=options.model,
        server=() if target.server is None else target.server.words,
    )


def _run_all(
    cases: Sequence[Case],
    workers: Parallel,
    runner: CaseRunner,
    patience: StopRule,
    forecast: Forecast,
    results: list[Result],
    progress: Progress | None,
) -> None:
    """Append a result for each case. Once `patience` has ended, cases are listed as not tried."""
    waiting = deque(cases)
    while waiting or workers.running:
        if waiting and workers.running < workers.size:
            case = waiting.popleft()
            if (why := patience.end()) is not None:
                text = f"not tried: {why}"
                results.append(runner.result(case, Verdict.INCONCLUSIVE, text))
                continue
            if progress is not None:
                progress(len(results), forecast.share(), case)
            share_s = patience.share_s(ceil((len(waiting) + 1) / workers.size))
            if workers.size > 1:
                workers.begin(case, share_s)
                continue
            results.append(runner.run_case(case, share_s))
        else:
            results.append(workers.take())
        patience.saw(results[-1])
        forecast.saw(results[-1].case, results[-1].seconds)


_TASK_PROBES: dict[str, tuple[object, tuple[str, ...]]] = {
    "survives_restart": (True, ("L1-OPEN-001", "L1-OPEN-002", "L1-OPEN-003")),
    "survives_process_kill": (True, ("L1-KILL-001", "L1-KILL-002", "L1-KILL-003")),
    "survives_host_crash": (True, ("L3-DLQ-001", "L3-INIT-001", "L3-WAL-001")),
    "multi_process": (True, ("L1-RACE-001", "L1-RACE-002", "L1-RACE-005")),
    "multi_thread": (True, ("L1-THR-001", "L1-THR-003", "L1-THR-004")),
    "fork_safe": (True, ("L1-FORK-001", "L1-FORK-003", "L1-FORK-007")),
    "caller_ids": (True, ("L0-ADD-002", "L0-ADD-005", "L0-REM-004")),
    "list_order": ("file", ("L0-DEAD-005", "L0-DEAD-006")),
    "any_text": (True, ("L0-TEXT-004", "L0-TEXT-006", "L0-TEXT-007")),
    "exact_numbers": (True, ("L0-ADD-007", "L0-DEAD-020")),
    "uses_path": (True, ("L0-FILE-001", "L0-FILE-002", "L0-FILE-005")),
    "reclaims_space": (True, ("L0-ROT-003",)),
}
_QUEUE_PROBES: dict[str, tuple[object, tuple[str, ...]]] = {
    "survives_restart": (True, ("L1-QOPEN-001", "L1-QOPEN-002")),
    "survives_process_kill": (True, ("L1-QKILL-001", "L1-QKILL-002")),
    "survives_host_crash": (True, ("L3-QCRASH-001", "L3-QCRASH-002")),
    "exclusive": (True, ("L1-QLOCK-001", "L1-QLOCK-002")),
    "claim_order": ("number", ("L0-QCLAIM-002", "L0-QCLAIM-005")),
    "receipts": (True, ("L0-QEND-007",)),
    "dense_numbers": (True, ("L0-QPUT-004",)),
    "uses_path": (True, ("L0-QPUT-005",)),
    "reclaims_space": (True, ("L0-QROOM-004",)),
}
_PROBES = {"tasks": _TASK_PROBES, "delivery": _QUEUE_PROBES}
"""Each capability has its stronger value, and the cases that pass only with that value."""


def probe(target: Target, options: Options) -> tuple[Understated, ...]:
    """Return the capabilities that the backend seems to have, although it does not declare them."""
    if not target.capabilities.stores:
        return ()
    found = []
    declared = as_mapping(target.capabilities)
    for name, (value, ids) in _PROBES[target.capabilities.profile].items():
        if declared[name] == value:
            continue
        higher = replace(target, capabilities=merge(target.capabilities, {name: value}))
        runner = CaseRunner(higher, replace(options, skip={}, expected={}))
        try:
            passed = all(runner.run_case(case_of(it)).verdict is Verdict.PASS for it in ids)
        finally:
            runner.end()
        if passed:
            found.append(Understated(name, value, ids))
    return tuple(found)
