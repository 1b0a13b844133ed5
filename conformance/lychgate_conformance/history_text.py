"""The text of a history, call by call, for the counterexample of a finding."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence

from lychgate_conformance.linearizability import Call
from lychgate_conformance.models.records import short
from lychgate_conformance.runner import InjectedFault, Run
from lychgate_conformance.scenario import FaultKind, Json

_LINES_MAX = 30
_RECORDS_MAX = 8
_OUTCOMES = {
    FaultKind.GO: "goes on",
    FaultKind.SHORT: "moves only a part of its bytes",
    FaultKind.ALMOST: "moves all its bytes but the last",
    FaultKind.FAIL: "fails",
    FaultKind.BREAK: "fails, and goes on failing",
    FaultKind.KILL: "is never made, because the worker is killed",
}


def history_lines(run: Run, last: Call | None = None) -> list[str]:
    """Return the last lines of a run, up to the end of the call `last`."""
    lines = list(
        _lines(run, [call for call in run.history if last is None or call.begun <= last.ended])
    )
    if len(lines) <= _LINES_MAX:
        return lines
    return [f"({len(lines) - _LINES_MAX} earlier lines)", *lines[-_LINES_MAX:]]


def _lines(run: Run, calls: Sequence[Call]) -> Iterator[str]:
    """Yield a line for each supported call, and below it a line for each of its faults."""
    for call in calls:
        if call.code != "unsupported":
            yield f"{call.operation}{_reply(call)}"
        yield from (
            f"  {fault_text(injected)}" for injected in run.injected if injected.call is call
        )


def fault_text(injected: InjectedFault) -> str:
    """Say what a fault has done."""
    others = " ".join(map(str, injected.fault.concurrent_operations))
    pause = f"waits while others begin {others}, and then " if others else ""
    return f"{injected.system_call} {pause}{_OUTCOMES[injected.fault.kind]}"


def _reply(call: Call) -> str:
    """Format the outcome of a call as the end of its line."""
    if call.reply is None:
        return " -> no reply"
    if call.code:
        return f" -> error {call.code}: {short(call.reply['error']['message'], 160)}"
    return "" if call.result is None else f" -> {_brief(call.result)}"


def _brief(result: Json) -> str:
    """Show a result, with each record reduced to its id."""
    if isinstance(result, list):
        more = ["…"] if len(result) > _RECORDS_MAX else []
        return f"[{', '.join([*map(_brief, result[:_RECORDS_MAX]), *more])}]"
    if isinstance(result, dict):
        names = [name for name in ("task_id", "result", "seq", "state") if name in result]
        return " ".join(_brief(result[name]) for name in names)
    return short(result, 40) if isinstance(result, str) else json.dumps(result)
