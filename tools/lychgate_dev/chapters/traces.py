"""The traces that a chapter shows, made of its sentences, its excerpts and TLC's states."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import accumulate, pairwise

from lychgate_dev.chapters import evidence, excerpts, file_systems
from lychgate_dev.chapters.chapter import Chapter, Switch, chapters
from lychgate_tools.tlc.spec_text import without_comments
from lychgate_tools.traces import from_dead_letter
from lychgate_tools.traces.from_dead_letter import MODULE_PATH, Behaviour
from lychgate_tools.traces.trace import Excerpt, Step, Trace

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
    """The steps that fail in the Hypothesis machine. Only a few switches show them."""
    error: str
    suite: str


def story(chapter: Chapter) -> Trace:
    """Return the run that a chapter tells, with one step for each of `chapter.steps`."""
    run = whole_story(chapter)
    # The TLA+ variable `told` counts the actions of the story that are over.
    actions_done = [state["told"] for state in _behaviour(chapter).states]
    ends = accumulate(len(written.before) + 1 for written in chapter.steps)
    steps = []
    for written, end in zip(chapter.steps, ends, strict=True):
        step = run[actions_done.index(end)]
        code = [excerpts.function(entry, written.name) for entry in written.code]
        files = [
            replace(file, matters=file.name.startswith(tuple(chapter.files))) for file in step.files
        ]
        shown = (*step.excerpts, *code)
        steps.append(Step(step.actor, step.action, written.sentence, tuple(files), shown))
    return Trace(chapter.title, tuple(steps))


def whole_story(chapter: Chapter) -> tuple[Step, ...]:
    """Return every step of a chapter's story, including those that the chapter passes over."""
    return from_dead_letter.steps(_behaviour(chapter), excerpts.source(MODULE_PATH))


def broken_story(switch: Switch) -> Trace:
    """Return a chapter's example run with the bug of `switch`, up to the violation."""
    [chapter] = [chapter for chapter in chapters() if switch in chapter.switches]
    behaviour, violated = _behaviour(chapter, switch), evidence.load()[switch.model]["violated"]
    steps = from_dead_letter.steps(behaviour, excerpts.source(MODULE_PATH), violated)
    return Trace(switch.label, steps, verdict=file_systems.where(behaviour, violated))


def _behaviour(chapter: Chapter, switch: Switch | None = None) -> Behaviour:
    """Return the states that TLC has computed for a story, without the skipped actions.

    In a state, `told` counts the story's finished actions, and `todo` has each caller's next steps.
    """
    recorded, _ = evidence.behaviour(evidence.load()[switch.model if switch else chapter.name])
    replaced = dict([switch.replacement]) if switch else {}
    states, actions = [recorded[0]], []
    for before, after in pairwise(recorded):
        if any(before[variable] != after[variable] for variable in before.keys() - {"told"}):
            # TLC gives all steps of a story one name, so we take it from the story or the caller.
            caller, until, _ = chapter.actions[before["told"]].partition(" until ")
            action = before["todo"][caller, 1][0] if until else caller.partition("(")[0]
            states.append(after)
            actions.append(replaced.get(action, action))
    return Behaviour(states, actions)


def counterexample(model: str) -> Trace:
    """Return TLC's counterexample. Its verdict says on which file systems it can happen."""
    entry = evidence.load()[model]
    behaviour, module = evidence.behaviour(entry), excerpts.source(MODULE_PATH)
    trace = from_dead_letter.counterexample(model, behaviour, module, entry["violated"])
    return replace(trace, verdict=file_systems.where(behaviour, entry["violated"]))


def names_in_actions(chapter: Chapter) -> set[str]:
    """Return the names that occur in the bodies of the TLA+ actions which a chapter shows."""
    shown = [story(chapter), *map(broken_story, chapter.switches)]
    shown += map(counterexample, chapter.counterexamples)
    code = {
        excerpt
        for trace in shown
        for step in trace.steps
        if step.is_shown
        for excerpt in step.excerpts
    }
    actions = ("\n".join(excerpt.lines) for excerpt in code if excerpt.path == MODULE_PATH)
    bodies = " ".join(without_comments(action).partition("==")[2] for action in actions)
    return set(re.findall(r'(?<!["\w.])\w+', bodies))  # A string or a field is no name.


def shortest(switch: Switch) -> str:
    """Say how a reader lets TLC search the broken design without the chapter's story."""
    return (
        "TLC has computed these steps from the story of this chapter. To let it search for the "
        f"shortest counterexample, run `lychgate check --trace {switch.model}`."
    )


def consequences(switch: Switch) -> Consequences:
    """Collect what TLC, Hypothesis and the conformance suite say about a deliberate bug."""
    failure = evidence.load().get(switch.name, {})
    return Consequences(
        gap=excerpts.gap(switch),
        counterexample=broken_story(switch),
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
