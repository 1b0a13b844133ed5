"""Shared by the cases of levels 2 and 3: explore a script, and report what was tested."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

from lychgate_conformance.blackbox.checker import Checker
from lychgate_conformance.blackbox.crash_states import Bounds
from lychgate_conformance.blackbox.cure import diagnose
from lychgate_conformance.blackbox.delivery_script import KINDS, QueueScript
from lychgate_conformance.blackbox.dialect import fitted, offered, parse_words, words_of
from lychgate_conformance.blackbox.explain import effect, explain
from lychgate_conformance.blackbox.explorer import CrashFailure, Explorer
from lychgate_conformance.blackbox.failed_state import evidence
from lychgate_conformance.blackbox.kill_runner import Killed, KillRunner
from lychgate_conformance.blackbox.reboot import can_reboot
from lychgate_conformance.blackbox.scope import unseen
from lychgate_conformance.blackbox.script import Script
from lychgate_conformance.blackbox.strace_adapter import need_strace
from lychgate_conformance.blackbox.successor import crashes_after_kills
from lychgate_conformance.cases.support.findings import findings
from lychgate_conformance.harness.context import Context
from lychgate_conformance.harness.delivery_queue import BEGIN_MS
from lychgate_conformance.harness.target import Target
from lychgate_conformance.verdict import ANOTHER_FAULT, Failed, Inconclusive, NotMeasured, effect_of

BOUNDS = Bounds()
KILLS_MAX = 60
"""Real kills of one case; beyond it a seeded choice of the calls."""
SUCCESSIONS_MAX = 16
"""Kills of one case after which another worker goes on."""
_SHRINKS_MAX = 4
_SHRUNK = Bounds(states_max=1200, family_max=300)


def explore(context: Context, go: Callable[[Explorer], CrashFailure | None]) -> None:
    """Run an exploration in the case's directory; Failed with all that is known of a failure."""
    need_strace()
    explorer = explorer_for(context, replace(BOUNDS, seed=context.rng.randrange(1 << 30)))
    try:
        failure = go(explorer)
        context.notes.append(str(explorer.tally))
        if left_out := str(explorer.tally.partial):
            context.partial.append(left_out)
        if failure is not None:
            raise _found(context, explorer, failure)
    finally:
        explorer.end()


LIMITS = {"items_max": 8, "payload_bytes_max": 50, "segment_bytes": 400, "segments_max": 2}
"""Limits under which a few retries make a queue compact."""


def script_of(target: Target, text: str, frequency: float = 0.0, small: bool = False) -> Script:
    """The script of a text, in the words of the backend's profile.

    `small`: under limits that a few items fill, for a queue that takes such.
    """
    if target.claims.profile != "delivery":
        return Script.of(text, frequency)
    limits = LIMITS if small and target.claims.limits else {}
    now_ms = BEGIN_MS if target.clock else None
    return QueueScript(words_of(text, KINDS), limits=limits, now_ms=now_ms)


def fitted_script(context: Context, script: Script) -> Script:
    """The script as this backend can do it. NotClaimed when it cannot."""
    return replace(script, words=fitted(script.words, context.target.methods))


def explorer_for(context: Context, bounds: Bounds) -> Explorer:
    return Explorer(context.target, context.root, bounds, context.clock.left, context.pool)


def host_crashes(
    context: Context, text: str, frequency: float = 0.0, recoveries: int = 0, small: bool = False
) -> None:
    """Every crash state of a host crash, at any moment of a script."""
    if not can_reboot():
        context.notes.append("the boot id stays: mounts are not allowed here")
    script = fitted_script(context, script_of(context.target, text, frequency, small))
    explore(context, lambda explorer: explorer.host_crashes(script, recoveries))


def successions(context: Context, before: str, after: str, frequency: float = 0.0) -> None:
    """A worker is killed at each call of its last word, another goes on, and the host crashes."""
    first = fitted_script(context, Script.of(before, frequency))
    second = Script(offered(parse_words(after), context.target.methods), frequency)
    explore(context, lambda explorer: crashes_after_kills(explorer, first, second, SUCCESSIONS_MAX))


def process_kills(context: Context, text: str, frequency: float = 0.0, small: bool = False) -> None:
    """The crash state at entry and exit of every call, with every prefix of the write in flight."""
    script = fitted_script(context, script_of(context.target, text, frequency, small))
    explore(context, lambda explorer: explorer.process_kills(script))


def smallest(explorer: Explorer, failure: CrashFailure) -> CrashFailure:
    """The failure of a shorter script, where leaving words out still fails; a few are tried."""
    if not failure.is_repeatable:
        return failure
    explorer.bounds = _SHRUNK
    best = failure
    words = failure.history.answered[: failure.acked + 1]
    current = [it.word for it in words]
    for place in range(len(current) - 2, 0, -1)[:_SHRINKS_MAX]:
        shorter = replace(failure.script, words=tuple(current[:place] + current[place + 1 :]))
        if not any(word.kind == "open" for word in shorter.words):
            continue
        try:
            if best.host_crash:
                found = explorer.host_crashes(shorter)
            else:
                found = explorer.process_kills(shorter)
        except (Failed, Inconclusive, NotMeasured):
            continue
        if found is not None and found.acked < best.acked and effect(found) == effect(failure):
            best = found
            current = [it.word for it in found.history.answered[: found.acked + 1]]
    return best


def real_kills(context: Context, text: str, frequency: float = 0.0, small: bool = False) -> None:
    """SIGKILL at the entry of every call that changes the store, or is on a connection to it; one
    run for each."""
    script = fitted_script(context, script_of(context.target, text, frequency, small))
    explorer = explorer_for(context, BOUNDS)
    killer = KillRunner(context.target, context.pool, context.clock.left)
    try:
        calls = killer.points(script)
        if len(calls) <= len(script.words):  # answers only
            raise unseen(context.claims, "the adapter")
        places = range(1, len(calls) + 1)
        chosen: Sequence[int] = places
        if len(places) > KILLS_MAX:
            chosen = random.Random(context.rng.random()).sample(places, KILLS_MAX)
        checker = explorer.checker(script, 0)
        _judge(context, checker, (killer.kill(script, it, checker) for it in sorted(chosen)))
        text = f"{killer.happened} kills of {len(places)} places"
        context.notes.append(text)
        if len(chosen) < len(places):
            context.partial.append(f"{len(chosen)} of {len(places)} calls were killed at")
        if killer.missed:
            missed = ", ".join(map(str, killer.missed[:5]))
            raise NotMeasured(f"{text}; calls that were not reached: {missed}")
    finally:
        killer.end()
        explorer.end()


def _judge(context: Context, checker: Checker, kills: Iterable[Killed | None]) -> None:
    """Kills in a row that have the same effect show one fault."""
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
                    _keep(context, checker, it.failure(problem))
                signature = f"{shows} if it is killed in {it.history.answered[-1].method}"
                found.setdefault(signature, explain(it.failure(problem)))
            before = shows


def _found(context: Context, explorer: Explorer, failure: CrashFailure) -> Failed:
    """All faults of the failure's recording, and their cure, as the end of a case."""
    faults, cure = diagnose(explorer, failure)
    first, *others = faults.values()
    if not others and context.known_faults.isdisjoint(faults):
        first = smallest(explorer, first)
    _keep(context, explorer.checker(first.script, first.boot), first)
    text = ANOTHER_FAULT.join(map(explain, (first, *others)))
    return Failed(f"{text}\n{cure}".rstrip(), "\n".join(faults))


def _keep(context: Context, checker: Checker, failure: CrashFailure) -> None:
    """Keeps its crash state for the report, if the store has files."""
    if context.claims.uses_path:
        state = failure.met.crash_state
        context.crash_state = evidence(state, checker, failure.script.frequency, failure.boot)
