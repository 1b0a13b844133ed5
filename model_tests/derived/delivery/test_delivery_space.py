"""Model-based tests of the admission of payloads against spec/delivery/DeliverySpace.tla.

Each rule makes one call of `DeliveryQueue`. The model uses the sizes of the real records, so the
files must have exactly the sizes that it predicts. harness/spec_machine.py explains `@action`.
"""

from __future__ import annotations

import pytest
from hypothesis.stateful import invariant

from lychgate.delivery.errors import DeliveryError, Result
from lychgate.delivery.queue import DeliveryQueue
from lychgate.delivery.results import Enqueued
from model_tests.derived.delivery.support.consumer import Consumer, draw_buffer_sizes
from model_tests.harness.host import STORE, Host, HostFs, ShortFs
from model_tests.harness.profiles import scaled
from model_tests.harness.spec_machine import SpecMachine, action, expect
from model_tests.harness.walk import run_examples, walk_every_edge


class DeliverySpace(SpecMachine):
    sets = {"size": "Payloads", "position": "1..ItemsMax", "reason": "Reasons"}

    def set_up(self) -> None:
        self.sizes = self.model.constant("Payloads")
        self.reason_max = self.model.constant("ReasonMax")
        self.limits = {
            "max_items": self.model.constant("ItemsMax"),
            "max_payload_bytes": self.reason_max,
            "segment_bytes": self.model.constant("SegBytes"),
            "max_segments": self.model.constant("SegMax"),
        }
        self.payloads: dict[int, bytes] = {}
        self.consumer = Consumer()
        self.host = Host(None)
        draw_buffer_sizes(self)
        self._open()

    def _open(self) -> None:
        fs = self.host.start(self.random.choice([HostFs, ShortFs])).fs
        self.queue = DeliveryQueue(STORE, **self.limits, clock=self.consumer.clock, fs=fs)

    def _maybe_reopen(self) -> None:
        """Sometimes close the queue and open it again, which is no step of the specification."""
        if self.random.randrange(10) == 9:
            self.queue.close()
            self._open()

    def _number(self, position: int) -> int:
        return self.queue.items()[position - 1].sequence

    @action
    def enqueue(self, size: int) -> None:
        number = len(self.payloads) + 1
        payload = self.random.randbytes(size)
        self.payloads[number] = payload
        enqueued = self.queue.enqueue(payload)
        expect(enqueued, Enqueued(Result.OK, number), "a payload that has room gets another result")
        self._maybe_reopen()

    @action
    def claim(self, position: int) -> None:
        self.consumer.claim(self.queue, self._number(position))
        self._maybe_reopen()

    @action
    def retry(self, position: int) -> None:
        self.consumer.retry(self.queue, self._number(position))
        self._maybe_reopen()

    @action
    def ack(self, position: int) -> None:
        expect(self.queue.ack(self._number(position)), Result.OK, "ack has another result")
        self._maybe_reopen()

    @action
    def quarantine(self, position: int, reason: int) -> None:
        number = self._number(position)
        given = b"r" * (reason + self.draw(0, 200) if reason == self.reason_max else reason)
        expect(self.queue.quarantine(number, given), Result.OK, "quarantine has another result")
        self._maybe_reopen()

    @invariant()
    def items_match(self) -> None:
        views = self.queue.items()
        states = self.consumer.states(self.queue)
        items = [(view.payload_bytes, states[view.sequence], len(view.reason)) for view in views]
        wanted = [(item["size"], item["st"], item["reason"]) for item in self.state["items"]]
        expect(items, wanted, "the items differ")
        for number in states:
            expect(self.queue.read(number).payload, self.payloads[number], "a payload differs")

    @invariant()
    def files_match(self) -> None:
        sizes = [len(data) for name, data in self.host.files().items() if "segment" in name]
        log = len(sizes), sizes[-1] if sizes else 0
        wanted = self.state["log"], self.state["bytes"]
        expect((log, sum(sizes)), wanted, "the segments have other sizes")
        expect(self.queue.stats()["log_bytes"], sum(sizes), "log_bytes differs")
        max_bytes = 2 * self.limits["max_segments"] * self.limits["segment_bytes"]
        expect(self.queue.stats()["max_disk_bytes"], max_bytes, "max_disk_bytes differs")

    @invariant()
    def other_payloads_are_rejected(self) -> None:
        """Check that the queue rejects each payload for which the graph has no edge."""
        admitted = {edge.arguments["size"] for edge in self.allowed("enqueue")}
        for size in sorted(self.sizes - admitted):
            try:
                result = self.queue.enqueue(bytes(size)).result
            except DeliveryError as error:
                result = error.result
            assert result is not Result.OK, "a payload that has no room is admitted"
            expect(result, self._rejection(size), "a payload that has no room gets another result")

    def _rejection(self, size: int) -> Result:
        """Return why a payload has no room, by asking the graph when it would have some."""

        def has_room(state: int) -> bool:
            return any(
                edge.arguments["size"] == size for edge in self.model.allowed(state, "enqueue")
            )

        if not has_room(self.model.initial):
            return Result.TOO_LARGE
        state = self.state.number  # The consumer now acknowledges all that it can.
        while steps := self.model.allowed(state, "ack") or self.model.allowed(state, "claim"):
            state = steps[0].target
        return Result.FULL if has_room(state) else Result.QUARANTINE_FULL


def test_every_edge() -> None:
    walk_every_edge(DeliverySpace, "DeliverySpaceTight")


@pytest.mark.hypothesis
@pytest.mark.parametrize(
    "model", ["DeliverySpaceTight", pytest.param("DeliverySpaceScarce", marks=pytest.mark.slow)]
)
def test_random_behaviours(model: str) -> None:
    run_examples(DeliverySpace, model, examples=scaled(50))
