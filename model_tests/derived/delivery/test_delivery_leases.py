"""Model-based tests of leases, receipts and order against spec/delivery/DeliverySpec.tla.

Each rule makes one call of `DeliveryQueue`, or moves its clock. The length of a tick is drawn,
and is often one millisecond, so the test notices a lease that ends a little early or late. The
queue's clock differs from that of its file system, so the queue cannot pass by reading the wrong
one. The log is small, so that compactions come between the calls.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from hypothesis.stateful import invariant

from lychgate import StorageError
from lychgate.delivery.errors import (
    DeliveryLimits,
    DeliveryLocked,
    DeliveryPoisoned,
    DeliveryTooLarge,
    Result,
)
from lychgate.delivery.queue import DeliveryQueue
from lychgate.delivery.results import Claim, Claimed, Enqueued, Payload
from lychgate.delivery.segments import LOCK
from lychgate_conformance.powercut.moment import Moment
from lychgate_tools.simulator.faults import SimulatedFault
from model_tests.derived.delivery.support.consumer import draw_buffer_sizes
from model_tests.harness.disk_files import text
from model_tests.harness.host import STORE, Host, HostFs, ShortFs, any_errno
from model_tests.harness.profiles import scaled
from model_tests.harness.spec_machine import SpecMachine, action, expect
from model_tests.harness.walk import run_examples, walk_every_edge

OFFSET_MS = 1_234_567_890_123
HELD = {"pending": "delayed", "claimed": "leased"}


class DeliveryLeases(SpecMachine):
    sets = {
        "consumer": "Consumers",
        "item": "Items",
        "receipt": "1..AttemptMax",
        "is_shown": "BOOLEAN",
        "reason": "Reasons",
        "time": "0..Latest",
    }

    def set_up(self) -> None:
        self.attempts_max = self.model.constant("AttemptMax")
        self.tick_ms = self.draw(1, 10**8) if self.random.randrange(2) else 1
        self.payload_max = self.draw(1, 100)
        self.payloads: dict[int, bytes] = {}
        self.reasons: dict[int, str] = {}
        self.host = Host(None)
        draw_buffer_sizes(self)
        self._open()

    def _open(self) -> None:
        """Open the queue with new limits. They admit the model's items, and the one of `fail`."""
        items = len(self.state["item"]) + 1
        self.limits = {
            "max_items": items + self.draw(0, 3),
            "max_payload_bytes": self.payload_max,
            "segment_bytes": 64 + 2 * self.payload_max + self.draw(0, 500),
            "max_segments": items + self.draw(1, 3),
        }
        self.fs = self.host.start(self.random.choice([HostFs, ShortFs])).fs
        self.queue = DeliveryQueue(STORE, **self.limits, clock=self._clock, fs=self.fs)
        self.has_lock_file = True

    def _clock(self) -> float:
        # The extra half millisecond keeps rounding errors from changing the tick.
        return (self._ms(self.state["now"]) + 0.5) / 1000

    def _ms(self, time: int) -> int:
        return OFFSET_MS + time * self.tick_ms

    def _item(self, number: int) -> Any:
        return self.state["item"][number - 1]

    # THE CALLS.

    @action
    def enqueue(self) -> None:
        number = self.before["next"]
        self.payloads[number] = self.random.randbytes(self.random.randint(0, self.payload_max))
        data = self.payloads[number]
        # The `len` of a view with items of two bytes is not its size.
        view = memoryview(data) if len(data) % 2 else memoryview(data).cast("H")
        forms: list[bytes | bytearray | memoryview] = [data, bytearray(data), view]
        enqueued = self.queue.enqueue(forms[self.random.randrange(3)])
        expect(enqueued, Enqueued(Result.OK, number), "enqueue has another result")

    @action
    def claim(self, consumer: str, item: int) -> None:
        specified = self._item(item)
        wanted = Claimed(Result.OK, Claim(item, specified["attempt"], self._ms(specified["until"])))
        if self.random.randrange(2):
            claim, payload = next(self.queue.deliveries(specified["length"] * self.tick_ms))
            expect(payload, self.payloads[item], "a payload differs")
            claimed = Claimed(Result.OK, claim)
        else:
            claimed = self.queue.claim(specified["length"] * self.tick_ms)
        expect(claimed, wanted, f"the claim of item {item} has another result")

    @action
    def ack(self, consumer: str, item: int, receipt: int, is_shown: bool) -> None:
        result = self.queue.ack(item, receipt if is_shown else None)
        expect(result, Result.OK, "ack has another result")

    @action
    def retry(self, consumer: str, item: int, receipt: int, is_shown: bool) -> None:
        delay = self._item(item)["length"] * self.tick_ms
        result = self.queue.retry(item, delay, receipt if is_shown else None)
        expect(result, Result.OK, "retry has another result")

    @action
    def quarantine(
        self, consumer: str, item: int, receipt: int, is_shown: bool, reason: str
    ) -> None:
        given = text(self.draw(0, 100)) + reason
        self.reasons[item] = given.encode()[: self.payload_max].decode(errors="ignore")
        result = self.queue.quarantine(item, given, receipt if is_shown else None)
        expect(result, Result.OK, "quarantine has another result")

    # THE FAULTS.

    @action
    def fail(self) -> None:
        """Let any change fail before it writes, by an error or because its lock file is gone."""
        changes: list[Callable[[], object]] = [partial(self.queue.enqueue, b"")]
        if self.model.allowed(self.before.number, "claim"):
            changes.append(self.queue.claim)
        for edge in self.model.allowed(self.before.number, "ack")[:1]:
            ends = self.queue.ack, self.queue.retry, partial(self.queue.quarantine, reason="lost")
            changes += [partial(end, edge.arguments["item"]) for end in ends]
        if self.random.randrange(4) == 3:
            self.host.machine.unlink(f"{STORE}/{LOCK}")
            self.has_lock_file = False
        else:
            failing_call = self.fs.calls + self.random.randint(1, 2)
            self.fs.inject(SimulatedFault(failing_call, any_errno(self.random)))
        with pytest.raises(StorageError) as raised:
            changes[self.random.randrange(len(changes))]()
        assert not raised.value.definite, "the error of a poisoned queue denies an effect"
        if self.has_lock_file:  # Even a poisoned queue keeps other instances out.
            with pytest.raises(DeliveryLocked):
                DeliveryQueue(STORE, fs=self.host.start().fs)

    @action
    def reopen(self) -> None:
        """Recover the queue, or open it again after a close, a kill or a power cut, or do both."""
        has_recovered = self.has_lock_file and self.random.randrange(2)
        if has_recovered:
            self.queue.recover()
        elif not self.has_lock_file:
            with pytest.raises(StorageError):
                self.queue.recover()
        if not has_recovered or self.random.randrange(2):
            end_process = self.random.choice([self.queue.close, self.fs.kill, self._cut_power])
            end_process()
            if self.random.randrange(4) == 3:
                self._try_small_limits()
            self._open()

    def _cut_power(self) -> None:
        crash = Moment(self.host.machine.disk)
        directory = self.host.machine.directory
        assert STORE[1:] in crash.durable_entries(directory("/").number), "the directory is lost"
        entries = crash.durable_entries(directory(STORE).number)
        self.host.power_cut({name: crash.durable_content(inode) for name, inode in entries.items()})

    def _try_small_limits(self) -> None:
        """Check that limits which cannot hold the stored items are rejected."""
        count = sum(item["st"] not in ("absent", "acked") for item in self.state["item"])
        too_small = [
            {"max_segments": 1, "segment_bytes": 64 * count + 59},
            {"max_items": count - 1},
        ]
        for limit in too_small[:count]:  # The first needs one stored item, and the second two.
            with pytest.raises(DeliveryLimits):
                DeliveryQueue(
                    STORE, **self.limits | limit, clock=self._clock, fs=self.host.start().fs
                )

    # THE CLOCK. `_clock` reads it from the state, so these rules have nothing left to do.

    @action
    def tick(self) -> None: ...

    @action
    def jump(self, time: int) -> None: ...

    # THE QUEUE IS IN THE STATE OF THE SPECIFICATION.

    @invariant()
    def poisoned_matches(self) -> None:
        expect(self.queue.stats()["poisoned"], self.state["poisoned"], "poisoned differs")
        if self.state["poisoned"]:
            with pytest.raises(DeliveryPoisoned):
                self.queue.claim()

    @invariant()
    def limits_hold(self) -> None:
        if self.state["poisoned"]:
            return
        sizes = [len(data) for name, data in self.host.files().items() if "segment" in name]
        count_max, size_max = self.limits["max_segments"], self.limits["segment_bytes"]
        assert len(sizes) <= count_max, f"the log has {len(sizes)} segments, more than {count_max}"
        stats = self.queue.stats()
        counted = stats["segments"], stats["log_bytes"]
        expect(counted, (len(sizes), sum(sizes)), "the segments or log_bytes of stats differ")
        expect(self.queue.truncation, None, "the queue reports a torn record, but none was torn")
        assert max(sizes, default=0) <= size_max, f"a segment of {sizes} has over {size_max} bytes"
        with pytest.raises(DeliveryTooLarge):
            self.queue.enqueue(bytes(self.payload_max + 1))

    @invariant()
    def items_match(self) -> None:
        if self.state["poisoned"]:
            return
        expect(self.queue.stats()["sequence_high"] + 1, self.state["next"], "next differs")
        views = {view.sequence: view for view in self.queue.items()}
        live = [
            number
            for number, item in enumerate(self.state["item"], 1)
            if item["st"] not in ("absent", "acked")
        ]
        expect(list(views), live, "the queue has other items")

        for number, view in views.items():
            item = self._item(number)
            until = self._ms(item["until"]) if item["attempt"] else 0
            wanted = item["attempt"], until, self.reasons.get(number, "")
            real = view.attempts, view.until_ms, view.reason
            expect(real, wanted, f"the attempts, deadline or reason of item {number} differ")
            if item["st"] == "quarantined":
                expect(view.state, "quarantined", f"item {number} has another state")
            else:
                states = "available", HELD[item["st"]]
                assert view.state in states, f"item {number} is {view.state}, and none of {states}"
            expect(self.queue.read(number).payload, self.payloads[number], "a payload differs")

        for number, item in enumerate(self.state["item"], 1):
            if gone := {"absent": Result.NOT_FOUND, "acked": Result.ALREADY_DONE}.get(item["st"]):
                expect(self.queue.read(number), Payload(gone), "read has another result")
                expect(self.queue.ack(number), gone, "ack has another result")

        counts = Counter(view.state for view in views.values())
        stats = self.queue.stats()
        for state in ("available", "leased", "delayed", "quarantined"):
            expect(stats[f"items_{state}"], counts[state], f"the counter items_{state} differs")

    @invariant()
    def offers_what_can_be_claimed(self) -> None:
        """Check that the queue would hand out exactly the item that the specification allows."""
        if self.state["poisoned"]:
            return
        wanted = {edge.arguments["item"] for edge in self.allowed("claim")}
        oldest = [view for view in self.queue.items() if view.state == "available"][:1]
        offered = {view.sequence for view in oldest if view.attempts < self.attempts_max}
        assert offered == wanted, f"the queue offers {[*offered]} in place of {[*wanted]}"
        if not oldest:
            expect(self.queue.claim(), Claimed(Result.EMPTY), "a held item is claimed")

    @invariant()
    def late_consumers_are_told(self) -> None:
        """Check that the queue rejects each call of a consumer for which the graph has no edge."""
        if self.state["poisoned"]:
            return

        # A call is an item, a receipt, and whether the consumer shows that receipt.
        acks = [edge.arguments for edge in self.allowed("ack")]
        allowed = {(ack["item"], ack["receipt"], ack["is_shown"]) for ack in acks}
        claims = {claim for held in self.state["holds"].values() for claim in held}
        calls = {(*claim, is_shown) for claim in claims for is_shown in (False, True)}

        for number, receipt, is_shown in sorted(calls - allowed):
            item = self._item(number)
            shown = receipt if is_shown else None
            if item["st"] in ("acked", "quarantined"):
                wanted = Result.ALREADY_DONE
            elif shown in (None, item["attempt"]):
                wanted = Result.NOT_CLAIMED
            else:
                wanted = Result.CLAIM_LOST
            expect(self.queue.retry(number, 0, shown), wanted, "retry has another result")
            expect(self.queue.ack(number, shown), wanted, "ack has another result")
            expect(self.queue.quarantine(number, "late", shown), wanted, "a reason is replaced")


@pytest.mark.parametrize(
    "model",
    [
        "DeliverySpecOne",
        pytest.param("DeliverySpecSteady", marks=pytest.mark.weekly),
        pytest.param("DeliverySpecShort", marks=pytest.mark.weekly),
    ],
)
def test_every_edge(model: str) -> None:
    walk_every_edge(DeliveryLeases, model)


@pytest.mark.hypothesis
@pytest.mark.parametrize(
    "model", ["DeliverySpecOne", pytest.param("DeliverySpecSteady", marks=pytest.mark.slow)]
)
def test_random_behaviours(model: str) -> None:
    run_examples(DeliveryLeases, model, examples=scaled(50))
