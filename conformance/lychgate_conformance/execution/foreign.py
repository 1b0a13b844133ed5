"""The guard against an adapter that reaches somebody's real tasks.

The suite claims, ages and removes whatever a store has, so it must stop at the first task that it
has not added. A task with a known id or a known value may only be damaged, which is a finding.
"""

from __future__ import annotations

from collections.abc import Sequence

from lychgate_conformance.contract.linearizability import Call
from lychgate_conformance.contract.records import short, short_list
from lychgate_conformance.contract.scenario import Json
from lychgate_conformance.contract.values import TEXTS
from lychgate_conformance.errors import AdapterError

ADVICE = "Let each `path` name a separate store, and use no server with real jobs."
_VALUE_FIELDS = {
    "add_task": "task",
    "add_dead_task": "context",
    "give_up": "context",
    "enqueue": "payload",
}
"""The methods that add a task, each with the field of the request that has its value."""


class ForeignTasks(AdapterError):
    """A store has returned tasks that the suite has not added to it."""

    def __init__(self, seen: str, touched: str) -> None:
        super().__init__(seen, touched)
        self.seen = seen
        self.touched = touched

    def __str__(self) -> str:
        return f"{self.seen}. {self.touched} {ADVICE}"


def check_no_foreign_tasks(call: Call, history: Sequence[Call]) -> None:
    """Raise ForeignTasks if a call has returned a task that no call of the history has added."""
    returned = _returned_tasks(call)
    if not returned:
        return

    adds = [each for each in history if each.method in _VALUE_FIELDS]
    if any(add.operation.key in TEXTS or add.is_uncertain for add in adds):
        return  # An awkward text or a lost reply may leave us without the id of a damaged task.

    own_ids = {_added_id(add) for add in adds}
    own_values = [add.request[_VALUE_FIELDS[add.method]] for add in adds]
    foreign = []
    for task_id, value in returned:
        if task_id not in own_ids and value not in own_values:
            foreign.append(short(task_id))

    if foreign:
        raise ForeignTasks(
            f"{call.name} has returned {short_list(foreign)}, "
            "which the suite has not added to that store",
            "Unless the adapter changes both ids and values, that is somebody's real task. "
            "The suite may have added, claimed, removed or aged any task within its reach.",
        )


def _added_id(add: Call) -> Json:
    """Return the id of an added task, or None if the store has chosen one and not told it."""
    if add.method == "enqueue" and add.returned:
        return add.result.get("seq")
    if add.method == "add_task" and add.returned:
        return add.result
    return add.request.get("task_id")


def _returned_tasks(call: Call) -> list[tuple[Json, Json]]:
    """Return the id and the value of each task in the result of a call."""
    match call.method, call.result:
        case "pending_tasks", list(tasks):
            return [(task["task_id"], task["task"]) for task in tasks]
        case "pop", {"task_id": task_id, "task": value}:
            return [(task_id, value)]
        case "list_dead_tasks", list(tasks):
            return [(task["task_id"], task["context"]) for task in tasks]
        case "items", list(items):
            return [(item["seq"], item.get("payload")) for item in items]
        case "claim", {"result": "OK", "seq": seq, "payload": payload}:
            return [(seq, payload)]
    return []
