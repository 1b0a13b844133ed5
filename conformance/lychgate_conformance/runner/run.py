"""One run: the cases that were asked for, on one target, one or several at a time.

A case does the same whatever runs beside it (`case_runner`), and the report has the cases in the
order of their ids.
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
"""Told before each case: how many are done, how much of the time is over (0 to 1), and the next."""


class StopRule:
    """When to begin no further case: the budget is used up, or there is no use in going on."""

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
        """What is left of the budget for each of so many cases; None without a budget."""
        if self._budget_s is None:
            return None
        return max(0.0, self._budget_s - (time.monotonic() - self._begun)) / cases

    def end(self) -> str | None:
        """Why to stop; None while there is reason to go on."""
        if self._fail_fast and self._failed:
            return "--fail-fast, and a case has failed"
        if self._budget_s is not None and time.monotonic() - self._begun > self._budget_s:
            return f"the budget of {self._budget_s:g} s is used up"
        hopeless = (Verdict.HARNESS_ERROR, Verdict.INCONCLUSIVE)
        if len(self._streak) == STREAK and all(it in hopeless for it in self._streak):
            return f"{STREAK} cases in a row ended in harness errors or without an answer"
        return None


STREAK = 4
"""After so many cases without a verdict on the backend nothing more is tried."""


class Forecast:
    """How much of the time of a run is over.

    Cases of one level take about as long as each other, and cases of level 3 fifty times as
    long as those of level 0. So the time of a level is learnt from its cases that are done. Until
    there are some, `USUAL_S` is scaled by how this backend did so far.
    """

    USUAL_S = (0.1, 0.3, 2.0, 5.0, 2.5, 1.5)
    _WEIGHT = 2
    """As many cases as the usual time counts for."""
    _START_S = 3.0
    """The first cases are slow: what they start, later ones find running."""

    def __init__(self, target: Target, cases: Sequence[Case]) -> None:
        self._left = [0] * len(LEVELS)
        self._taken: list[list[float]] = [[] for _ in LEVELS]
        self._capabilities = target.capabilities
        for case in cases:
            self._left[case.level] += self._counts(case)

    def _counts(self, case: Case) -> bool:
        return case.unmet(self._capabilities) is None

    def saw(self, case: Case, seconds: float) -> None:
        """A case is done."""
        if self._counts(case):
            self._left[case.level] -= 1
            self._taken[case.level].append(seconds)

    def share(self) -> float:
        """Between 0 and 1; 0 when nothing is known yet."""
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
    """Run and report. On Ctrl-C the report holds what was done, and says that it is not whole."""
    suite_digest()  # kept from now on: the report names the suite as it was when it began
    options = replace(options, profile=target.capabilities.profile)
    cases = select(options)
    if options.quick:  # the report names them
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
    """Fill in the results. After `patience` has ended, the rest is noted as not tried."""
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
"""Claim: the higher value, and cases that a backend passes only if it keeps that."""


def probe(target: Target, options: Options) -> tuple[Understated, ...]:
    """Claims that are lower than what the backend was seen to do."""
    if not target.capabilities.stores:
        return ()
    found = []
    claimed = as_mapping(target.capabilities)
    for name, (value, ids) in _PROBES[target.capabilities.profile].items():
        if claimed[name] == value:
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
