"""Convert the calls and replies of a delivery queue to the operations of the oracle."""

from __future__ import annotations

from lychgate_conformance.adapter.wire import Json
from lychgate_conformance.harness.delivery_queue import result_of
from lychgate_conformance.harness.store import CallError, StoreCall
from lychgate_conformance.oracle import delivery as oracle
from lychgate_conformance.oracle.delivery import Operation, QueueCall, Span
from lychgate_conformance.oracle.tasks import Fate


def operation_of(call: StoreCall) -> Operation | None:
    """Return the operation of a call, or None if the call changes and shows nothing."""
    args = call.args
    match call.method, args:
        case "enqueue", (bytes(payload),):
            return oracle.Enqueue(payload)
        case "claim", (int(lease_ms),):
            return oracle.TakeLease(lease_ms)
        case "ack", (int(seq), int() | None as receipt):
            return oracle.Finish("ack", seq, receipt)
        case "retry", (int(seq), int() | None as receipt, int(delay_ms)):
            return oracle.Finish("retry", seq, receipt, delay_ms=delay_ms)
        case "quarantine", (int(seq), int() | None as receipt, str(reason)):
            return oracle.Finish("quarantine", seq, receipt, reason=reason)
        case "items", ():
            return oracle.Look()
        case _:
            return None


def did_of(call: StoreCall, reply: Json, when: Span) -> QueueCall | None:
    """Convert a call and its reply. A call without a reply may have taken effect."""
    operation = operation_of(call)
    if operation is None:
        return None
    if reply is None:
        return QueueCall(operation, when, Fate.MAYBE)
    try:
        seen = result_of(call, reply)
    except CallError as error:
        return QueueCall(operation, when, Fate.FAILED if error.definite else Fate.MAYBE)
    return QueueCall(
        operation, when, Fate.RETURNED, tuple(seen) if isinstance(seen, list) else seen
    )
