"""Evaluates the very terms that Z3 gets, on the states that TLC finds for a small instance.

A file is the pair of its records and whether it is torn, and a caller is (worker, thread).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import fields
from itertools import chain, combinations, product
from typing import Any

import z3

from model_tests.derived.proofs.dead_letter_proof import NOW, Design, State, Term
from model_tests.harness.graph import Graph

_OPERATORS: dict[int, Callable[..., str]] = {
    z3.Z3_OP_TRUE: lambda: "True",
    z3.Z3_OP_FALSE: lambda: "False",
    z3.Z3_OP_AND: lambda *terms: " and ".join(terms) or "True",
    z3.Z3_OP_OR: lambda *terms: " or ".join(terms) or "False",
    z3.Z3_OP_NOT: "not {}".format,
    z3.Z3_OP_IMPLIES: "not {} or {}".format,
    z3.Z3_OP_ITE: "{1} if {0} else {2}".format,
    z3.Z3_OP_EQ: "{} == {}".format,
    z3.Z3_OP_DISTINCT: "{} != {}".format,
    z3.Z3_OP_DT_IS: "{} in Worker".format,  # The proof tests only for the constructor log_of.
}

_FIXED: dict[str, Any] = {
    **{place: place for place in ("new", "orphaned", "removed")},
    "log_of": lambda worker: worker,
    "owner": lambda place: place,
    "worker_of": lambda caller: caller[0],
    "empty": (frozenset(), False),
    "contains": lambda file, task: task in file[0],
    "is_torn": lambda file: file[1],
    "truncated": lambda file: (file[0], False),
    "tear": lambda file: (file[0], True),
    "appended": lambda file, task: (file[0] if file[1] else file[0] | {task}, False),
    "overwritten": lambda file, task: (file[0] | {task}, file[1]),
    "minus": lambda file, task: (file[0] - {task}, file[1]),
}

_PARAMETERS = {
    "me": "Caller",
    "worker": "Worker",
    "task": "Task",
    "outcome": "File",
    "chosen": "Chosen",
}


def source(term: Term, bound: tuple[str, ...] = ()) -> str:
    """Return a Python expression for a term. `bound` has the innermost variable last."""
    if z3.is_var(term):
        return bound[-1 - int(z3.get_var_index(term))]
    if z3.is_int_value(term):
        return str(term)
    if z3.is_quantifier(term):
        names = [f"bound{len(bound) + k}" for k in range(term.num_vars())]
        loops = " ".join(f"for {name} in {term.var_sort(k)}" for k, name in enumerate(names))
        body = source(term.body(), (*bound, *names))
        return f"{'all' if term.is_forall() else 'any'}({body} {loops})"
    operands = [source(child, bound) for child in term.children()]
    if term.decl().kind() in _OPERATORS:
        return f"({_OPERATORS[term.decl().kind()](*operands)})"
    return str(term.decl().name()) + (f"({', '.join(operands)})" if operands else "")


def state_source(state: State) -> str:
    """Return an expression for the tuple of all variables, with each function as a table."""
    parts = {}
    for field in fields(State):
        value, declared = getattr(state, field.name), getattr(NOW, field.name)
        if z3.is_func_decl(declared):
            sort = declared.domain(0)
            entry = source(value(z3.Const("element", sort)))
            parts[field.name] = f"tuple([{entry} for element in {sort}])"
        else:
            parts[field.name] = source(value)
    # The subject of a caller without a job means nothing, and DeadLetter.tla does not have it.
    jobs = f"zip({parts['subject']}, {parts['adds']}, {parts['drops']})"
    parts["subject"] = f"tuple([it if adds_ or drops_ else None for it, adds_, drops_ in {jobs}])"
    return f"({', '.join(parts.values())})"


def _subsets(elements: list[str]) -> list[frozenset[str]]:
    sizes = range(len(elements) + 1)
    return list(map(frozenset, chain.from_iterable(combinations(elements, n) for n in sizes)))


def _primed(declared: Any) -> Any:
    """Return a new variable of Z3 that stands for this one in the next state."""
    if z3.is_func_decl(declared):
        return z3.Function(f"{declared.name()}_next", declared.domain(0), declared.range())
    return z3.Const(f"{declared}_next", declared.sort())


NEXT = State(**{field.name: _primed(getattr(NOW, field.name)) for field in fields(State)})
Values = Mapping[str, Any]
"""The value of each variable of DeadLetter.tla in one of TLC's states."""


class Instance:
    """The terms of the proof, evaluated in the states of one TLC model."""

    def __init__(self, design: Design, any_state: Values) -> None:
        self._design = design
        callers, tasks = sorted(any_state["todo"]), sorted(any_state["wal"])
        self._names: dict[str, Any] = {
            **_FIXED,
            "Caller": callers,
            "Worker": sorted({worker for worker, _ in callers}),
            "Task": tasks,
            "File": list(product(_subsets(tasks), (False, True))),
            "Chosen": [subset.__contains__ for subset in _subsets(tasks)],
        }

    def function(self, expression: str) -> Callable[[], Any]:
        """Return a function that evaluates an expression in the state that was entered last."""
        code = compile(expression, "<a term of the proof>", "eval")
        return lambda: eval(code, self._names)

    def outcomes(self, guard: Term, after: State) -> Callable[[], Any]:
        """Return a function that gives the states to which an action may lead."""
        condition, state = source(guard), state_source(after)
        names = set(re.findall(r"\w+", f"{condition} {state}"))
        loops = " ".join(
            f"for {name} in {sort}" for name, sort in _PARAMETERS.items() if name in names
        )
        return self.function(f"{{{state} {loops} if {condition}}}")

    def enter(self, value: Values, suffix: str = "") -> None:
        """Let NOW be one of TLC's states. With the suffix "_next", let NEXT be that state."""

        def pair(file: Mapping[str, Any]) -> tuple[frozenset[str], bool]:
            return file["recs"], file["torn"]

        jobs, any_task = value["job"], self._names["Task"][0]
        variables = dict(
            {name: value[name].__contains__ for name in ("flock", "up", "deleted")},
            wal=value["wal"].__getitem__,
            live=pair(value["live"]),
            disk=set(map(pair, value["disk"])).__contains__,
            fsync_failed=value["fsyncFailed"],
            old=set(map(pair, value["old"])).__contains__,
            copy=pair(value["copy"]["file"]),
            synced=value["copy"]["synced"],
            dirty=value["dirty"],
            todo={
                caller: self._design.todos.index(value["todo"][caller]) for caller in jobs
            }.__getitem__,
            adds=lambda caller: bool(jobs[caller]["add"]),
            drops=lambda caller: bool(jobs[caller]["drop"]),
            subject=lambda caller: min(
                jobs[caller]["add"] | jobs[caller]["drop"], default=any_task
            ),
        )
        self._names.update({name + suffix: variable for name, variable in variables.items()})


def values_of(graph: Graph) -> list[Values]:
    """Return the states of a graph, in the order of their numbers."""
    numbers = range(len(graph.states))
    return [{name: graph.value(number, name) for name in graph.variables} for number in numbers]
