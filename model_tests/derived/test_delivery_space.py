"""Check which payloads the delivery queue admits against spec/delivery/DeliverySpace.tla.

Each rule makes one call of `DeliveryQueue`. The model uses the sizes of the real records, so the
files must have exactly the sizes that it predicts. harness.py explains `@action`.
"""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis.stateful import invariant

from derived.harness import Model, Twin, action, run_examples
from lychgate.delivery.errors import Result
from lychgate.delivery.queue import DeliveryQueue
from lychgate.delivery.results import Claimed
from lychgate_tools.simulator.fs import SimFs
from lychgate_tools.simulator.machine import Machine
from lychgate_tools.tlc.cfg import constant
from lychgate_tools.tlc.values import parse

PATH = "/q"
LETTERS = {"available": "p", "leased": "c", "quarantined": "q"}


def claim_item(queue: DeliveryQueue, number: int) -> Claimed:
    """Claim this item regardless of order and leases, which DeliverySpec.tla specifies."""
    index = queue._index
    vars(index)["choose"] = lambda now_ms: index.items[number]
    return queue.claim()


def files_in(machine: Machine) -> dict[str, bytes]:
    """Return the name and the content of each file in the queue's directory."""
    entries = machine.directory(PATH).entries if machine.has_dir(PATH) else {}
    return {name: bytes(machine.disk.nodes[entries[name]].data) for name in sorted(entries)}


class DeliverySpace(Twin):
    sets = {"size": "Payloads", "position": "1..ItemsMax", "reason": "Reasons"}

    def __init__(self, model: Model) -> None:
        super().__init__(model)
        self.sizes: Any = parse(constant(model.config, "Payloads"))
        self.machine = Machine()
        self.queue = DeliveryQueue(
            PATH,
            items_max=int(constant(model.config, "ItemsMax")),
            payload_bytes_max=int(constant(model.config, "ReasonMax")),
            segment_bytes=int(constant(model.config, "SegBytes")),
            segments_max=int(constant(model.config, "SegMax")),
            fs=SimFs(self.machine),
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
        items = [(it.payload_bytes, LETTERS[it.state], len(it.reason)) for it in views]
        wanted = [(it["size"], it["st"], it["reason"]) for it in self.state["items"]]
        assert items == wanted, f"the items are {items}"

    @invariant()
    def files_match(self) -> None:
        sizes = [len(data) for name, data in files_in(self.machine).items() if "segment" in name]
        log = len(sizes), sizes[-1] if sizes else 0
        wanted = self.state["log"], self.state["bytes"]
        assert (log, sum(sizes)) == wanted, f"the segments have the sizes {sizes}"
        assert self.queue.stats()["log_bytes"] == sum(sizes), "log_bytes differs"

    @invariant()
    def other_payloads_are_rejected(self) -> None:
        """Check that the queue rejects each payload for which the graph has no edge."""
        admitted = {it.arguments["size"] for it in self.model.edges(self.state.number, "enqueue")}
        for size in sorted(self.sizes - admitted):
            result = self.queue.enqueue(bytes(size)).result
            assert result is not Result.OK, "a payload that has no room is admitted"


@pytest.mark.slow
def test_random_behaviours() -> None:
    """This test takes a sample of the edges. `./dev walk` takes all of them."""
    print(run_examples(DeliverySpace, "DeliverySpaceScarce", examples=100))
