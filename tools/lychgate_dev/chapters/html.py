"""The HTML of a chapter: steppers, which show a trace step by step, and switches.

A switch is a checkbox. While it is checked, the style sheet shows the damage and the broken code in
place of the step's picture and code. Its name appears in the page's address, as in `?on=no-fsync`.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from lychgate_dev.chapters import traces
from lychgate_dev.chapters.chapter import Chapter, Switch, switches
from lychgate_tools.traces import draw, frame
from lychgate_tools.traces.figure import figure

STYLE = Path(__file__).with_name("switch.css").read_text(encoding="utf-8")


def steps(chapter: Chapter) -> str:
    """Return the HTML in which a reader steps through a chapter's example run."""
    names = {index: step.switch for index, step in enumerate(chapter.steps) if step.switch}
    shown = {index: _switch(switches()[name]) for index, name in names.items()}
    return draw.stepper(traces.story(chapter), shown)


def counterexample(model: str) -> str:
    return draw.stepper(traces.counterexample(model))


def _switch(switch: Switch) -> str:
    """Return a checkbox that reveals a deliberate bug, and what each check says about it."""
    consequences = traces.consequences(switch)
    damage = consequences.counterexample.steps[-1]
    # The verdict stands next to the code, so the stepper need not repeat it.
    trace = draw.stepper(replace(consequences.counterexample, verdict=""))

    machine = ""
    if consequences.shrunk:
        calls = "".join(f"<li>{frame.text(call)}</li>" for call in consequences.shrunk)
        machine = f"""<details><summary>What the Hypothesis machine says</summary>
{draw.paragraph("said", traces.MACHINE)}
<ol class="calls">{calls}</ol><p class="error">{frame.text(consequences.error)}</p></details>"""

    checkbox = f'<input type="checkbox" role="switch" name="{switch.name}" autocomplete="off">'
    return f"""<div class="switch">
<label>{checkbox} {frame.text(switch.label)}</label>
<div class="consequences">
{draw.paragraph("violated", damage.violation, "✗")}
<div class="sides"><div class="pictures">{figure(damage.files)}</div>
<div class="code">{"".join(map(draw.excerpt, consequences.gap))}
{draw.paragraph("said", f"{switch.effect} {consequences.counterexample.verdict}")}</div></div>
<details><summary>How the story gets to this picture</summary>{trace}
{draw.paragraph("said", traces.shortest(switch))}</details>
{machine}
<details><summary>What the conformance suite says</summary>
{draw.paragraph("said", consequences.suite)}</details>
</div></div>"""
