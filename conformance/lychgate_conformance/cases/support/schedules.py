"""The cases of level 5 use these functions to pause a worker at each of its system calls.

A *word* is one operation of a script, such as `task:a` (see `blackbox.dialect`).
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from lychgate_conformance.blackbox.dialect import (
    READS,
    SILENT,
    call_of,
    lacking,
    offered,
    parse_words,
)
from lychgate_conformance.blackbox.explain import crash_state_lines
from lychgate_conformance.blackbox.pause import ANSWER
from lychgate_conformance.blackbox.schedule import Played, Schedule
from lychgate_conformance.blackbox.schedule_runner import ScheduleRunner
from lychgate_conformance.blackbox.scope import unseen
from lychgate_conformance.cases.support.findings import findings
from lychgate_conformance.cases.support.sampling import evenly, sample
from lychgate_conformance.cases.support.scenario import Scenario
from lychgate_conformance.harness.case import BATCH_S
from lychgate_conformance.harness.context import Context
from lychgate_conformance.verdict import (
    THROUGH,
    Failed,
    Inconclusive,
    NotMeasured,
    NotSupported,
    charged_to,
    effect_of,
)

PLACES_MAX = 24
"""A word is paused at no more than this many calls, which are an even sample. A case tries the
other calls too while its share of the budget lasts.
"""
PAIRS_MAX = 30
"""This limit applies instead if a word is paused twice."""
KILLS_MAX = 12
"""This limit applies instead if the paused worker is killed, which costs a new process."""
_MAY_DO_NOTHING = ("close", *SILENT, *READS)
"""A store need not touch its files for these words, so the reply may be their only call."""
_NEAR = 2
"""When a history is shortened, the pause may move by up to this many calls."""


@dataclass(slots=True)
class _Tally:
    """This counts the schedules of a case."""

    played: int = 0
    waited: int = 0
    missed: int = 0

    def __str__(self) -> str:
        text = f"{self.played} schedules, {self.waited} words waited"
        if self.missed:
            text += f"; in {self.missed} more, the worker finished before its pause"
        return text


def paused(context: Context, scenario: Scenario, killed: bool = False) -> None:
    """Pause worker 1 before each call of its word, and let other workers do their words then.

    If those have a bar in them (`2/dead:b | 3/dead:c`), worker 1 is paused twice.
    """
    runner = ScheduleRunner(context.target, context.pool, context.clock.left)
    tally = _Tally()
    try:
        if context.schedule:
            _play(runner, [Schedule.of(context.schedule, BATCH_S)], tally, context)
            if not tally.played:
                raise NotMeasured("worker 1 finished its call before the pause of the schedule")
        else:
            methods = context.target.methods
            (word,) = parse_words(scenario.word)
            if (name := lacking(word, methods)) is not None:
                raise NotSupported(f"not supported: the backend has no {name}()")
            earlier = offered(parse_words(scenario.script), methods)
            first = Schedule(earlier, word, (ANSWER,), ((),), killed, BATCH_S)
            _play(runner, _plans(runner, first, scenario.others, context), tally, context)
    except Inconclusive as error:
        raise Inconclusive(f"{error}; so far {tally}") from error
    finally:
        context.notes.append(str(tally))
        runner.end()


def _plans(
    runner: ScheduleRunner, first: Schedule, others: Sequence[str], context: Context
) -> Iterator[Schedule]:
    """Yield the schedules of a case, after one run that counts the calls of the word."""
    counted = runner.play(replace(first, killed=False))
    if counted.problem:
        raise Failed(explanation(counted), charged_to("calls", counted.problem))
    if not counted.stops:
        raise NotMeasured(f"the tracer did not see the reply to {first.word}")
    places = counted.stops[0].number
    may_buffer = context.capabilities.uses_path and context.capabilities.fsync_policy != "always"
    may_do_nothing = (*_MAY_DO_NOTHING, *(("task", "done") if may_buffer else ()))
    if places == 1 and first.word.kind not in may_do_nothing:
        raise unseen(context.capabilities, str(first.word), lazy=first.word.kind == "open")
    methods = context.target.methods
    texts = [[offered(parse_words(it), methods) for it in text.split("|")] for text in others]
    groups = [tuple(it) for it in texts if all(it)]
    if not groups:
        raise NotSupported("not supported: the backend lacks the methods of the other workers")
    depth = len(groups[0])
    stops = list(itertools.combinations(range(1, places + 1), depth))
    most = KILLS_MAX if first.killed else PLACES_MAX if depth == 1 else PAIRS_MAX
    for stop in sample(context, evenly(stops, most, context.rng), most, "places to pause at"):
        for group in groups:
            yield replace(first, stops=stop, during=group)


def _play(
    runner: ScheduleRunner, plans: Iterable[Schedule], tally: _Tally, context: Context
) -> None:
    with findings(context) as found:
        for plan in plans:
            played = runner.play(plan)
            tally.waited += played.waited
            tally.played += played.happened
            tally.missed += not played.happened
            if not played.problem or (signature := _signature(played)) in found:
                continue
            hangs = effect_of(played.problem) == "hangs"  # Each further hang would cost a timeout.
            if not hangs and (anyway := _without_overlap(runner, plan)) is not None:
                found.setdefault(*anyway)
                continue
            if not hangs and signature not in context.known_bugs:
                played = smallest(runner, played)
            context.replay = context.replay or (
                "--schedule",
                str(_without_last_pause(played.schedule)),
            )
            found[signature] = explanation(played)
            if hangs:
                return


def _without_overlap(runner: ScheduleRunner, plan: Schedule) -> tuple[str, str] | None:
    """Play the same words one after the other. Return a signature and a text if that fails too.

    A worker that is killed is then killed at the same call, before the others begin.
    """
    others = tuple(word for group in plan.during for word in group)
    if plan.killed:
        played = runner.play(replace(plan, during=((),) * len(plan.stops), after=others))
        signature = charged_to("process kill", played.problem)
    else:
        played = runner.play(replace(plan, stops=(ANSWER,), during=((),), after=others))
        signature = charged_to("calls", played.problem)
    return (signature, explanation(played)) if played.problem else None


def _signature(played: Played) -> str:
    """Return the effect and the paused method, or an empty string for a good run."""
    word = played.schedule.word
    method = "open" if word.kind == "open" else call_of(word, 0, 1).method
    how = "kill" if played.schedule.killed else "pause"
    return played.problem and f"{effect_of(played.problem)}{THROUGH}a {how} in {method}"


def smallest(runner: ScheduleRunner, played: Played) -> Played:
    """Reproduce a failure with new processes, and shorten its history as far as possible.

    Unless worker 1 is killed, it is also paused before its reply, so that its last calls are shown.
    """
    schedule = played.schedule
    if not schedule.killed and ANSWER not in schedule.stops:
        stops, during = (*schedule.stops, ANSWER), (*schedule.during, ())
        schedule = replace(schedule, stops=stops, during=during)
    again = runner.play(schedule, fresh=True)
    best = again if _signature(again) == _signature(played) else played
    for place in reversed(range(len(best.schedule.before))):
        before = best.schedule.before
        if before[place].kind == "open":
            continue
        shorter = replace(best.schedule, before=(*before[:place], *before[place + 1 :]))
        for near in _near(shorter):
            tried = runner.play(near)
            if _signature(tried) == _signature(played):
                best = tried
                break
    return best


def _near(schedule: Schedule) -> Iterator[Schedule]:
    first, *rest = schedule.stops
    for shift in sorted(range(-_NEAR, _NEAR + 1), key=abs):
        stops = tuple(it if it == ANSWER else it + shift for it in (first, *rest))
        if first == ANSWER or first + shift > 0:
            yield replace(schedule, stops=stops)


def _without_last_pause(schedule: Schedule) -> Schedule:
    """Return the schedule without the pause that only serves to show the last calls."""
    if len(schedule.stops) > 1 and schedule.stops[-1] == ANSWER and not schedule.during[-1]:
        return replace(schedule, stops=schedule.stops[:-1], during=schedule.during[:-1])
    return schedule


def explanation(played: Played) -> str:
    """Describe a failure with its schedule, its history and the files at the end."""
    shown = _without_last_pause(played.schedule)
    lines = [played.problem, f"schedule: {shown}", "history:"]
    lines += [f"  {text}" for text in played.lines]
    if played.crash_state is not None:
        lines += [
            "files at the end:",
            *(f"  {text}" for text in crash_state_lines(played.crash_state)),
        ]
    return "\n".join(lines)
