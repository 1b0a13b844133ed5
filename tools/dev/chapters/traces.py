"""Joins the sentences, the excerpts and the evidence into what both forms of a chapter show."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import accumulate

from dev.chapters import evidence, excerpts, file_systems
from dev.chapters.chapter import Chapter, Switch
from lychgate_tools.page import from_dead_letter
from lychgate_tools.page.from_dead_letter import MODULE_PATH, Behaviour
from lychgate_tools.page.trace import Excerpt, Step, Trace

MACHINE = (
    "The machine takes random steps of the specification in the broken code. It shrinks the "
    "failure to these steps, and the last line says how the code then differs."
)


@dataclass(frozen=True)
class Consequences:
    """What each of the three checks says about a switch. The sentences may contain `code`."""

    gap: Sequence[Excerpt]
    counterexample: Trace
    shrunk: Sequence[str]
    """These steps fail in the Hypothesis machine. Only a few switches show them."""
    error: str
    suite: str


def story(chapter: Chapter) -> Trace:
    """Return the run that a chapter tells, with one step for each of `chapter.steps`."""
    run = whole_story(chapter)
    told = [state["told"] for state in evidence.behaviour(evidence.load()[chapter.name]).states]
    ends = accumulate(len(written.before) + 1 for written in chapter.steps)
    steps = []
    for written, end in zip(chapter.steps, ends, strict=True):
        step = run[told.index(end)]
        code = [excerpts.function(entry, written.name) for entry in written.code]
        files = [replace(it, matters=it.name.startswith(tuple(chapter.files))) for it in step.files]
        shown = (*step.excerpts, *code)
        steps.append(Step(step.actor, step.action, written.sentence, tuple(files), shown))
    return Trace(chapter.title, tuple(steps))


def whole_story(chapter: Chapter) -> tuple[Step, ...]:
    """Return every step of a chapter's story, including those that the chapter passes over."""
    states, _ = evidence.behaviour(evidence.load()[chapter.name])
    # TLC gives all steps of a story one name, so we take each name from the story or the caller.
    actions = []
    for state in states[:-1]:
        caller, until, _ = chapter.actions[state["told"]].partition(" until ")
        actions.append(state["todo"][caller, 1][0] if until else caller.partition("(")[0])
    return from_dead_letter.steps(Behaviour(states, actions), excerpts.source(MODULE_PATH))


def counterexample(model: str) -> Trace:
    """Return TLC's counterexample. Its verdict says on which file systems it can happen."""
    entry = evidence.load()[model]
    behaviour, module = evidence.behaviour(entry), excerpts.source(MODULE_PATH)
    trace = from_dead_letter.counterexample(model, behaviour, module, entry["violated"])
    return replace(trace, verdict=file_systems.where(behaviour, entry["violated"]))


def consequences(switch: Switch) -> Consequences:
    failure = evidence.load().get(switch.name, {})
    return Consequences(
        gap=excerpts.gap(switch),
        counterexample=counterexample(switch.model),
        shrunk=failure.get("steps", ()),
        error=failure.get("error", ""),
        suite=switch.no_scenario or _scenario(switch),
    )


def _scenario(switch: Switch) -> str:
    """Say how the suite catches a switch. The test of the mutants requires exactly that."""
    kind, scenario, effect = switch.mutant.notes["suite"].split()
    return (
        f"The conformance suite finds this gap in its scenario `{scenario}`, and reports the "
        f"effect `{effect}`. To see the whole finding, run "
        f"`lychgate conform --mutant {switch.name} --only {kind} --scenario {scenario}`."
    )
