"""The cases of levels 2 and 3 use these functions to check the crash states of a script.

A *word* is one operation of a script, such as `task:a` (see `blackbox.dialect`).
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from lychgate_conformance.adapter.served import ServerPlace
from lychgate_conformance.blackbox.causes import diagnose
from lychgate_conformance.blackbox.checker import Checker
from lychgate_conformance.blackbox.dialect import offered
from lychgate_conformance.blackbox.examination import Bounds, CrashCounts, CrashFailure, Examination
from lychgate_conformance.blackbox.explain import effect, explain
from lychgate_conformance.blackbox.explorer import Explorer
from lychgate_conformance.blackbox.failed_state import evidence
from lychgate_conformance.blackbox.injector import Strike
from lychgate_conformance.blackbox.kill_runner import Killed, KillRunner
from lychgate_conformance.blackbox.reboot import can_reboot
from lychgate_conformance.blackbox.scope import unseen
from lychgate_conformance.blackbox.script import Script
from lychgate_conformance.blackbox.strace_adapter import need_strace
from lychgate_conformance.blackbox.successor import crashes_after_kills
from lychgate_conformance.cases.support.findings import findings
from lychgate_conformance.cases.support.sampling import evenly, sample
from lychgate_conformance.cases.support.scenario import Scenario, control, words_in
from lychgate_conformance.harness.context import Context
from lychgate_conformance.verdict import THROUGH, NotMeasured, effect_of

BOUNDS = Bounds()
KILLS_MAX = 60
"""A case makes at most this many real kills. If there are more calls, it takes an even sample."""
SUCCESSIONS_MAX = 16
"""A case makes at most this many kills after which another worker goes on."""
SERVER_BOUNDS = Bounds(states_max=75, again_max=30, further_max=1, failures_max=8)
"""A server is started for each crash state, so it gets fewer of them."""

Examinations = Callable[[Explorer], Iterator[Examination]]


def explorer_for(context: Context, bounds: Bounds, server: ServerPlace | None = None) -> Explorer:
    base = Path(tempfile.mkdtemp(dir=context.root))
    bounds = replace(bounds, seed=context.rng.randrange(1 << 30), model=context.model)
    return Explorer(context.target, base, bounds, context.clock.left, context.pool, server)


def crashes(context: Context, scenario: Scenario, boot: int) -> None:
    """Record the script, and check the crash states of kills (`boot` 0) or of power cuts (1)."""
    if boot and not can_reboot():
        context.notes.append("the boot id was not changed, because mounts are not allowed here")
    script = scenario.script_for(context.target, f"{scenario.before} {scenario.script}")
    kinds = [it.kind for it in script.words]
    since = min(place for place, kind in enumerate(kinds) if kind in scenario.interrupted)
    bounds = replace(BOUNDS, states_max=scenario.states_max)
    _explore(
        context,
        script,
        bounds,
        lambda it: it.examinations(script, boot, since, scenario.recoveries),
    )


def successions(context: Context, scenario: Scenario) -> None:
    """Kill a worker at each call of its last word, let another one go on, and cut the power."""
    first = scenario.script_for(context.target, scenario.script)
    (text,) = scenario.others
    second = replace(first, words=offered(words_in(scenario.profile, text), context.methods))
    whole = replace(first, words=(*first.words, *second.words))

    def choose(kills: Sequence[Strike]) -> Iterable[Strike]:
        places = evenly(kills, SUCCESSIONS_MAX, context.rng)
        return sample(context, places, SUCCESSIONS_MAX, "calls to kill at")

    _explore(context, whole, BOUNDS, lambda it: crashes_after_kills(it, first, second, choose))


def _explore(context: Context, script: Script, bounds: Bounds, examinations: Examinations) -> None:
    """Explore a script that works without a crash. Raises Failed with the causes of bad states.

    While a share of --budget is left, a run that has left states out is repeated with twice as
    many.
    """
    need_strace()
    server = context.target.server
    with ExitStack() as stack:
        plain = explorer_for(context, BOUNDS)
        stack.callback(plain.end)
        control(context, plain, script)
        place = None if server is None else ServerPlace(server)
        explorer = explorer_for(context, bounds if server is None else SERVER_BOUNDS, place)
        stack.callback(explorer.end)
        _diagnose_each(context, plain, explorer, examinations(explorer), script)
        while explorer.tally.left_out and context.clock.has_share():
            bounds, explorer.tally = explorer.bounds, CrashCounts()
            explorer.bounds = replace(
                bounds, states_max=2 * bounds.states_max, again_max=2 * bounds.again_max
            )
            _diagnose_each(context, plain, explorer, examinations(explorer), script)
        context.notes.append(str(explorer.tally))
        if explorer.tally.left_out:
            context.partial.append(explorer.tally.left_out)


def _diagnose_each(
    context: Context,
    plain: Explorer,
    explorer: Explorer,
    examinations: Iterator[Examination],
    script: Script,
) -> None:
    causes: set[str] = set()
    with findings(context) as found:
        for examination in examinations:
            examples, suggestion = diagnose(examination, explorer.tally, causes)
            if not examples:
                continue
            causes.update(examples)
            first = next(iter(examples.values()))
            if not found:
                if first.start is None:
                    _control_beginnings(context, plain, script, first.acked)
                _keep(context, explorer.checker(first.script, first.boot), first)
            for cause, failure in examples.items():
                signature = effect(failure) + THROUGH + cause
                found[signature] = explain(failure)
            found[signature] = f"{found[signature]}\n{suggestion}".rstrip()


def _control_beginnings(context: Context, explorer: Explorer, script: Script, acked: int) -> None:
    """Run the words before a crash without the crash, since later words may hide a wrong state."""
    for count in (acked, acked + 1):
        if count:
            control(context, explorer, replace(script, words=script.words[:count]))


def real_kills(context: Context, scenario: Scenario) -> None:
    """Run the script once for each call that changes the store or uses a connection to it, and
    send SIGKILL before that call."""
    script = scenario.script_for(context.target, scenario.script)
    explorer = explorer_for(context, BOUNDS)
    killer = KillRunner(context.target, context.pool, context.clock.left)
    try:
        control(context, explorer, script)
        calls = killer.points(script)
        if len(calls) <= len(script.words):  # The only calls are the writes of the replies.
            raise unseen(context.capabilities, "the adapter")
        places = evenly(range(1, len(calls) + 1), KILLS_MAX, context.rng)
        chosen = sample(context, places, KILLS_MAX, "calls to kill at")
        checker = explorer.checker(script, 0)
        kills = (killer.kill(script, it, checker) for it in chosen)
        _judge(context, explorer, checker, kills)
        text = f"killed at {killer.happened} of {len(places)} calls"
        context.notes.append(text)
        if killer.missed:
            missed = ", ".join(map(str, killer.missed[:5]))
            raise NotMeasured(f"{text}; calls that were not reached: {missed}")
    finally:
        killer.end()
        explorer.end()


def _judge(
    context: Context, explorer: Explorer, checker: Checker, kills: Iterable[Killed | None]
) -> None:
    """Check the state after each kill. Consecutive kills with the same effect count as one bug."""
    before = ""
    with findings(context) as found:
        for it in filter(None, kills):
            problem, view = it.outcome.error, it.outcome.view
            if not problem and not it.history.allows(view, it.acked, False):
                problem = it.history.difference(view, it.acked, False)
            problem = problem or checker.further(it.left, view)
            shows = problem and effect_of(problem)
            if shows and shows != before:
                if not found:
                    _control_beginnings(context, explorer, it.script, it.acked)
                    _keep(context, checker, it.failure(problem))
                signature = f"{shows} if it is killed in {it.history.answered[-1].method}"
                found.setdefault(signature, explain(it.failure(problem)))
            before = shows


def _keep(context: Context, checker: Checker, failure: CrashFailure) -> None:
    """Keep the crash state of a failure for the report, if the store has files."""
    if context.capabilities.uses_path:
        state = failure.state
        context.crash_state = evidence(state, checker, failure.script.frequency, failure.boot)
