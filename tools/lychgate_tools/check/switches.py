"""All mutants in one specification, each behind a switch, so that they share most of the work.

    x < 3      becomes      (IF LychgateOn(7) THEN x <= 3 ELSE x < 3)

LychgateSwitch.java parses that once and searches the state graph with all switches off: the
control. For each action and property in each state, it notes which switches TLC has asked for. An
evaluation that never asked for switch 7 has the same result when the switch is on. So the search of
mutant 7 repeats only the other evaluations, and those in states that the control does not have.

This covers invariants, action properties, refinement and deadlock. Liveness is left to TLC.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Generator, Mapping, Sequence
from contextlib import closing
from dataclasses import replace

from lychgate_tools.check.mutants import EXTENDS, HEADER, Mutation, text_at
from lychgate_tools.tlc.runner import Runner, TlcTask
from lychgate_tools.tlc.sany import TextSpan

_NAME = "LychgateSwitch"
_ROOT = "LychgateRoot"
_MODULE = f"---- MODULE {_NAME} ----\nLychgateOn(number) == FALSE\n====\n"
_RESULT = re.compile(r"@!@!@MUTANT (\d+) (\w+) ?(.*)")


def outcomes(
    runner: Runner, task: TlcTask, mutants: Mapping[Mutation, int]
) -> Generator[tuple[Mutation | None, str, str], None, None]:
    """Mutant (None is the control), outcome, and what has noticed it. Ends early if Java does.

    Outcomes: `noticed`; the state graph is the `same` or `differs`; `unreached`, if TLC never
    evaluates the place; `endless`, if the mutant has more states of its own than `mutants` allows.
    """
    # TLC searches a root module for PlusCal, which takes seconds where lines have many blanks.
    # And it calls Java for LychgateOn only if the root module sees that operator.
    root = {_ROOT: f"---- MODULE {_ROOT} ----\nEXTENDS {task.root}, {_NAME}\n====\n"}
    task = replace(task, modules=switched(task.modules, list(mutants)) | root)
    command = (_NAME, _ROOT, str(task.deadlock), *map(str, mutants.values()))
    numbered = [None, *mutants]
    with closing(runner.lines(task, command)) as lines:
        for result in filter(None, map(_RESULT.match, lines)):
            yield numbered[int(result[1])], result[2], result[3]


def switched(modules: Mapping[str, str], mutants: Sequence[Mutation]) -> dict[str, str]:
    """The modules with all these mutants in them, numbered from 1."""
    variants: dict[TextSpan, str] = defaultdict(str)
    for number, mutant in enumerate(mutants, start=1):
        for place, text in mutant.edits:
            whole = mutant.within or place
            text += text_at(modules, whole).removeprefix(text_at(modules, place))
            variants[whole] += f"IF LychgateOn({number}) THEN{_at(whole.column)}{text} ELSE "
    found = {**modules, _NAME: _MODULE}
    for name in {place.module for place in variants}:
        here = {place: text for place, text in variants.items() if place.module == name}
        found[name] = _extended(_wrapped(modules[name], here))
    return found


def _at(column: int) -> str:
    """What follows goes on in a new line at its old column, so bullet lists stay what they are."""
    return "\n" + " " * (column - 1)


def _wrapped(source: str, variants: Mapping[TextSpan, str]) -> str:
    inserts: dict[tuple[int, int], str] = defaultdict(str)
    for place in variants:
        inserts[place.end_line, place.end_column + 1] += ")"
    for place in sorted(variants, key=lambda it: (it.end_line, it.end_column), reverse=True):
        inserts[place.line, place.column] += f"({variants[place]}"  # the outer one first
    lines = source.split("\n")
    for (line, column), text in sorted(inserts.items(), reverse=True):
        old = lines[line - 1]
        lines[line - 1] = old[: column - 1] + text + _at(column) + old[column - 1 :]
    return "\n".join(lines)


def _extended(source: str) -> str:
    if EXTENDS.search(source):
        return EXTENDS.sub(rf"\g<0>, {_NAME}", source, count=1)
    return HEADER.sub(rf"\g<0> EXTENDS {_NAME}", source, count=1)
