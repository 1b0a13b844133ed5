"""Z3 proves the guarantees of DeadLetter.tla, and TLC's graph checks the translation for Z3."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import fields
from itertools import chain, combinations, product
from typing import Any

import pytest
import z3

from derived import dead_letter_proof as proof
from derived.dead_letter_proof import NOW, PROGRAMS, Design, State, Term, verdict
from harness import graph


def test_the_guarantees_hold_for_any_number_of_workers_threads_and_tasks() -> None:
    unproved = [
        (name, part)
        for name, premise, conclusions in Design(PROGRAMS).obligations()
        for part, conclusion in conclusions.items()
        if verdict(premise, conclusion) != "proved"
    ]
    assert not unproved


@pytest.mark.parametrize(
    ("missing", "action", "part"),
    [
        ("Lock", "GiveUp", "LockHasOneHolder"),
        ("Repair", "FsyncDir", "AddProgresses"),
        ("Fsync", "Write", "AddProgresses"),
        ("FsyncCopy", "Copy", "CopyIsFaithful"),
        ("SetFlag", "Write", "FlagTellsTruth"),
        ("FsyncDir", "Rename", "FlagTellsTruth"),
    ],
)
def test_the_proof_fails_for_an_add_that_lacks_a_step(missing: str, action: str, part: str) -> None:
    """Z3 must find a counterexample at the step before the gap. Giving up would not be enough."""
    design = Design({**PROGRAMS, "add": tuple(it for it in PROGRAMS["add"] if it != missing)})
    before, step = z3.And(*design.invariant(NOW).values()), design.actions()[action]
    # Z3 finds a counterexample much sooner among one caller, one task and four files.
    is_small = z3.ForAll(
        [proof.p, proof.t, proof.f],
        z3.And(
            proof.p == proof.me,
            proof.t == proof.task,
            z3.Or([proof.f == it for it in z3.Consts("f1 f2 f3 f4", proof.File)]),
        ),
    )
    assert (
        verdict(z3.And(before, step.guard, is_small), design.invariant(step.after)[part])
        == "refuted"
    )


# The rest of this file evaluates the very terms that Z3 gets, on the states of a small instance.
# A file is the pair of its records and whether it is torn, and a caller is (worker, thread).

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
    **{place: place for place in ("new", "orphaned", "released")},
    "log_of": lambda worker: worker,
    "owner": lambda place: place,
    "worker_of": lambda caller: caller[0],
    "empty": (frozenset(), False),
    "contains": lambda file, task: task in file[0],
    "is_torn": lambda file: file[1],
    "cut": lambda file: (file[0], False),
    "tear": lambda file: (file[0], True),
    "plus": lambda file, task: (file[0] if file[1] else file[0] | {task}, False),
    "minus": lambda file, task: (file[0] - {task}, file[1]),
}

_PARAMETERS = {
    "me": "Caller",
    "worker": "Worker",
    "task": "Task",
    "outcome": "File",
    "chosen": "Chosen",
}


def _source(term: Term, bound: tuple[str, ...] = ()) -> str:
    """Return a Python expression for a term. `bound` has the innermost variable last."""
    if z3.is_var(term):
        return bound[-1 - int(z3.get_var_index(term))]
    if z3.is_int_value(term):
        return str(term)
    if z3.is_quantifier(term):
        names = [f"bound{len(bound) + k}" for k in range(term.num_vars())]
        loops = " ".join(f"for {name} in {term.var_sort(k)}" for k, name in enumerate(names))
        body = _source(term.body(), (*bound, *names))
        return f"{'all' if term.is_forall() else 'any'}({body} {loops})"
    operands = [_source(it, bound) for it in term.children()]
    if term.decl().kind() in _OPERATORS:
        return f"({_OPERATORS[term.decl().kind()](*operands)})"
    return str(term.decl().name()) + (f"({', '.join(operands)})" if operands else "")


def _state_source(state: State) -> str:
    """Return an expression for the tuple of all variables, with each function as a table."""
    parts = {}
    for field in fields(State):
        value, declared = getattr(state, field.name), getattr(NOW, field.name)
        if z3.is_func_decl(declared):
            sort = declared.domain(0)
            entry = _source(value(z3.Const("element", sort)))
            parts[field.name] = f"tuple([{entry} for element in {sort}])"
        else:
            parts[field.name] = _source(value)
    # The subject of a caller without a job means nothing, and DeadLetter.tla does not have it.
    jobs = f"zip({parts['subject']}, {parts['adds']}, {parts['drops']})"
    parts["subject"] = f"tuple([it if adds_ or drops_ else None for it, adds_, drops_ in {jobs}])"
    return f"({', '.join(parts.values())})"


def _subsets(elements: list[str]) -> list[frozenset[str]]:
    sizes = range(len(elements) + 1)
    return list(map(frozenset, chain.from_iterable(combinations(elements, n) for n in sizes)))


class Instance:
    """The terms of the proof, evaluated in the states of one TLC model."""

    def __init__(self, name: str) -> None:
        self.graph = graph.load(*graph.source_of(name))
        self.design = Design(PROGRAMS)
        callers, tasks = (sorted(self._value(self.graph.initial[0], it)) for it in ("todo", "wal"))
        self._names: dict[str, Any] = {
            **_FIXED,
            "Caller": callers,
            "Worker": sorted({worker for worker, _ in callers}),
            "Task": tasks,
            "File": list(product(_subsets(tasks), (False, True))),
            "Chosen": [subset.__contains__ for subset in _subsets(tasks)],
        }
        self._now = self.function(_state_source(NOW))
        self._actions = {it: self._outcomes(*terms) for it, terms in self.design.actions().items()}

    def _value(self, state: int, variable: str) -> Any:
        return self.graph.value(state, variable)

    def function(self, source: str) -> Callable[[], Any]:
        """Return a function that evaluates an expression in the state that was entered last."""
        code = compile(source, "<a term of the proof>", "eval")
        return lambda: eval(code, self._names)

    def _outcomes(self, guard: Term, after: State) -> Callable[[], Any]:
        condition, state = _source(guard), _state_source(after)
        names = set(re.findall(r"\w+", f"{condition} {state}"))
        loops = " ".join(f"for {it} in {sort}" for it, sort in _PARAMETERS.items() if it in names)
        return self.function(f"{{{state} {loops} if {condition}}}")

    def enter(self, state: int) -> tuple[object, ...]:
        """Let NOW be a state of TLC's graph, and return the tuple of its variables."""

        def pair(file: Mapping[str, Any]) -> tuple[frozenset[str], bool]:
            return file["recs"], file["torn"]

        value = {name: self._value(state, name) for name in self.graph.variables}
        jobs, any_task = value["job"], self._names["Task"][0]
        self._names.update(
            {name: value[name].__contains__ for name in ("flock", "up", "deleted")},
            wal=value["wal"].__getitem__,
            live=pair(value["live"]),
            disk=set(map(pair, value["disk"])).__contains__,
            spoiled=value["spoiled"],
            old=set(map(pair, value["old"])).__contains__,
            copy=pair(value["copy"]["file"]),
            synced=value["copy"]["synced"],
            dirty=value["dirty"],
            todo={it: self.design.todos.index(value["todo"][it]) for it in jobs}.__getitem__,
            adds=lambda it: bool(jobs[it]["add"]),
            drops=lambda it: bool(jobs[it]["drop"]),
            subject=lambda it: min(jobs[it]["add"] | jobs[it]["drop"], default=any_task),
        )
        return tuple(self._now())

    def steps(self) -> set[tuple[str, object]]:
        """Return each action that the proof allows now, with the state that follows."""
        return {(name, state) for name, outcomes in self._actions.items() for state in outcomes()}


@pytest.mark.parametrize(
    "model",
    [
        "DeadLetterThreads",
        pytest.param("DeadLetter", marks=pytest.mark.slow),
        pytest.param("DeadLetterTasks", marks=pytest.mark.slow),
    ],
)
def test_the_proof_is_about_the_graph_that_tlc_finds(model: str) -> None:
    """The models have two threads, two workers and two tasks. Neither side may have more steps."""
    instance = Instance(model)
    states = [instance.enter(number) for number in range(len(instance.graph.states))]
    assert len(set(states)) == len(states), "the translation must tell all states apart"
    assert all(instance.function(_source(axiom))() for axiom in proof.FILE_AXIOMS)
    initial = instance.function(_state_source(instance.design.initial()))()
    assert [states[number] for number in instance.graph.initial] == [initial]
    for number, edges in enumerate(instance.graph.edges):
        instance.enter(number)
        assert instance.steps() == {(action, states[target]) for action, target in edges}
