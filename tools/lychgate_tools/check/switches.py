"""Puts all mutants into one specification, each under a switch, so that they share most work.

    x < 3      becomes      (IF LychgateOn(7) THEN x <= 3 ELSE x < 3)

LychgateSwitch.java parses that once. It first searches the state graph with all switches off, which
is the control. For each action and property in each state, it records which switches TLC has read.
An evaluation that never read switch 7 has the same result when that switch is on. So the search of
mutant 7 repeats only the other evaluations, and those in states that the control does not have.

This covers invariants, action properties, refinement and deadlock. Liveness is left to TLC.
Where the helper cannot be compiled, `outcomes_by_tlc` finds the same with one run for each mutant.
"""

from __future__ import annotations

import math
import re
import tempfile
import time
from collections import defaultdict
from collections.abc import Generator, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from lychgate_tools.check.mutants import EXTENDS, HEADER, Mutation, text_at
from lychgate_tools.check.spec_text import Source
from lychgate_tools.tlc import cfg
from lychgate_tools.tlc.runner import Runner, TlcRun, TlcTask
from lychgate_tools.tlc.sany import TextSpan

_NAME = "LychgateSwitch"
_ROOT = "LychgateRoot"
_MODULE = f"---- MODULE {_NAME} ----\nLychgateOn(number) == FALSE\n====\n"
_RESULT = re.compile(r"@!@!@MUTANT (\d+) (\w+) ?(.*)")
_EDGE = re.compile(r'(-?\d+) -> (-?\d+) \[label="(\w*)')
_STATE = re.compile(r"(-?\d+) \[label=")
_REACHED = "LychgateReached"
# ENABLED makes LychgateFew depend on the state. Otherwise TLC would evaluate it only once.
_SWITCHED_ON = """---- MODULE {name} ----
LOCAL INSTANCE TLC
LOCAL INSTANCE Naturals
LychgateOn(number) == PrintT("{reached}")
LychgateFew == TLCGet("distinct") <= {states} /\\ ENABLED TRUE
====
"""


def outcomes(
    runner: Runner, helper: Path, task: TlcTask, mutants: Mapping[Mutation, int]
) -> Generator[tuple[Mutation | None, str, str], None, None]:
    """Yield each mutant with its outcome and with the property that has noticed it.

    The first result is that of the control, whose mutant is None. The results end early if Java
    does. The outcome is `noticed` if a property is violated, and `unreached` if TLC never evaluates
    the mutated place. It is `endless` if the mutant has more new states than `mutants` allows.
    Otherwise, it says whether the state graph is the `same` as the control's or `differs`.
    """
    task = replace(task, modules=switched(task.modules, list(mutants)) | _root(task))
    command = (_NAME, _ROOT, str(task.deadlock), *map(str, mutants.values()))
    numbered = [None, *mutants]
    source = Source(task.modules)
    with closing(runner.lines(task, helper, command)) as lines:
        for result in filter(None, map(_RESULT.match, lines)):
            yield numbered[int(result[1])], result[2], _named(source, task, result[3])


def outcomes_by_tlc(
    runner: Runner, task: TlcTask, mutants: Mapping[Mutation, int]
) -> Generator[tuple[Mutation | None, str, str], None, None]:
    """Yield what `outcomes` yields, from one run of TLC for each mutant.

    The switch is always on, and prints a line to show that TLC has reached it. TLC's dump of the
    state graph shows whether the graph is that of the control.
    """
    deadline = time.monotonic() + (task.timeout_s or math.inf)
    control, control_graph = _with_graph(runner, task)
    if control.verdict.outcome != "ok":
        return
    yield None, "same", ""
    for mutant, own_states in mutants.items():
        states = (control.verdict.distinct or 0) + own_states
        switch = _SWITCHED_ON.format(name=_NAME, reached=_REACHED, states=states)
        mutated = replace(
            task,
            modules=switched(task.modules, [mutant]) | _root(task) | {_NAME: switch},
            root=_ROOT,
            config=f"{task.config}\nCONSTRAINT LychgateFew\n",
            timeout_s=task.timeout_s and deadline - time.monotonic(),
        )
        run, graph = _with_graph(runner, mutated)
        verdict = run.verdict
        if verdict.outcome == "violates" or verdict.kind == "evaluation":
            by = _named(Source(mutated.modules), mutated, verdict.violated or verdict.kind)
            yield mutant, "noticed", by
        elif verdict.outcome != "ok":
            return  # The time or the memory is used up, so the others count as not tried.
        elif (verdict.distinct or 0) > states:
            yield mutant, "endless", ""
        elif not any(_REACHED in line for line in run.output.loose):
            yield mutant, "unreached", ""
        else:
            yield mutant, "same" if graph == control_graph else "differs", ""


def _named(source: Source, task: TlcTask, said: str) -> str:
    """Return the name of a violated property. TLC names an action property by its place."""
    return source.property_at(said, _ROOT, cfg.parse(task.config).properties)


def _with_graph(runner: Runner, task: TlcTask) -> tuple[TlcRun, set[tuple[str, ...]]]:
    """Run TLC, and return the states and the labelled edges by their fingerprints.

    Steps that change nothing are left out, because they do not tell two graphs apart.
    """
    graph: set[tuple[str, ...]] = set()
    with tempfile.TemporaryDirectory(prefix="lychgate-graph-") as place:
        dump = Path(place) / "graph.dot"
        run = runner.run(replace(task, extra=("-dump", "dot,actionlabels", str(dump))))
        if run.verdict.outcome == "ok":
            with dump.open(encoding="utf-8") as lines:
                for line in lines:
                    if state := _STATE.match(line):
                        graph.add(state.groups())
                    elif (edge := _EDGE.match(line)) and edge[1] != edge[2]:
                        graph.add(edge.groups())
    return run, graph


def _root(task: TlcTask) -> dict[str, str]:
    """Return a root module that sees the switch, because only then does TLC call Java for it.

    It is also short. TLC searches a root module for PlusCal, which takes seconds where lines have
    many blanks.
    """
    return {_ROOT: f"---- MODULE {_ROOT} ----\nEXTENDS {task.root}, {_NAME}\n====\n"}


def switched(modules: Mapping[str, str], mutants: Sequence[Mutation]) -> dict[str, str]:
    """Return the modules with all these mutants in them, whose switches are numbered from 1."""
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
    """Begin a new line and indent it to this column, because bulleted lists depend on columns."""
    return "\n" + " " * (column - 1)


def _wrapped(source: str, variants: Mapping[TextSpan, str]) -> str:
    inserts: dict[tuple[int, int], str] = defaultdict(str)
    for place in variants:
        inserts[place.end_line, place.end_column + 1] += ")"
    for place in sorted(variants, key=lambda it: (it.end_line, it.end_column), reverse=True):
        inserts[place.line, place.column] += f"({variants[place]}"  # The outer switch comes first.
    lines = source.split("\n")
    for (line, column), text in sorted(inserts.items(), reverse=True):
        old = lines[line - 1]
        lines[line - 1] = old[: column - 1] + text + _at(column) + old[column - 1 :]
    return "\n".join(lines)


def _extended(source: str) -> str:
    if EXTENDS.search(source):
        return EXTENDS.sub(rf"\g<0>, {_NAME}", source, count=1)
    return HEADER.sub(rf"\g<0> EXTENDS {_NAME}", source, count=1)
