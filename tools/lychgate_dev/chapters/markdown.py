"""The chapters as Markdown with pictures, for people who read them in the repository."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from difflib import unified_diff
from pathlib import PurePosixPath

from lychgate_dev.chapters import excerpts, traces
from lychgate_dev.chapters.chapter import Chapter, Exercise, Switch, chapters, operators, switches
from lychgate_tools.traces import draw
from lychgate_tools.traces.figure import describe, figure
from lychgate_tools.traces.trace import Excerpt, Step, Trace

FOLDER = "docs/explanation/how-it-works"
_GENERATED = (
    "<!-- `./dev chapters` makes this page from tools/lychgate_dev/chapters/text/{}.toml. -->"
)
_OPERATORS = """## The operators in these steps

[The overview](README.md#how-to-read-a-step) explains the variables, and the notation of TLA+.
"""


def files() -> dict[str, str]:
    """Return the text of every chapter and picture, by its path below `FOLDER`."""
    pictures: dict[str, str] = {}  # `_steps` and `_counterexample` add each picture that they show.
    pages = {}
    for chapter, following in zip(chapters(), [*chapters()[1:], None], strict=True):
        steps = "\n\n".join(_steps(chapter, pictures))
        shown = {}
        for model in chapter.counterexamples:
            blocks = _counterexample(traces.counterexample(model), model, pictures)
            shown[model] = "\n\n".join(blocks)

        end = "Back to [How it works](README.md)."
        if following:
            end = f"Next: [{following.title}]({following.name}.md). {end}"

        parts = (_GENERATED.format(chapter.name), page(chapter, steps, shown), end)
        pages[f"{chapter.name}.md"] = "\n\n".join(parts) + "\n"
    return pages | pictures


def page(chapter: Chapter, steps: str, counterexamples: Mapping[str, str]) -> str:
    """Return the prose of a chapter around its steps, which the site shows in another way."""
    parts = (f"# {chapter.title}", chapter.before, steps, _operators(chapter), chapter.after)
    text = "\n\n".join(part.strip() for part in (*parts, *_exercise(chapter.exercise)))

    # In the prose, `{MODEL}` stands for the counterexample of that model.
    for model, shown in counterexamples.items():
        text = text.replace(f"{{{model}}}", shown)
    return text


def _operators(chapter: Chapter) -> str:
    """Return a section that explains each operator that the steps of the chapter use."""
    used = traces.names_in_actions(chapter)
    rows = []
    for signature, meaning in operators().items():
        name = signature.partition("(")[0]
        if name in used:
            rows.append(f"| `{signature}` | {meaning} |")
    return "\n".join([_OPERATORS, "| operator | meaning |", "| --- | --- |", *rows])


def _steps(chapter: Chapter, pictures: dict[str, str]) -> Iterator[str]:
    """Yield the Markdown blocks of a chapter's steps, and add their SVG files to `pictures`."""
    steps = traces.story(chapter).steps
    known: set[tuple[str, int]] = set()
    for number, (step, written) in enumerate(zip(steps, chapter.steps, strict=True), 1):
        yield f"## {number}. {_name(step)}"
        yield step.sentence
        yield _picture(step, f"{chapter.name}-{number}", pictures)

        # A function appears in full only once. Later steps repeat just their own lines of it.
        for excerpt in step.excerpts:
            location = (excerpt.path, excerpt.first)
            if location in known and excerpt.marked:
                yield from _code(_marked_lines(excerpt))
            else:
                yield from _code(excerpt)
            known.add(location)

        if written.switch:
            yield from _switch(switches()[written.switch], pictures)


def _marked_lines(excerpt: Excerpt) -> Excerpt:
    """Return only the lines that take the step, for a function that the chapter has shown."""
    first, last = min(excerpt.marked), max(excerpt.marked)
    lines = excerpt.lines[first - excerpt.first : last - excerpt.first + 1]
    return replace(excerpt, first=first, lines=lines)


def _name(step: Step) -> str:
    return f"{step.actor}: `{step.action}`" if step.actor else f"`{step.action}`"


def _picture(step: Step, name: str, pictures: dict[str, str]) -> str:
    """Draw the files of a step into `pictures`, and return the Markdown that shows the image."""
    path = f"pictures/{name}.svg"
    pictures[path] = figure(step.files, standalone=True) + "\n"
    return f"![{describe(step.files)}]({path})"


def _code(excerpt: Excerpt) -> Iterator[str]:
    """Yield a link to the lines that matter, and then the excerpt."""
    path = PurePosixPath(excerpt.path)
    line = min(excerpt.marked or excerpt.removed or {excerpt.first})
    yield f"[`{path.name}`, line {line}](../../../{path}#L{line}):"

    if excerpt.removed or excerpt.added:
        language = "diff"
        signs = {"removed": "- ", "added": "+ ", "plain": "  "}
    else:
        language = {".py": "python", ".tla": "tla"}[path.suffix]
        signs = {}
    lines = [f"{signs.get(kind, '')}{text}".rstrip() for kind, _, text in draw.lines_of(excerpt)]
    yield _fenced(language, lines)


def _fenced(kind: str, lines: list[str]) -> str:
    return "\n".join([f"```{kind}", *lines, "```"])


def _switch(switch: Switch, pictures: dict[str, str]) -> Iterator[str]:
    """Yield a folded section about a deliberate bug, with what each check says about it."""
    consequences = traces.consequences(switch)
    yield f"<details><summary><b>{switch.label}</b></summary>"
    yield switch.effect
    for excerpt in consequences.gap:
        yield from _code(excerpt)

    # TLC comes first, then Hypothesis, and then the conformance suite.
    yield from _counterexample(consequences.counterexample, switch.model, pictures)
    yield traces.shortest(switch)
    if consequences.shrunk:
        yield f"**Hypothesis.** {traces.MACHINE}"
        yield _fenced("text", [*consequences.shrunk, consequences.error])
    yield consequences.suite
    yield "</details>"


def _counterexample(trace: Trace, model: str, pictures: dict[str, str]) -> Iterator[str]:
    """Yield the damage with its picture, and then a table of the steps that matter."""
    rows = ["| state | step | what happens |", "| --- | --- | --- |"]
    for number, step in zip(trace.numbers(), trace.steps, strict=True):
        if step.is_shown and step.is_missing:  # The broken design omits this step.
            rows.append(f"| **missing** | ~~`{step.action}`~~ | *{step.sentence}* |")
        elif step.is_shown:
            rows.append(f"| {number} | `{step.action}` | {step.sentence} |")

    last = trace.steps[-1]
    yield f"**✗** {last.violation} {trace.verdict}"
    yield _picture(last, model, pictures)

    command = f" (`{trace.command}`)" if trace.command else ""
    yield f"These steps lead to that picture{command}:"
    yield "\n".join(rows)


def _exercise(exercise: Exercise) -> Iterator[str]:
    """Yield the Markdown blocks of an exercise, with its solution as a folded diff."""
    path = f"spec/{exercise.module}"
    old = excerpts.source(path).splitlines()
    new = exercise.solved().splitlines()
    diff_headers = ("--", "++", "@@")
    changed = [line for line in unified_diff(old, new, n=0) if not line.startswith(diff_headers)]

    yield "## Exercise"
    yield exercise.task
    yield (
        f"Edit [`{path}`](../../../{path}), guess what TLC will say, and then run "
        f"`lychgate check --trace {exercise.model}`. Afterwards, `git restore spec` undoes your "
        "change."
    )

    yield "<details><summary><b>Solution</b></summary>"
    yield _fenced("diff", changed)
    yield f"TLC says `{exercise.verdict}`. {exercise.solution}"
    yield "</details>"
