"""Joins the sentences, the excerpts and the evidence into what both forms of a chapter show."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import accumulate

from dev.chapters import evidence, excerpts
from dev.chapters.chapter import Chapter, Switch
from lychgate_conformance.harness.case import case_of
from lychgate_tools.page import from_dead_letter
from lychgate_tools.page.from_dead_letter import MODULE_PATH, Behaviour
from lychgate_tools.page.trace import Excerpt, Step, Trace


@dataclass(frozen=True)
class Consequences:
    """What each of the three checks says about a switch. The sentences may contain `code`."""

    gap: Sequence[Excerpt]
    tlc: str
    counterexample: Trace | None
    hypothesis: str
    shrunk: Sequence[str]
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
    entry = evidence.load()[model]
    behaviour, module = evidence.behaviour(entry), excerpts.source(MODULE_PATH)
    return from_dead_letter.counterexample(model, behaviour, module, entry["violated"])


def consequences(switch: Switch) -> Consequences:
    entries = evidence.load()
    model, failure = entries[switch.model], entries[switch.name]
    if model["violated"]:
        tlc = (
            f"TLC finds that the model `{switch.model}` violates `{model['violated']}`. "
            f"Its counterexample has {len(model['states'])} states. TLC looks for a short one, so "
            "its workers and failures may differ from those of this chapter's story."
        )
    else:
        tlc = (
            f"TLC finds no counterexample: the guarantees hold in all {model['distinct']:,} "
            f"states of the model `{switch.model}`."
        )
    hypothesis = (
        "The Hypothesis machine notices that the code no longer takes the steps of the "
        "specification. It shrinks the failure to these calls of its rules. The last line says how "
        "the code then differs from the specification."
    )
    return Consequences(
        gap=excerpts.gap(switch),
        tlc=tlc,
        counterexample=counterexample(switch.model) if model["violated"] else None,
        hypothesis=hypothesis,
        shrunk=failure["steps"],
        error=failure["error"],
        suite=switch.no_case or _case(switch),
    )


def _case(switch: Switch) -> str:
    [case] = map(case_of, switch.mutant.kills)
    return (
        f"The conformance case `{case.id}` ({case.title}) fails on a backend with this gap, and "
        f"its message says `{switch.suite_says}`. To see that, run "
        f"`lychgate conform --mutant {switch.name} --case {case.id}`."
    )
