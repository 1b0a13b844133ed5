"""The excerpts of the core that a chapter shows."""

from __future__ import annotations

import re
from dataclasses import replace

from lychgate_dev.chapters.chapter import CORE, ROOT, Switch
from lychgate_tools.traces import sources
from lychgate_tools.traces.trace import Excerpt
from lychgate_tools.ui import ExitCode, UserError

CONTEXT_LINES = 2


def source(path: str) -> str:
    return (ROOT / path).read_text(encoding="utf-8")


def function(entry: str, step: str) -> Excerpt:
    """Return the function that an entry of `ChapterStep.code` names, with its lines of a step.

    A line belongs to a step if its comment names the step, or if it contains the entry's text.
    """
    file, name, *text = entry.split(maxsplit=2)
    path = f"{CORE}/{file}"
    found = [
        excerpt
        for function_name, excerpt in sources.functions(path, source(path))
        if function_name == name
    ]
    if len(found) != 1:
        raise _does_not_fit(entry, f"{path} has {len(found)} functions named {name}")
    [whole] = found
    pattern = re.escape(text[0]) if text else rf"  # (\w+, )*{step}(, \w+)*$"
    marked = {
        number for number, line in enumerate(whole.lines, whole.first) if re.search(pattern, line)
    }
    if not marked:
        raise _does_not_fit(entry, f"no line of {name} belongs to {step}")
    return replace(whole, marked=frozenset(marked))


def _does_not_fit(entry: str, reason: str) -> UserError:
    return UserError(
        f"the excerpt {entry!r} no longer fits, because {reason}. "
        "Correct it in tools/lychgate_dev/chapters/text.",
        ExitCode.FAILED,
    )


def gap(switch: Switch) -> list[Excerpt]:
    """Return the lines that a deliberate bug removes and adds, with a few lines around them."""
    correct = dict(sources.functions(switch.path, source(switch.path)))
    broken = dict(sources.functions(switch.path, switch.source()))
    return [
        _near_changes(sources.changed(whole, broken[name].lines))
        for name, whole in correct.items()
        if whole.lines != broken[name].lines
    ]


def _near_changes(whole: Excerpt) -> Excerpt:
    """Trim an excerpt to its changed lines and `CONTEXT_LINES` around them."""
    changed = [*whole.removed, *(after for after, _ in whole.added)]
    first, last = max(whole.first, min(changed) - CONTEXT_LINES), max(changed) + CONTEXT_LINES
    lines = whole.lines[first - whole.first : last - whole.first + 1]
    return replace(whole, first=first, lines=lines)
