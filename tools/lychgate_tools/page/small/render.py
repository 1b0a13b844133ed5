"""A small program as HTML and as text: question, guess, power cut, what is left, why, correction.

Everything is in the HTML. The script hides what comes after the guess, and print shows it again.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from html import escape
from pathlib import Path
from typing import Any

from lychgate_tools.page.small.run import NEXT

_HERE = Path(__file__).parent
_CUTS = {"end": "⚡ the power fails here", "any": "⚡ the power may fail before or after any call"}


def style() -> str:
    return (_HERE / "small.css").read_text(encoding="utf-8")


def script() -> str:
    return (_HERE / "small.js").read_text(encoding="utf-8")


def as_html(lesson: Mapping[str, Any]) -> str:
    """The section of a lesson that has a small program."""
    program = lesson["program"]
    wrong = [it for it in program["calls"] if it["mark"] != "+"]
    changed = len(wrong) < len(program["calls"]) or any(it["mark"] for it in wrong)
    reasons = "".join(f"<dt>{_call(it)}</dt><dd>{escape(it['why'])}</dd>" for it in wrong)
    button = "⚡ Cut the power" if program["cut"] else "Show what happens"
    return f"""<section class="small">
{_calls(program["calls"], program["cut"])}
<form class="guess"><fieldset><legend>{escape(program["ask"])}</legend>
{_guesses(program["answers"])}
<button type="submit">{button}</button></fieldset></form>
<div class="after">
<p class="told" role="status"></p>
<h2>{"What may be left" if program["cut"] else "What happens"}</h2>
{_answers(program)}
<h2>Why</h2>
<dl class="why">{reasons}</dl>
<h2>The rule</h2>
<p class="rule">{escape(lesson["rule"])}</p>
{_corrected(program) if changed else ""}
<h2>Try it on your machine</h2>
<p><code>{escape(lesson["run"])}</code> makes this mistake with real files.</p>
</div>
</section>"""


def _call(it: Mapping[str, str]) -> str:
    who = f'<b class="who">{escape(it["who"])}</b> ' if it["who"] else ""
    return f"{who}<code>{escape(it['call'])}</code>"


def _calls(calls: Sequence[Mapping[str, str]], cut: str) -> str:
    lines = [
        f'<li class="cut">{_CUTS[cut]}</li>'
        if it is None
        else f'<li class="missing">{_call(it)} <small>missing</small></li>'
        if it["mark"] == "+"
        else f"<li>{_call(it)}</li>"
        for it in _shown(calls, cut)
    ]
    return f'<ol class="calls" aria-label="The program">{"".join(lines)}</ol>'


def _shown(calls: Sequence[Mapping[str, str]], cut: str) -> Iterator[Mapping[str, str] | None]:
    """The calls in their order, with None for the power cut. A wrong call hides the right ones."""
    found = [it for it in calls if it["mark"] != "+" or all(one["mark"] != "-" for one in calls)]
    yield from (it for it in found if it["who"] != NEXT)
    if cut:
        yield None
    yield from (it for it in found if it["who"] == NEXT)


def _guesses(answers: Sequence[Mapping[str, Any]]) -> str:
    return "\n".join(
        f'<label><input type="checkbox" data-may="{int(any(it["may"]))}"> '
        f"{escape(it['label'])}</label>"
        for it in answers
    )


def _answers(program: Mapping[str, Any]) -> str:
    """A table: for each answer, on which file systems it is possible."""
    head = "".join(f'<th scope="col">{escape(it)}</th>' for it in program["systems"])
    head = f"<thead><tr><td></td>{head}</tr></thead>" if program["cut"] else ""
    rows = []
    for it in program["answers"]:
        tone = "good" if it["good"] else "bad"
        cells = "".join(
            f'<td class="{tone}">{"✓" if it["good"] else "✗"}<span> possible</span></td>'
            if may
            else '<td class="no">–</td>'
            for may in it["may"]
        )
        if not program["cut"]:
            cells = cells.replace("possible", "this happens")
        rows.append(f'<tr><th scope="row">{escape(it["label"])}</th>{cells}</tr>')
    table = f"<table>{head}<tbody>{''.join(rows)}</tbody></table>"
    return f'<div class="wide" tabindex="0">{table}</div>'


def _corrected(program: Mapping[str, Any]) -> str:
    right = [it for it in program["calls"] if it["mark"] != "-"]
    lines = "".join(
        f'<li class="added">{_call(it)} <small>{escape(it["why"])}</small></li>'
        if it["mark"] == "+"
        else f"<li>{_call(it)}</li>"
        for it in right
    )
    return f"""<h2>The corrected program</h2>
<ol class="calls">{lines}</ol>
<p><strong class="good">✓ {escape(_left(program))}</strong></p>"""


def _left(program: Mapping[str, Any]) -> str:
    found = " or ".join(it["label"] for it in program["answers"] if it["fixed"])
    return f"Now only this can happen: {found}."


def as_text(program: Mapping[str, Any]) -> Iterator[str]:
    """The same as lines, without the guess; the caller wraps them."""
    for it in _shown(program["calls"], program["cut"]):
        if it is None:
            yield f"  {_CUTS[program['cut']]}"
            continue
        who = f"{it['who']}: " if it["who"] else ""
        yield f"  {'missing: ' if it['mark'] == '+' else ''}{who}{it['call']}"
    yield f"{program['ask']}:"
    for it in program["answers"]:
        where = [name for name, may in zip(program["systems"], it["may"], strict=True) if may]
        if where:
            systems = f" ({', '.join(where)})" if program["cut"] else ""
            yield f"  {'✓' if it['good'] else '✗'} {it['label']}{systems}"
    added = [it["call"] for it in program["calls"] if it["mark"] == "+"]
    if added:
        yield f"The corrected program has: {', '.join(added)}. {_left(program)}"
