"""The distinct faults of one recording, so that the first one does not hide the next.

A bad crash state shows a new fault only if no known one explains it. A fault of a power cut is the
kind of change that was lost. If nothing was lost, the effect tells faults apart.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from lychgate_conformance.blackbox.explain import effect, lost_ops
from lychgate_conformance.blackbox.explorer import CrashFailure, Explorer, Recorded
from lychgate_conformance.crash.micro_ops import DataOp
from lychgate_conformance.verdict import Inconclusive


def distinct_faults(explorer: Explorer, first: CrashFailure) -> list[CrashFailure]:
    """One example of each fault, from this failure to the end of its recording."""
    if not first.bad or first.depth > 1:
        return [first]
    explorer.bounds = replace(explorer.bounds, states_max=300, family_max=100, further_max=0)
    recorded = Recorded(first.recording, first.history)
    found: list[CrashFailure] = []
    known: set[object] = set()
    effects: set[str] = set()
    failure: CrashFailure | None = first
    with suppress(Inconclusive):  # the faults that were found stand without the rest
        while failure is not None:
            for one in by_loss(failure):
                kinds = {DataOp if isinstance(it, DataOp) else type(it) for it in lost_ops(one)}
                shows = "an error" if one.outcome.error else effect(one)
                if known.isdisjoint({*kinds, shows}) and (kinds or shows not in effects):
                    known |= kinds or {shows}
                    effects.add(shows)
                    found.append(one)
            failure = explorer.judge(first.script, recorded, first.host_crash, failure.acked + 1)
    return found or [first]


def by_loss(failure: CrashFailure) -> list[CrashFailure]:
    """The bad crash states of its group. The first has lost the least, so its losses matter."""
    found = [replace(failure, met=met, outcome=outcome) for met, outcome in failure.bad]
    return sorted(found, key=lambda it: len({op.call for op in lost_ops(it)})) or [failure]
