"""Record the calls of a task store, and let the oracle judge them.

A case fills a `History` with what each worker called, what came back, and when. `judge` raises
`Failed` with the first call whose result cannot be explained.
"""

from __future__ import annotations

import json
import time
from collections.abc import Sequence

from lychgate_conformance.adapter.wire import ErrorText, Json, encode
from lychgate_conformance.capabilities import Capabilities
from lychgate_conformance.harness.store import CallError, Dead, Pending, Store, StoreCall, value_of
from lychgate_conformance.oracle import tasks as oracle
from lychgate_conformance.oracle.tasks import Did, Fate, KnownDead, Operation
from lychgate_conformance.verdict import Failed


def body_of(value: object) -> str:
    """Return a canonical text for a JSON value."""
    return json.dumps(encode(value), sort_keys=True, separators=(",", ":"))


def record_of(dead: Dead) -> KnownDead:
    error = dead.error_class.rpartition(".")[2]
    said = [dead.task_class, dead.attempts, dead.context, error, dead.error_message]
    return KnownDead(dead.task_id, body_of(said))


def operation_of(call: StoreCall) -> Operation:
    """Return the operation of a call. The caller must have chosen the id of each task."""
    args, kwargs = call.args, dict(call.kwargs)
    match call.method:
        case "add_task":
            publish_at = kwargs.get("publish_at")
            assert isinstance(kwargs["task_id"], str), "a history needs the caller's ids"
            assert publish_at is None or isinstance(publish_at, float)
            return oracle.AddTask(kwargs["task_id"], body_of(args[0]), publish_at)
        case "remove_task":
            return oracle.RemoveTask(str(args[0]))
        case "pending_tasks":
            return oracle.ListPending()
        case "add_dead_task":
            task_id, context, error, task_class, attempts = args
            assert isinstance(error, ErrorText)
            said = [task_class, attempts, context, error.class_name, error.message]
            return oracle.AddDead(KnownDead(str(task_id), body_of(said)))
        case "list_dead_tasks":
            limit, offset = kwargs["limit"], kwargs["offset"]
            assert (limit is None or isinstance(limit, int)) and isinstance(offset, int)
            return oracle.ListDead(limit, offset)
        case "find_dead_task":
            return oracle.FindDead(str(args[0]))
        case _:
            assert call.method == "remove_dead_tasks", call.method
            task_ids = args[0]
            assert isinstance(task_ids, (list, tuple))
            return oracle.RemoveDead(frozenset(map(str, task_ids)))


def result_of(value: object) -> object:
    """Convert a result to the form that the oracle compares."""
    if isinstance(value, Dead):
        return record_of(value)
    if isinstance(value, list):
        return tuple(
            record_of(it) if isinstance(it, Dead) else (it.task_id, body_of(it.task), it.publish_at)
            for it in value
            if isinstance(it, (Dead, Pending))
        )
    return value


class History:
    """A history records the calls of several workers on one store."""

    def __init__(self, capabilities: Capabilities) -> None:
        self._rules = oracle.Rules.of(capabilities)
        self._dids: list[Did] = []
        self._last: dict[int, int] = {}
        self._errors: list[CallError] = []

    def begin(self, worker: int, alone: bool = True) -> None:
        """Record that the worker has just opened the store."""
        now = time.monotonic_ns()
        self._dids.append(Did(worker, oracle.Begin(alone), now, now))
        self._last[worker] = now

    def end(self, worker: int) -> None:
        """Record that the worker has just closed the store, or has died."""
        now = time.monotonic_ns()
        self._dids.append(Did(worker, oracle.End(), now, now))

    def make(self, worker: int, store: Store, *calls: StoreCall) -> None:
        """Make calls one after the other, and record them."""
        self.did_all(worker, calls, [store.ask(call) for call in calls])

    def _did(self, worker: int, call: StoreCall, reply: Json) -> None:
        begun, ended = reply["t"]
        self._last[worker] = ended
        try:
            value = value_of(call, reply)
        except CallError as error:
            self._errors.append(error)
            return
        if call.method == "add_task" and value != dict(call.kwargs)["task_id"]:
            raise Failed(f"add_task returned the id {value!r} for {call.kwargs!r}")
        self._dids.append(Did(worker, operation_of(call), begun, ended, result=result_of(value)))

    def did_all(self, worker: int, calls: Sequence[StoreCall], replies: Sequence[Json]) -> None:
        for call, reply in zip(calls, replies, strict=True):
            self._did(worker, call, reply)

    def killed(self, worker: int, calls: Sequence[StoreCall], replies: Sequence[Json]) -> None:
        """Record the calls of a worker that was killed during them.

        The first call without a reply may have taken effect, and the later ones have not.
        """
        self.did_all(worker, calls[: len(replies)], replies)
        now = time.monotonic_ns()
        if len(replies) < len(calls):
            operation = operation_of(calls[len(replies)])
            self._dids.append(Did(worker, operation, self._last[worker], now, Fate.MAYBE))
        self.end(worker)

    def judge(self) -> None:
        """Raise Failed if a call raised, or if no order of the calls explains their results."""
        if self._errors:
            raise Failed(f"{len(self._errors)} of the calls raised, first: {self._errors[0]}")
        found = oracle.outcomes(self._dids, self._rules)
        if isinstance(found, oracle.Violation):
            raise Failed(str(found))
