"""Prints a counterexample as text, with the action of each step and what it has changed."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from lychgate_tools.tlc.output import TlcVerdict, TraceState
from lychgate_tools.tlc.values import Fn, render, to_json


def lines(verdict: TlcVerdict) -> Iterator[str]:
    """Yield the whole first state, and then the parts that each step changes."""
    before: Mapping[str, Any] | None = None
    for number, state in enumerate(verdict.trace, start=1):
        yield f"{number:3}  {state.action}"
        if before is None:
            for name in sorted(state.values):
                yield f"       {name} = {render(state.values[name])}"
        else:
            names = sorted(state.values)
            shown = [change for name in names for change in _changes(before, state, name)]
            yield from shown or ["       (nothing changes)"]
        before = state.values
    if verdict.loop_to == 0:
        yield "     ... and then nothing more happens"
    elif verdict.loop_to is not None:
        yield f"     ... and then the steps repeat from state {verdict.loop_to}"


def _changes(before: Mapping[str, Any], state: TraceState, name: str) -> Iterator[str]:
    for path, old, new in differences(before.get(name), state.values[name]):
        yield f"       {name}{path}: {render(old)} -> {render(new)}"


def differences(old: Any, new: Any, path: str = "") -> Iterator[tuple[str, Any, Any]]:
    """Yield the smallest parts in which two values differ, each with its path."""
    if old == new and type(old) is type(new):
        return
    if isinstance(old, Fn) and isinstance(new, Fn) and set(old) == set(new):
        for key in old:
            step = f".{key}" if type(key) is str and key.isidentifier() else f"[{render(key)}]"
            yield from differences(old[key], new[key], path + step)
    elif isinstance(old, tuple) and isinstance(new, tuple) and len(old) == len(new):
        for index, (left, right) in enumerate(zip(old, new, strict=True), start=1):
            yield from differences(left, right, f"{path}[{index}]")
    else:
        yield path, old, new


def as_json(verdict: TlcVerdict) -> dict[str, Any]:
    """Return the counterexample for JSON. `values.to_json` says how values are written."""
    return {
        "verdict": verdict.said,
        "loop_to": verdict.loop_to,
        "states": [
            {
                "action": state.action,
                "module": state.module,
                "values": {name: to_json(value) for name, value in sorted(state.values.items())},
            }
            for state in verdict.trace
        ],
    }
