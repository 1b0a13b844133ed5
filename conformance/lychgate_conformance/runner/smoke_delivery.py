"""These are the checks of `smoke` for the adapter of a delivery queue."""

from __future__ import annotations

from lychgate_conformance.adapter.adapter_errors import ProtocolError
from lychgate_conformance.adapter.wire import Json, encode
from lychgate_conformance.harness.assertions import expect, expect_equal
from lychgate_conformance.harness.delivery_queue import LEASE_MS
from lychgate_conformance.runner.smoke_adapter import AdapterUnderTest

_BYTES = encode(b"two\nlines\0\xff")


def opens(adapter: AdapterUnderTest) -> None:
    adapter.open()
    expect_equal("items of a new queue", adapter.ask("items", store=1), [])


def items(adapter: AdapterUnderTest) -> None:
    """Check that an item can be enqueued, claimed, given back, claimed again and acked."""
    seq = _put(adapter)
    claimed = _claim(adapter)
    expect_equal("the item claimed", [claimed["seq"], claimed["payload"]], [seq, _BYTES])
    _end(adapter, "retry", claimed, delay_ms=0)
    _end(adapter, "ack", _claim(adapter))
    expect_equal("items after the ack", adapter.ask("items", store=1), [])


def quarantine(adapter: AdapterUnderTest) -> None:
    """Check that a quarantined item keeps its payload and the reason."""
    seq = _put(adapter)
    _end(adapter, "quarantine", _claim(adapter), reason="no such address")
    (kept,) = adapter.ask("items", store=1)
    said = [kept[name] for name in ("seq", "state", "reason", "payload")]
    expect_equal("the item", said, [seq, "quarantined", "no such address", _BYTES])


def refusals(adapter: AdapterUnderTest) -> None:
    """Check that `ack`, `retry` and `quarantine` of an unknown item change nothing."""
    before = adapter.ask("items", store=1)
    for verb, more in (("ack", {}), ("retry", {"delay_ms": 0}), ("quarantine", {"reason": ""})):
        reply = adapter.reply(verb, store=1, seq=4711, receipt=None, **more)
        refused = reply.error is None and reply.ok["result"] == "NOT_FOUND"
        expect(refused, f"{verb} of an unknown item returned {reply.ok or reply.error}")
    if adapter.ask("items", store=1) != before:
        what = "a call returned NOT_FOUND, but an item has changed"
        raise ProtocolError("lies-about-error", what, adapter.session.line)


def restarts(adapter: AdapterUnderTest) -> None:
    """Check that the process ends with its input, and that the next one finds its item."""
    adapter.persists()
    seq = _put(adapter)
    adapter.start_again()
    adapter.open()
    found = [it["seq"] for it in adapter.ask("items", store=1)]
    expect(seq in found, "an item that was acknowledged is lost in a restart")


def crash_check(adapter: AdapterUnderTest) -> None:
    adapter.persists()
    wanted = adapter.ask("items", store=1)
    expect_equal("what crash_check sees", adapter.crash_check().get("items"), wanted)


def _put(adapter: AdapterUnderTest) -> int:
    result = adapter.ask("enqueue", store=1, payload=_BYTES)
    expect_equal("enqueue", result["result"], "OK")
    return int(result["seq"])


def _claim(adapter: AdapterUnderTest) -> Json:
    result = adapter.ask("claim", store=1, lease_ms=LEASE_MS)
    expect_equal("claim", result["result"], "OK")
    return result


def _end(adapter: AdapterUnderTest, verb: str, claimed: Json, **more: Json) -> None:
    result = adapter.ask(verb, store=1, seq=claimed["seq"], receipt=claimed["receipt"], **more)
    expect_equal(verb, result, {"result": "OK"})
