"""The traces that a chapter shows, made of its sentences, its excerpts and TLC's states."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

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
    file_prefixes = tuple(chapter.files)

    steps = []
    action_count = 0
    for written in chapter.steps:
        # A step of the chapter may pass over some actions before the one that it talks about.
        action_count += len(written.before) + 1
        step = run[actions_done.index(action_count)]

        # TLC's step has the files and the TLA+. The chapter adds its sentence and the Python code.
        code = [excerpts.function(entry, written.name) for entry in written.code]
        files = [replace(file, matters=file.name.startswith(file_prefixes)) for file in step.files]
        shown = (*step.excerpts, *code)
        steps.append(Step(step.actor, step.action, written.sentence, tuple(files), shown))
    return Trace(chapter.title, tuple(steps))


def whole_story(chapter: Chapter) -> tuple[Step, ...]:
    """Return every step of a chapter's story, including those that the chapter passes over."""
    return from_dead_letter.steps(_behaviour(chapter), excerpts.source(MODULE_PATH))


def broken_story(switch: Switch) -> Trace:
    """Return a chapter's example run with the bug of `switch`, up to the violation."""
    [chapter] = [chapter for chapter in chapters() if switch in chapter.switches]
    behaviour = _behaviour(chapter, switch)
    violated = evidence.load()[switch.model]["violated"]
    steps = from_dead_letter.steps(behaviour, excerpts.source(MODULE_PATH), violated)
    return Trace(switch.label, steps, verdict=file_systems.where(behaviour, violated))


def _behaviour(chapter: Chapter, switch: Switch | None = None) -> Behaviour:
    """Return the states that TLC has computed for a story, without the skipped actions.

    In a state, `told` counts the story's finished actions, and `todo` has each caller's next steps.
    """
    entry_name = chapter.name
    broken_names = {}
    if switch:
        entry_name = switch.model
        correct, broken = switch.replacement
        broken_names[correct] = broken
    recorded = evidence.behaviour(evidence.load()[entry_name]).states

    states = [recorded[0]]
    actions = []
    for before, after in pairwise(recorded):
        is_skipped = all(before[name] == after[name] for name in before.keys() - {"told"})
        if is_skipped:
            continue

        # TLC gives all steps of a story one name. The real one is in the story, as in "Write(A)",
        # or, for "A until Write", it is the next step of A's only thread, which has the number 1.
        written = chapter.actions[before["told"]]
        if " until " in written:
            worker = written.partition(" until ")[0]
            action = before["todo"][worker, 1][0]
        else:
            action = written.partition("(")[0]

        states.append(after)
        actions.append(broken_names.get(action, action))
    return Behaviour(states, actions)


def counterexample(model: str) -> Trace:
    """Return TLC's counterexample. Its verdict says on which file systems it can happen."""
    entry = evidence.load()[model]
    behaviour = evidence.behaviour(entry)
    module = excerpts.source(MODULE_PATH)
    trace = from_dead_letter.counterexample(model, behaviour, module, entry["violated"])
    return replace(trace, verdict=file_systems.where(behaviour, entry["violated"]))


def names_in_actions(chapter: Chapter) -> set[str]:
    """Return the names that occur in the bodies of the TLA+ actions of a chapter's own steps."""
    code = {excerpt for step in story(chapter).steps for excerpt in step.excerpts}

    names: set[str] = set()
    for excerpt in code:
        if excerpt.path == MODULE_PATH:  # The other excerpts are in Python.
            definition = without_comments("\n".join(excerpt.lines))
            body = definition.partition("==")[2]
            names.update(re.findall(r'(?<!["\w.])\w+', body))  # Strings and fields are left out.
    return names


def shortest(switch: Switch) -> str:
    """Say how a reader lets TLC search the broken design without the chapter's story."""
    return (
        "TLC has computed these steps from the story of this chapter. To let it search for the "
        f"shortest counterexample, run `lychgate check --trace {switch.model}`."
    )


def consequences(switch: Switch) -> Consequences:
    """Collect what TLC, Hypothesis and the conformance suite say about a deliberate bug."""
    # A failure of Hypothesis is recorded for only a few of the bugs.
    failure = evidence.load().get(switch.name, {})
    return Consequences(
        gap=excerpts.gap(switch),
        counterexample=broken_story(switch),
        shrunk=failure.get("steps", ()),
        error=failure.get("error", ""),
        suite=_finding(switch),
    )


def _finding(switch: Switch) -> str:
    """Say what the conformance suite finds in the chapter's story, and how a reader can see it."""
    return (
        f'The conformance suite plays this story on real files, and reports: "{switch.finding}" '
        f"To see the whole finding, run `{switch.command}`."
    )
