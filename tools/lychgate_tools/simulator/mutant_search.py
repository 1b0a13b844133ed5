"""Finds out which mutants the simulator catches, how, and after how much work.

A *led* search explores only the workload that is known to show the mutant, and accepts only the
kind of finding that the mutant names. A *free* search explores the whole campaign without that
hint, and accepts any violated guarantee. It does not accept an unexpected exception, because a
patch with a wrong name or signature raises one as well.

A mutant that is not caught *survives*: either the simulator has a blind spot, or the mutant breaks
no guarantee. As a control, the correct engine must pass the same runs.
"""

from __future__ import annotations

import math
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace

from lychgate_tools.simulator.campaign import PARTS, CampaignPart, Search, find_part, run_parts
from lychgate_tools.simulator.explorer import ANY, EngineFinding
from lychgate_tools.simulator.mutant import EngineMutant
from lychgate_tools.simulator.shrink import shrink
from lychgate_tools.simulator.target import ENGINE
from lychgate_tools.simulator.workload import parse_workload

_SHRINK_S = 6.0


@dataclass(frozen=True, slots=True)
class Kill:
    """Holds the result of the search for one mutant."""

    mutant: EngineMutant
    finding: EngineFinding | None
    """This is None if the search found nothing."""
    part: str
    """This part of the campaign has shown the bug, or else was the last one that was tried."""
    led: bool
    images: int
    runs: int
    seconds: float

    @property
    def is_killed(self) -> bool:
        """Return True if the finding shows the mutant's bug, and not some other failure."""
        if self.finding is None or "unexpected-error" in self.finding.text:
            return False
        return not self.led or self.finding.kind == self.mutant.finds

    @property
    def tool(self) -> str:
        """Return which check of the simulator caught the mutant."""
        if self.finding is None:
            return ""
        plan, last = self.finding.plan, self.finding.plan.phases[-1]
        if self.finding.kind in ("not-idempotent", "recovery-failed-twice"):
            what = "recovery twice"
        elif self.finding.kind == "parts-depend":
            what = "recovery as a whole"
        elif last.state is not None:
            what = "power cut" if len(plan.phases) == 1 else "second power cut"
        else:
            what = "restart" if last.how == "kill" else "results and locks"
        return what if plan.fault is None else f"{what}, injected error"


def led(mutant: EngineMutant, target: str = "") -> Kill:
    """Explore the run that is known to show a mutant, without a time limit."""
    part, focus = find_part(mutant.part), frozenset(mutant.focus)
    turns = max(part.bounds.preemptions, len(focus))  # Each step in focus may need a preemption.
    bounds = replace(part.bounds, focus=focus, preemptions=turns)
    part = replace(part, bounds=bounds, only=parse_workload(mutant.workload), length_max=1)
    return _search(mutant, [part], Search(target=target or mutant.name), math.inf)


def control(mutant: EngineMutant) -> EngineFinding | None:
    """Explore the mutant's run with the correct engine. Return its finding, which must be None."""
    return led(mutant, ENGINE).finding


def free(mutant: EngineMutant, seconds: float, seed: int = 1) -> Kill:
    """Explore all parts in order, each with a share of the time, until one shows the mutant."""
    return _search(mutant, PARTS, Search(seed=seed, target=mutant.name), seconds)


def _search(
    mutant: EngineMutant, parts: Sequence[CampaignPart], search: Search, seconds: float
) -> Kill:
    began, images, runs = time.monotonic(), 0, 0
    parts = [replace(part, bounds=replace(part.bounds, stop_at=ANY)) for part in parts]
    for result in run_parts(parts, search, seconds):
        if result.interrupted:
            raise KeyboardInterrupt
        images, runs = images + result.totals.images, runs + result.totals.runs
        if finding := next(iter(result.totals.findings), None):
            break
    is_led = result.part.only is not None
    return Kill(mutant, finding, result.part.name, is_led, images, runs, time.monotonic() - began)


def shrunk(kill: Kill, seconds: float = _SHRINK_S) -> Kill:
    """Return the result with the smallest finding of its kind that can be found in this time."""
    if kill.finding is None:
        return kill
    part = find_part(kill.part)
    focus = frozenset(kill.mutant.focus if kill.led else ())
    bounds = replace(part.bounds, seconds=seconds, focus=focus)
    return replace(kill, finding=shrink(kill.finding, kill.finding.plan.engine(), bounds))
