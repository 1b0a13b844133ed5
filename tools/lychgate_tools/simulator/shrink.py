"""Finds the smallest run that still breaks the same guarantee.

Shrinking first removes workers, threads and steps from the workload, and tries simpler starting
files. It keeps each change after which the same kind of violation is still found. It then resets as
many choices of the plan as possible to 0, which removes needless switches between threads.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import replace

from lychgate_conformance.crash.models import find_model
from lychgate_tools.simulator.explorer import EngineExplorer, EngineFinding, ExplorerBounds
from lychgate_tools.simulator.fault_sweep import faults_of
from lychgate_tools.simulator.replay import replay
from lychgate_tools.simulator.target import SimulatedEngine
from lychgate_tools.simulator.workload import Workload

_PLAINER = ("new", "clean", "two", "old")


def shrink(
    finding: EngineFinding, target: SimulatedEngine, bounds: ExplorerBounds
) -> EngineFinding:
    """Return the smallest finding of the same kind that is found within `bounds.seconds`."""
    tried: set[Workload] = set()
    deadline = time.monotonic() + bounds.seconds
    while (left := deadline - time.monotonic()) > 0:
        workload = next((it for it in _smaller(finding.plan.workload) if it not in tried), None)
        if workload is None:
            break
        tried.add(workload)
        finding = _explore(workload, finding, target, replace(bounds, seconds=left)) or finding
    return _without_needless_choices(finding, target)


def _smaller(workload: Workload) -> Iterator[Workload]:
    """Yield the workload with one worker, thread or step left out, or with a simpler start."""
    workers = workload.workers
    for w, worker in enumerate(workers):
        if len(workers) > 1:
            yield replace(workload, workers=workers[:w] + workers[w + 1 :])
        for f, thread in enumerate(worker):
            if len(worker) > 1:
                fewer = worker[:f] + worker[f + 1 :]
                yield replace(workload, workers=(*workers[:w], fewer, *workers[w + 1 :]))
            for s in range(len(thread)):
                shorter = (*worker[:f], thread[:s] + thread[s + 1 :], *worker[f + 1 :])
                yield replace(workload, workers=(*workers[:w], shorter, *workers[w + 1 :]))
    for start in _PLAINER:
        if start == workload.start:
            break
        yield replace(workload, start=start)


def _explore(
    workload: Workload, finding: EngineFinding, target: SimulatedEngine, bounds: ExplorerBounds
) -> EngineFinding | None:
    """Look for a finding of the same kind in this workload, with the fewest preemptions."""
    errors = (finding.plan.fault.code,) if finding.plan.fault else ()
    faults = list(faults_of(target, workload, errors, bounds.focus))
    for preemptions in range(bounds.preemptions + 1):
        narrow = replace(bounds, preemptions=preemptions, stop_at=finding.kind)
        explorer = EngineExplorer(target, find_model(finding.plan.model), narrow)
        explorer.explore(workload, faults)
        for found in explorer.totals.findings:
            if found.kind == finding.kind:
                return found
        if not explorer.totals.partial[f"{preemptions} preemptions"]:
            return None
    return None


def _without_needless_choices(finding: EngineFinding, target: SimulatedEngine) -> EngineFinding:
    """Reset each choice of the first phase to 0, if the run then still fails in the same way."""
    plan = finding.plan
    if len(plan.phases) != 1:
        return finding
    choices = list(plan.phases[0].choices)
    for position, choice in enumerate(choices):
        if choice == 0:
            continue
        simpler = (*choices[:position], 0, *choices[position + 1 :])
        phase = replace(plan.phases[0], choices=simpler)
        try:
            text = replay(replace(plan, phases=(phase,)), target)
        except LookupError:
            continue
        if text.partition(":")[0] == finding.kind:
            choices[position] = 0
            finding = EngineFinding(text, replace(plan, phases=(phase,)))
    return finding
