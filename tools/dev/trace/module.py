"""The module that TLC runs: many traces as one tree, one arm per action of the spec.

The tree's nodes are numbers. Node n is entered by the event `Nodes[n]`; what follows stands at
n + 1, where 0 ends a trace that was accepted and -k leads to the nodes of `Branches[k]`. So equal
beginnings, and equal traces, are checked once. Events, answers and views are interned: a node is
one number in the file. A view that is the one before is 0.

TLC steps from node to node by `Step`, which is: the answer agrees with the state, the spec's own
action is taken, and what can be seen afterwards is what the trace saw. At the end of a trace its
node is printed; a trace whose node is not printed was rejected.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from dev.trace.format import Trace
from dev.trace.spec_binding import TOLD, TraceBinding
from lychgate_tools.tlc.sany import Definition, Parsed
from lychgate_tools.tlc.values import render
from lychgate_tools.ui import ExitCode, UserError

ROOT = "TraceRun"
_HEAD = r"^{name}(?:\(([^)]*)\))?\s*=="


class _Numbers(dict[str, int]):
    """Texts to numbers from 1."""

    def __missing__(self, text: str) -> int:
        return self.setdefault(text, len(self) + 1)


class TraceTree:
    """Traces laid out. `ends` has the last node of each trace."""

    def __init__(self, traces: Sequence[Trace], kind: TraceBinding) -> None:
        self.nodes: list[int] = []
        self.branches: list[list[int]] = []
        self.starts: list[tuple[int, int]] = []  # first place, view
        self.ends: dict[int, int] = {}
        self.events, self.answers, self.views = _Numbers(), _Numbers(), _Numbers()
        self._paths = [list(self._numbered(trace, kind)) for trace in traces]
        for view, numbers in self._split(range(len(traces)), 0).items():
            self.starts.append((len(self.nodes) + 1, view))
            self._write(numbers)

    def _numbered(self, trace: Trace, kind: TraceBinding) -> Iterator[int]:
        """The first view, and then the events."""
        yield self.views[kind.view(before := trace.seen)]
        for event in trace.events:
            answer = self.answers[render(event.tokens)]
            view = 0 if event.seen is before else self.views[kind.view(before := event.seen)]
            names = ", ".join(render(word) for word in (event.action, event.worker, event.fiber))
            yield self.events[f"<<{names}, {answer}, {view}, {render(event.how)}>>"]

    def _split(self, numbers: Iterable[int], depth: int) -> dict[int, list[int]]:
        """Traces by what they have at a depth."""
        found = defaultdict(list)
        for number in numbers:
            path = self._paths[number]
            found[path[depth] if depth < len(path) else self.events[END_EVENT]].append(number)
        return found

    def _write(self, numbers: list[int]) -> None:
        """Write the traces of one start, spine by spine; a branch is linked when it is written."""
        todo = [(0, numbers, 1, list[int]())]  # event, its traces, depth, the branch to it
        while todo:
            event, numbers, depth, branch = todo.pop()
            self.nodes.append(event)
            branch.append(len(self.nodes))
            children, branch = self._split(numbers, depth), []
            if list(children) == [self.events[END_EVENT]]:
                self.ends |= dict.fromkeys(numbers, len(self.nodes))
                self.nodes.append(0)
                continue
            if len(children) > 1:
                self.branches.append(branch)
                self.nodes.append(-len(self.branches))
            todo += [(event, some, depth + 1, branch) for event, some in children.items()]


# --- text -------------------------------------------------------------------------------------

END_EVENT = '<<"End", "", "", 0, 0, "ok">>'

_RUN = """---- MODULE TraceRun ----
EXTENDS {kind.root}, TraceData
VARIABLE cursor
{definitions}
{kind.overrides}

Take(e) ==
  CASE {arms}

Step(e) ==
  /\\ Sane(e[1], Answers[e[4]])
  /\\ Take(e)
  /\\ e[6] = "ok" => Answer(e[1], e[2], e[3], Answers[e[4]]) = Answers[e[4]]
  /\\ Agrees(e[1], e[2], e[3], Answers[e[4]])
  /\\ View' = IF e[5] = 0 THEN View ELSE Views[e[5]]

Kids(n) ==
  IF Nodes[n + 1] > 0 THEN {{n + 1}} ELSE IF Nodes[n + 1] = 0 THEN {{}} ELSE Branches[-Nodes[n + 1]]

RunInit == \\E k \\in 1..Len(Starts) : cursor = Starts[k][1] /\\ TraceInit(Views[Starts[k][2]])
RunNext ==
  \\E n \\in Kids(cursor) :
    /\\ cursor' = n
    /\\ LET e == Events[Nodes[n]] IN IF e[1] = "End" THEN UNCHANGED traced ELSE Step(e)
    /\\ Nodes[n + 1] = 0 => PrintT(n)
"""


def sources(
    tree: TraceTree, kind: TraceBinding, arms: dict[str, str], defined: dict[str, str], extra: str
) -> dict[str, str]:
    """The module that runs, and the tables in one of their own: SANY looks through every line of a
    root module for a PlusCal algorithm, which takes longer than TLC takes for the traces."""
    named = {f'e[1] = "{name}"': call for name, call in (TOLD | arms).items()}
    cases = {**kind.cases(named), **named}  # faults come first
    run = _RUN.format(
        kind=kind,
        definitions="\n".join(f"{name} == {value}" for name, value in defined.items()),
        arms="\n    [] ".join(f"{condition} -> {call}" for condition, call in cases.items()),
    )
    data = f"""---- MODULE TraceData ----
EXTENDS Integers
Events == {_tuple(tree.events)}
Answers == {_tuple(tree.answers)}
Views == {_tuple(tree.views)}
Nodes == {_tuple(map(str, tree.nodes))}
Branches == {_tuple(render(frozenset(kids)) for kids in tree.branches)}
Starts == {_tuple(map(render, tree.starts))}
"""
    return {ROOT: f"{run}{extra}====\n", "TraceData": f"{data}====\n"}


def _tuple(items: Iterable[str]) -> str:
    """A sequence in short lines without blanks: SANY looks through every line for a PlusCal
    algorithm, in a time that grows with the square of the line and with its blanks."""
    rows: list[str] = []
    row = ""
    for item in items:
        if len(row) > 60:
            rows.append(row)
            row = ""
        row += item.replace(", ", ",") + ","
    return "<<" + "\n".join([*rows, row]).removesuffix(",") + ">>"


def arms_of(parsed: Parsed, modules: Mapping[str, str], kind: TraceBinding) -> dict[str, str]:
    """Per action of the spec, the action applied to an event's columns."""
    return {
        action.name: _applied(action, parameters(action, modules), kind)
        for action in parsed.actions(kind.next)
    }


def _applied(action: Definition, names: Sequence[str], kind: TraceBinding) -> str:
    """A parameter that an event says nothing about is any of its values."""
    missing = [name for name in names if name not in {**kind.parameters, **kind.free}]
    if missing:
        raise UserError(
            f"{action.place}: {action.name} has the parameter {missing[0]}, and a trace of "
            f"{kind.module} has nothing for it",
            ExitCode.SHORT,
        )
    free = "".join(f"\\E {name} \\in {kind.free[name]} : " for name in names if name in kind.free)
    given = ", ".join(kind.parameters.get(name, name) for name in names)
    return f"{free}{action.name}({given})" if names else action.name


def parameters(action: Definition, modules: Mapping[str, str]) -> list[str]:
    """The names of an action's parameters, from the source."""
    lines = modules[action.place.module].splitlines()
    head = " ".join(lines[action.place.line - 1 : action.place.line + 1])
    found = re.match(_HEAD.format(name=re.escape(action.name)), head)
    return [] if found is None or not found[1] else re.findall(r"\w+", found[1])
