"""Shared by the cases of level 4: study a script, make its calls fail, judge each run."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial

from lychgate_conformance.blackbox.crash_states import Bounds
from lychgate_conformance.blackbox.dialect import CHANGES, offered
from lychgate_conformance.blackbox.explorer import Explorer
from lychgate_conformance.blackbox.fault_runner import FaultRunner, Setup, leave
from lychgate_conformance.blackbox.fault_verdict import FaultFailure, failures, judge
from lychgate_conformance.blackbox.faults import Fault, Site, ordered
from lychgate_conformance.blackbox.recording import Recording
from lychgate_conformance.blackbox.scope import unseen
from lychgate_conformance.blackbox.script import Script
from lychgate_conformance.blackbox.strace_adapter import need_strace
from lychgate_conformance.cases.support.crash import explorer_for, fitted_script, script_of
from lychgate_conformance.cases.support.findings import findings
from lychgate_conformance.crash.state import cached_state
from lychgate_conformance.harness.context import Context
from lychgate_conformance.verdict import Failed, Inconclusive, NotClaimed, NotMeasured

FAULTS_MAX = 32
"""Faults of one case that a verdict needs, where there are so many. With a budget (`--budget`) as
many more are tried as there is time for."""
BOUNDS = Bounds(states_max=60, family_max=16, torn_max=6, complete_max=200, sample=6, further_max=1)
"""Crash states of the host's crashes after one fault."""

_EARLIER = 9
_SHRINKS_MAX = 4
Choose = Callable[[Sequence[Site], Recording], Iterable[Fault]]


def faults(
    context: Context,
    text: str,
    choose: Choose,
    frequency: float = 0.0,
    before: str = "",
    host_crash: bool = False,
    other: bool = False,
    small: bool = False,
) -> None:
    """Try the faults of a script, the most telling ones first; Failed with all that break
    a promise. `before` is done by an earlier process, without a fault; `other`: another one goes
    on after the fault."""
    need_strace()
    script = script_of(context.target, text, frequency, small)
    explorer = explorer_for(context, BOUNDS)
    faulter = None
    try:
        earlier = offered(script_of(context.target, before).words, context.target.methods)
        setup = _left_by(context, explorer, replace(script, words=earlier)) if earlier else Setup()
        faulter = FaultRunner(explorer, context.pool, setup, records=host_crash, other=other)
        script = fitted_script(context, script)
        sites, recording = faulter.study(script)
        plan = ordered(choose(sites, recording), context.rng.randrange(1 << 30))
        if not plan and not context.claims.uses_path:
            raise unseen(context.claims, script.words[0].kind, lazy=True)
        if not plan and CHANGES.isdisjoint(it.kind for it in script.words):
            raise NotClaimed("not claimed: the backend has no such method, or it reads no file")
        needed = min(len(plan), FAULTS_MAX // 2 if host_crash else FAULTS_MAX)
        tried = 0
        control = cache(partial(_without_fault, faulter, script))
        with findings(context) as found:
            for tried, fault in enumerate(plan, 1):
                run = faulter.run(script, fault)
                if run is not None and (broken := judge(explorer, setup, run)) is not None:
                    if (anyway := control().get(broken.effect)) is not None:
                        if (signature := f"{anyway.effect} even if no call fails") not in found:
                            found[signature] = str(anyway)
                    elif broken.signature not in found:
                        if broken.signature not in context.known_faults:
                            broken = smallest(faulter, script, choose, broken)
                        found[broken.signature] = str(broken)
                if tried >= needed and not context.clock.has_share():
                    break
        context.notes.append(_tally(faulter, len(plan)))
        if tried < len(plan):
            context.partial.append(f"{tried} of {len(plan)} faults were tried")
        if not faulter.happened:
            raise NotMeasured(f"no fault happened: {'; '.join(faulter.missed[:3])}")
        if faulter.unclear == faulter.happened:
            raise NotMeasured("no run with a fault can be followed to crash the host after it")
    finally:
        if faulter is not None:
            faulter.end()
        explorer.end()


def _without_fault(faulter: FaultRunner, script: Script) -> dict[str, FaultFailure]:
    """The effects that show even if no call fails. No failed call is blamed for them."""
    found: dict[str, FaultFailure] = {}
    explorer = faulter.explorer
    explorer.bounds = replace(BOUNDS, states_max=10 * BOUNDS.states_max)  # it stands for all runs
    with suppress(Inconclusive, NotMeasured):  # what was found stands without it
        for it in failures(explorer, faulter.setup, faulter.control(script)):
            found.setdefault(it.effect, it)
    explorer.bounds = BOUNDS
    return found


def smallest(
    faulter: FaultRunner, script: Script, choose: Choose, broken: FaultFailure
) -> FaultFailure:
    """The same fault in a shorter script, if that still violates a guarantee; a few are tried."""
    words = script.words[: broken.faulted.fault.word + 1]
    best = _alike(faulter, replace(script, words=words), choose, broken)
    if best is None:
        return broken
    for place in range(len(words) - 2, 0, -1)[:_SHRINKS_MAX]:
        shorter = words[:place] + words[place + 1 :]
        if words[place].kind != "open":
            again = _alike(faulter, replace(script, words=shorter), choose, best)
            if again is not None:
                best, words = again, shorter
    return best


def _alike(
    faulter: FaultRunner, script: Script, choose: Choose, broken: FaultFailure
) -> FaultFailure | None:
    """What the same fault breaks in the last word of another script."""
    kind, last = broken.faulted.fault.kind, len(script.words) - 1
    try:
        found = choose(*faulter.study(script))
        for fault in (it for it in found if it.kind == kind and it.word == last):
            run = faulter.run(script, fault)
            again = judge(faulter.explorer, faulter.setup, run) if run is not None else None
            if again is not None and again.signature == broken.signature:
                return again
    except (Failed, Inconclusive, NotMeasured):  # what was found stands without it
        pass
    return None


def _tally(faulter: FaultRunner, planned: int) -> str:
    """How much was tried."""
    text = f"{faulter.happened} faults happened of {planned}"
    if faulter.unclear:
        text += f", {faulter.unclear} could not be followed to crash the host"
    if faulter.missed:
        text += f", {len(faulter.missed)} did not: {'; '.join(faulter.missed[:2])}"
    return text


def _left_by(context: Context, explorer: Explorer, script: Script) -> Setup:
    """What a process leaves that has done a script; to the oracle it is another worker."""
    script = replace(script, words=tuple(replace(it, worker=_EARLIER) for it in script.words))
    if not context.claims.uses_path:
        answered = leave(explorer, context.pool.take(), explorer.world(), script)
        return Setup(states=script.history(answered, context.claims).left(), before=script)
    recorded = explorer.run(script)
    return Setup(cached_state(recorded.recording.disk), recorded.history.left())
