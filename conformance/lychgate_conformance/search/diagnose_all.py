"""The work on the new findings of a run, which diagnoses each one, and replays it for `--keep`."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from contextlib import closing

from lychgate_conformance.errors import SuiteError
from lychgate_conformance.execution.deadline import Deadline
from lychgate_conformance.execution.foreign import ForeignTasks
from lychgate_conformance.execution.target import BackendUnderTest
from lychgate_conformance.prose import counted
from lychgate_conformance.search.kept_files import replay
from lychgate_conformance.search.pool import in_processes
from lychgate_conformance.search.schedule import OnFinding, OnProgress
from lychgate_conformance.trials import budget
from lychgate_conformance.trials.diagnose import diagnose
from lychgate_conformance.trials.finding import Finding
from lychgate_conformance.trials.options import Options

SHRINKING = "shrinking"
REPLAYING = "replaying"
"""The name that `OnProgress` gets begins with one of these. Its numbers then count findings."""


def diagnose_all(
    backend: BackendUnderTest, findings: list[Finding], options: Options, on_progress: OnProgress
) -> None:
    """Replace each finding with its diagnosis. One whose diagnosis fails keeps its last state."""
    has_limit = options.time_limit_s is not None
    deadline = time.monotonic() + budget.DIAGNOSIS_S if has_limit else math.inf

    # The findings that still wait get their share of the time, so that they get their fixes. The
    # shortest go first, and so leave to the long ones what they do not need.
    order = sorted(range(len(findings)), key=lambda index: _length(findings[index]))

    def work(index: int, on_attempt: OnFinding) -> Finding:
        turns_left = math.ceil((len(order) - order.index(index)) / options.jobs)
        shrink_s = min(budget.SHRINK_S, (deadline - time.monotonic()) / turns_left)
        backend.deadline = Deadline(deadline)
        return diagnose(backend, findings[index], options, shrink_s, on_attempt)

    _replace_each(backend, findings, order, work, options.jobs, SHRINKING, on_progress)


def replay_all(
    backend: BackendUnderTest, findings: list[Finding], options: Options, on_progress: OnProgress
) -> None:
    """Run each finding once more, whatever the time limit, and add the files that it leaves."""

    def work(index: int, _: OnFinding) -> Finding:
        backend.deadline = Deadline()
        return replay(backend, findings[index], options)

    order = list(range(len(findings)))
    _replace_each(backend, findings, order, work, options.jobs, REPLAYING, on_progress)


def _replace_each(
    backend: BackendUnderTest,
    findings: list[Finding],
    order: list[int],
    work: Callable[[int, OnFinding], Finding],
    jobs: int,
    activity: str,
    on_progress: OnProgress,
) -> None:
    """Replace each finding with what `work` makes of it. Interim results outlive an interrupt."""
    done = 0
    total = len(findings)
    on_progress(done, total, f"{activity} the findings", 0.0)

    outcomes = in_processes(work, list(order), jobs, backend.end_workers)
    with closing(outcomes):
        for index, result, is_final in outcomes:
            if isinstance(result, ForeignTasks):
                raise result
            if not isinstance(result, SuiteError):
                findings[index] = result
            done += is_final
            on_progress(done, total, f"{activity} {_subject(findings[index])}", 0.0)


def _subject(finding: Finding) -> str:
    """Name a finding, and say how long its scenario is by now."""
    if finding.scenario is None:
        return str(finding.signature)
    return f"({counted(_length(finding), 'operation')}) {finding.signature}"


def _length(finding: Finding) -> int:
    """Return the number of operations in a finding's scenario, or 0 if it has none."""
    scenario = finding.scenario
    return 0 if scenario is None else len(scenario.before + scenario.during + scenario.after)
