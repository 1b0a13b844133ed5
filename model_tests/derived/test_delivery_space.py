"""Check which payloads the delivery queue admits against spec/delivery/DeliverySpace.tla.

Each rule makes one call of `DeliveryQueue`. The model uses the sizes of the real records, so the
files must have exactly the sizes that it predicts. harness/twin.py explains `@action`.
"""

from __future__ import annotations

from hypothesis.stateful import invariant

from harness.host import STORE, Host
from harness.twin import Twin, action
from harness.walk import run_examples, walk_every_edge
from lychgate.delivery.errors import Result
from lychgate.delivery.queue import DeliveryQueue
from lychgate.delivery.results import Claimed

STATES = {"available": "pending", "leased": "claimed", "quarantined": "quarantined"}


def claim_item(queue: DeliveryQueue, number: int) -> Claimed:
    """Claim this item regardless of order and leases, which DeliverySpec.tla specifies."""
    index = queue._index
    vars(index)["choose"] = lambda now_ms: index.items[number]
    return queue.claim()


class DeliverySpace(Twin):
    sets = {"size": "Payloads", "position": "1..ItemsMax", "reason": "Reasons"}

    def set_up(self) -> None:
        self.sizes = self.model.constant("Payloads")
        self.host = Host(None)
        self.queue = DeliveryQueue(
            STORE,
            items_max=self.model.constant("ItemsMax"),
            payload_bytes_max=self.model.constant("ReasonMax"),
            segment_bytes=self.model.constant("SegBytes"),
            segments_max=self.model.constant("SegMax"),
            fs=self.host.start().fs,
        )

    def _number(self, position: int) -> int:
        return self.queue.items()[position - 1].sequence

    @action
    def enqueue(self, size: int) -> None:
        result = self.queue.enqueue(bytes(size)).result
        assert result is Result.OK, f"a payload that has room gets {result.name}"

    @action
    def claim(self, position: int) -> None:
        assert claim_item(self.queue, self._number(position)).result is Result.OK

    @action
    def retry(self, position: int) -> None:
        assert self.queue.retry(self._number(position), 0) is Result.OK

    @action
    def ack(self, position: int) -> None:
        assert self.queue.ack(self._number(position)) is Result.OK

    @action
    def quarantine(self, position: int, reason: int) -> None:
        assert self.queue.quarantine(self._number(position), bytes(reason)) is Result.OK

    @invariant()
    def items_match(self) -> None:
        views = self.queue.items()
        items = [(it.payload_bytes, STATES[it.state], len(it.reason)) for it in views]
        wanted = [(it["size"], it["st"], it["reason"]) for it in self.state["items"]]
        assert items == wanted, f"the items are {items}"

    @invariant()
    def files_match(self) -> None:
        sizes = [len(data) for name, data in self.host.files().items() if "segment" in name]
        log = len(sizes), sizes[-1] if sizes else 0
        wanted = self.state["log"], self.state["bytes"]
        assert (log, sum(sizes)) == wanted, f"the segments have the sizes {sizes}"
        assert self.queue.stats()["log_bytes"] == sum(sizes), "log_bytes differs"

    @invariant()
    def other_payloads_are_rejected(self) -> None:
        """Check that the queue rejects each payload for which the graph has no edge."""
        admitted = {it.arguments["size"] for it in self.allowed("enqueue")}
        for size in sorted(self.sizes - admitted):
            result = self.queue.enqueue(bytes(size)).result
            assert result is not Result.OK, "a payload that has no room is admitted"
            assert result is self._rejection(size), f"a payload that has no room gets {result.name}"

    def _rejection(self, size: int) -> Result:
        """Return why a payload has no room, by asking the graph when it would have some."""

        def has_room(state: int) -> bool:
            return any(it.arguments["size"] == size for it in self.model.allowed(state, "enqueue"))

        if not has_room(self.model.initial):
            return Result.TOO_LARGE
        state = self.state.number  # The consumer now acknowledges all that it can.
        while steps := self.model.allowed(state, "ack") or self.model.allowed(state, "claim"):
            state = steps[0].target
        return Result.FULL if has_room(state) else Result.QUARANTINE_FULL


def test_every_edge() -> None:
    walk_every_edge(DeliverySpace, "DeliverySpaceTight")


def test_random_behaviours() -> None:
    run_examples(DeliverySpace, "DeliverySpaceScarce", examples=50)
