"""Writes the parts of a chapter that only the site has: the stepper, and the switch of each step.

A switch is a checkbox, and the style sheet shows what follows it while it is checked.
"""

from __future__ import annotations

from pathlib import Path

from dev.chapters import traces
from dev.chapters.chapter import Chapter, Switch, switches
from lychgate_conformance import frame
from lychgate_tools.page import draw

STYLE = draw.STYLE + Path(__file__).with_name("switch.css").read_text(encoding="utf-8")


def steps(chapter: Chapter) -> str:
    names = {index: step.switch for index, step in enumerate(chapter.steps) if step.switch}
    extra = {index: _switch(switches()[name]) for index, name in names.items()}
    return draw.stepper(traces.story(chapter), extra)


def counterexample(chapter: Chapter) -> str:
    model = chapter.counterexample
    return draw.stepper(traces.counterexample(model)) if model else ""


def _switch(switch: Switch) -> str:
    found = traces.consequences(switch)
    trace = draw.stepper(found.counterexample) if found.counterexample else ""
    calls = "".join(f"<li>{frame.text(call)}</li>" for call in found.shrunk)
    return f"""<div class="switch">
<label><input type="checkbox" role="switch" autocomplete="off"> {frame.text(switch.label)}</label>
<div class="consequences">
{draw.paragraph("effect", switch.effect, "Broken on purpose.")}
<h3>The gap in the code</h3>{"".join(map(draw.excerpt, found.gap))}
<h3>TLC</h3>{draw.paragraph("said", found.tlc)}{trace}
<h3>Hypothesis</h3>{draw.paragraph("said", found.hypothesis)}
<ol class="calls">{calls}</ol><p class="error">{frame.text(found.error)}</p>
<h3>The conformance suite</h3>{draw.paragraph("said", found.suite)}
</div></div>"""
