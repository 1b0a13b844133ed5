"""The cases of level 4 use these functions to inject errors into the system calls of a script.

A first run without errors shows which calls the script makes. Then the script is run once for each
injected error, which the code calls a `Fault`, and each run is judged.

A *word* is one operation of a script, such as `task:a` (see `blackbox.dialect`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import cache, partial

from lychgate_conformance.blackbox.dialect import READS, Word, offered
from lychgate_conformance.blackbox.examination import Bounds
from lychgate_conformance.blackbox.explorer import Explorer
from lychgate_conformance.blackbox.fault_runner import FaultRunner, Setup, leave
from lychgate_conformance.blackbox.fault_verdict import FaultFailure, judge, with_file_systems
from lychgate_conformance.blackbox.faults import Fault, Site, ordered
from lychgate_conformance.blackbox.scope import unseen
from lychgate_conformance.blackbox.script import Script
from lychgate_conformance.blackbox.strace_adapter import need_strace
from lychgate_conformance.cases.support.crash import explorer_for
from lychgate_conformance.cases.support.findings import findings
from lychgate_conformance.cases.support.sampling import sample
from lychgate_conformance.cases.support.scenario import Scenario, control, script_of
from lychgate_conformance.harness.context import Context
from lychgate_conformance.powercut.recording import Recording, snapshot
from lychgate_conformance.verdict import Failed, Inconclusive, NotMeasured, NotSupported, charged_to

FAULTS_MAX = 32
"""A case injects this many errors without --budget. If its script makes more kinds of calls than
that, it injects up to twice as many, so that each kind fails once.
"""
POWER_CUT_FAULTS_MAX = 16
"""A case injects this many errors if the power fails after each of them."""
BOUNDS = Bounds(states_max=60, further_max=1)
"""These bounds limit the crash states that are checked after one injected error."""

_EARLIER = 9
_SHRINKS_MAX = 4
Plan = Callable[[Sequence[Site], Recording], Iterable[Fault]]
"""A plan chooses the errors to inject, from the calls of a run in which nothing failed."""


def faults(
    context: Context, scenario: Scenario, plan: Plan, power_cut: bool = False, other: bool = False
) -> None:
    """Run the script once for each error of the plan. Raise Failed with all that do harm.

    With `power_cut`, the crash states of each run are checked too. With `other`, a second process
    uses the store after each word.
    """
    need_strace()
    script = scenario.script_for(context.target, scenario.script)
    choose = partial(_chosen, context, scenario, plan)
    with ExitStack() as stack:
        explorer = explorer_for(context, BOUNDS)
        stack.callback(explorer.end)
        earlier = offered(script_of(context.target, scenario.before).words, context.methods)
        control(context, explorer, _one_after_the_other(earlier, script))
        setup = _left_by(context, explorer, replace(script, words=earlier)) if earlier else Setup()
        faulter = FaultRunner(explorer, context.pool, setup, records=power_cut, other=other)
        stack.callback(faulter.end)
        planned = ordered(choose(*faulter.study(script)), context.rng.randrange(1 << 30))
        if not planned and not context.capabilities.uses_path:
            raise unseen(context.capabilities, ", ".join(sorted(scenario.interrupted)), lazy=True)
        if not planned:
            raise NotSupported(
                "nothing to try: it makes no call that can be interrupted in this way"
            )
        kinds_of_calls = len({it.kind[:3] for it in planned})
        needed = max(FAULTS_MAX, min(kinds_of_calls, 2 * FAULTS_MAX))
        needed = POWER_CUT_FAULTS_MAX if power_cut else needed
        _try_each(context, faulter, script, choose, sample(context, planned, needed, "errors"))
        context.notes.append(_tally(faulter, len(planned)))
        if not faulter.happened:
            raise NotMeasured(f"no error could be injected: {'; '.join(faulter.missed[:3])}")
        if faulter.unclear == faulter.happened:
            raise NotMeasured("no power cut could be simulated after any injected error")


def _one_after_the_other(earlier: Sequence[Word], script: Script) -> Script:
    return replace(script, words=(*(replace(it, worker=_EARLIER) for it in earlier), *script.words))


def _chosen(
    context: Context, scenario: Scenario, plan: Plan, sites: Sequence[Site], recording: Recording
) -> Iterator[Fault]:
    """Yield the errors to inject into the words that the scenario interrupts.

    A queue that offers `recover` gets each error twice: with and without a call of that method.
    """
    spared = () if context.capabilities.passive_reads else READS
    can_recover = scenario.profile == "delivery" and "recover" in context.methods
    wanted = scenario.interrupted
    if len(wanted) > 1:
        wanted.add("tick")  # `fitted` has put one into the script.
    if len(scenario.interrupts) > 1:  # The first opening has cases of its own.
        sites = [it for it in sites if it.word > 0]
    for fault in plan([it for it in sites if it.verb in wanted - set(spared)], recording):
        yield fault
        if can_recover and not any(it.reads for it in fault.strikes):
            text, kind = f"{fault}, and the caller recovers", (*fault.kind, "recover")
            yield replace(fault, text=text, kind=kind, recovers=True)


def _try_each(
    context: Context, faulter: FaultRunner, script: Script, choose: Plan, planned: Iterable[Fault]
) -> None:
    without_fault = cache(partial(_without_fault, faulter, script))
    with findings(context) as found:
        for fault in planned:
            run = faulter.run(script, fault)
            broken = None if run is None else judge(faulter.explorer, faulter.setup, run)
            if broken is None or broken.signature in found:
                continue
            anyway = without_fault()
            if anyway is not None and _explains(anyway, broken):
                found.setdefault(charged_to(anyway.guarantee, anyway.problem), str(anyway))
                continue
            if broken.signature not in context.known_bugs:
                broken = smallest(faulter, script, choose, broken)
            found[broken.signature] = str(with_file_systems(faulter.explorer, broken))


def _without_fault(faulter: FaultRunner, script: Script) -> FaultFailure | None:
    """Return what goes wrong in the same run if no call fails, and None if nothing does."""
    explorer, bounds = faulter.explorer, faulter.explorer.bounds
    # This budget stands for all runs.
    explorer.bounds = replace(bounds, states_max=10 * BOUNDS.states_max)
    try:
        return judge(explorer, faulter.setup, faulter.control(script))
    finally:
        explorer.bounds = bounds


def _explains(anyway: FaultFailure, broken: FaultFailure) -> bool:
    """Tell whether a failure may be due to a bug that needs no failed call.

    A store that loses tasks in every kill or power cut loses them after a failed call as well.
    """
    order = ("calls", "process kill", "power cut")
    return order.index(anyway.guarantee) <= order.index(broken.guarantee)


def smallest(
    faulter: FaultRunner, script: Script, choose: Plan, broken: FaultFailure
) -> FaultFailure:
    """Try a few shorter scripts, and return the shortest that shows the same bug."""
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
    faulter: FaultRunner, script: Script, choose: Plan, broken: FaultFailure
) -> FaultFailure | None:
    """Inject the same error into the last word of a script. Return the failure if it recurs."""
    kind, last = broken.faulted.fault.kind, len(script.words) - 1
    try:
        found = choose(*faulter.study(script))
        for fault in (it for it in found if it.kind == kind and it.word == last):
            run = faulter.run(script, fault)
            again = judge(faulter.explorer, faulter.setup, run) if run is not None else None
            if again is not None and again.signature == broken.signature:
                return again
    except (Failed, Inconclusive, NotMeasured):  # The failure that was found before remains valid.
        pass
    return None


def _tally(faulter: FaultRunner, planned: int) -> str:
    """Describe how many errors were injected."""
    text = f"{faulter.happened} of {planned} errors were injected"
    if faulter.unclear:
        text += f", {faulter.unclear} could not be followed by a power cut"
    if faulter.missed:
        text += f", {len(faulter.missed)} missed: {'; '.join(faulter.missed[:2])}"
    return text


def _left_by(context: Context, explorer: Explorer, script: Script) -> Setup:
    """Run a script in another worker, and return the store that this worker leaves."""
    script = replace(script, words=tuple(replace(it, worker=_EARLIER) for it in script.words))
    world = explorer.world()
    answered = leave(explorer, context.pool.take(), world, script)
    states = script.history(answered, context.capabilities).left()
    if context.capabilities.uses_path:
        return Setup(snapshot(world), states)
    return Setup(states=states, before=script)
