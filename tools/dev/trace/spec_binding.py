"""What a check needs to know of a spec that traces may be of."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from dev.trace.format import Event, Seen, Trace
from lychgate_tools.tlc.values import render

TOLD = {"Call": "UNCHANGED vars", "Return": "Told(e[2], e[3], Answers[e[4]]) /\\ UNCHANGED vars"}
"""What the trace's own events do, unless the spec has an action of that name."""


def _pairs(seen: Seen) -> str:
    """Pairs of name and content, of the files that are there."""
    return render(frozenset((name, cells) for name, cells in seen.items() if cells is not None))


@dataclass(frozen=True)
class TraceBinding:
    """One spec: its trace module, its next-state relation, where an action's parameters come from.

    `constants` gives definitions of the generated module and lines of its model file.
    """

    module: str
    root: str
    parameters: Mapping[str, str]
    constant: str  # that a header must give
    unseen: frozenset[str]  # actions of the spec that no trace can hold
    invariants: tuple[str, ...]
    constants: Callable[[Sequence[Trace]], tuple[dict[str, str], dict[str, str]]]
    next: str = "Next"
    names: tuple[str, ...] = ()  # that a `seen` may hold; empty: any
    free: Mapping[str, str] = field(default_factory=dict)  # values of what an event does not say
    cases: Callable[[Mapping[str, str]], dict[str, str]] = lambda _: {}  # of `Take`, for faults
    prepared: Callable[[Trace], Trace] = lambda trace: trace  # a trace as the spec's steps
    view: Callable[[Seen], str] = _pairs  # what can be seen, as the spec's View gives it
    overrides: str = ""  # definitions that take the place of the spec's, in the generated module
    action_of: Callable[[Event], str] = lambda event: event.action  # the spec's action of an event


def shared(crashes: bool = False) -> dict[str, str]:
    """What FileSystem.tla is told of a trace; `crashes`: whether what a crash may do matters."""
    word = "= TRUE" if crashes else "= FALSE"
    return {
        "AtomicRename": "= TRUE",
        "HonestFsync": "= TRUE",
        "TornWrites": word,
        "NulTails": word,
        "StaleTails": "= FALSE",
        "FailModes": '= {"drop", "keep"}',
        "Nul": "<- NulCell",
    }


def times(traces: Sequence[Trace], *actions: str) -> int:
    """How often a trace has one of these actions, at most."""
    return most(traces, lambda trace: sum(event.action in actions for event in trace.events))


def failures(traces: Sequence[Trace]) -> int:
    """How many calls fail in a trace, at most."""
    return most(traces, lambda trace: sum(bool(event.error) for event in trace.events))


def strings(values: Iterable[str]) -> str:
    """A set of strings."""
    return render(frozenset(values))


def most(traces: Sequence[Trace], counted: Callable[[Trace], int]) -> int:
    """The largest count of any trace."""
    return max((counted(trace) for trace in traces), default=0)
