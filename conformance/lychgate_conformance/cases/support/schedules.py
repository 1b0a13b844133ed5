"""Shared by the cases of level 5: every place to stop a worker at, and the text of a finding."""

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
"""Stops of one word that are tried with each thing that others do: an even sample where there are
more, and the rest as far as the case's share of a budget goes."""
PAIRS_MAX = 30
"""The same where a word is stopped twice."""
KILLS_MAX = 12
"""The same where the stopped worker is killed: each needs a new process."""
_MAY_DO_NOTHING = ("close", *SILENT, *READS)
"""Words for which a store need not touch its files; they are stopped before their answer only."""
_NEAR = 2
"""A stop is looked for so many calls around its place when the history gets shorter."""


@dataclass(slots=True)
class _Tally:
    """What was looked at."""

    played: int = 0
    waited: int = 0
    missed: int = 0

    def __str__(self) -> str:
        text = f"{self.played} schedules, {self.waited} words waited"
        if self.missed:
            text += f"; in {self.missed} more the worker ended before its stop: not counted"
        return text


def paused(context: Context, scenario: Scenario, killed: bool = False) -> None:
    """Stop worker 1 before each call of its word, and let other workers do their words then.

    If those have a bar in them (`2/dead:b | 3/dead:c`), worker 1 is stopped twice.
    """
    runner = ScheduleRunner(context.target, context.pool, context.clock.left)
    tally = _Tally()
    try:
        if context.schedule:
            _play(runner, [Schedule.of(context.schedule, BATCH_S)], tally, context)
            if not tally.played:
                raise NotMeasured("worker 1 has ended its word before the stop of the schedule")
        else:
            methods = context.target.methods
            (stands,) = parse_words(scenario.word)
            if (name := lacking(stands, methods)) is not None:
                raise NotSupported(f"not supported: the backend has no {name}()")
            earlier = offered(parse_words(scenario.script), methods)
            first = Schedule(earlier, stands, (ANSWER,), ((),), killed, BATCH_S)
            _play(runner, _plans(runner, first, scenario.others, context), tally, context)
    except Inconclusive as error:
        raise Inconclusive(f"{error}; so far {tally}") from error
    finally:
        context.notes.append(str(tally))
        runner.end()


def _plans(
    runner: ScheduleRunner, first: Schedule, others: Sequence[str], context: Context
) -> Iterator[Schedule]:
    """Every schedule of a case, the early stops first."""
    counted = runner.play(replace(first, killed=False))
    if counted.problem:
        raise Failed(explanation(counted), charged_to("calls", counted.problem))
    if not counted.stops:
        raise NotMeasured(f"the answer to {first.word} was not seen to be written")
    places = counted.stops[0].number
    may_buffer = context.capabilities.uses_path and context.capabilities.fsync_policy != "always"
    may_do_nothing = (*_MAY_DO_NOTHING, *(("task", "done") if may_buffer else ()))
    if places == 1 and first.word.kind not in may_do_nothing:
        raise unseen(context.capabilities, str(first.word), lazy=first.word.kind == "open")
    methods = context.target.methods
    texts = [[offered(parse_words(it), methods) for it in text.split("|")] for text in others]
    groups = [tuple(it) for it in texts if all(it)]
    if not groups:
        raise NotSupported("not supported: the backend lacks what others were to do meanwhile")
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
            hangs = effect_of(played.problem) == "hangs"  # each further hang costs a time-out
            if not hangs and (anyway := _without_overlap(runner, plan)) is not None:
                found.setdefault(*anyway)
                continue
            if not hangs and signature not in context.known_bugs:
                played = smallest(runner, played)
            context.replay = context.replay or ("--schedule", str(_without_answer(played.schedule)))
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
    """The effect, and the method that is not safe while others work; empty for a good run."""
    word = played.schedule.word
    method = "open" if word.kind == "open" else call_of(word, 0, 1).method
    how = "kill" if played.schedule.killed else "pause"
    return played.problem and f"{effect_of(played.problem)}{THROUGH}a {how} in {method}"


def smallest(runner: ScheduleRunner, played: Played) -> Played:
    """The same failure by new processes, with a shorter history where that fails as well.

    Where worker 1 lives on, it is stopped before its answer too: so its last calls are shown.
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


def _without_answer(schedule: Schedule) -> Schedule:
    """The schedule without the stop that only shows the last calls."""
    if len(schedule.stops) > 1 and schedule.stops[-1] == ANSWER and not schedule.during[-1]:
        return replace(schedule, stops=schedule.stops[:-1], during=schedule.during[:-1])
    return schedule


def explanation(played: Played) -> str:
    """A finding: the schedule, what happened, the files."""
    shown = _without_answer(played.schedule)
    lines = [played.problem, f"schedule: {shown}", "history:"]
    lines += [f"  {text}" for text in played.lines]
    if played.crash_state is not None:
        lines += [
            "files at the end:",
            *(f"  {text}" for text in crash_state_lines(played.crash_state)),
        ]
    return "\n".join(lines)
