"""What the machines of the delivery queue share: a consumer, and small buffers."""

from __future__ import annotations

from unittest.mock import patch

from lychgate.delivery import compaction, segments, state
from lychgate.delivery.errors import Result
from lychgate.delivery.queue import DeliveryQueue
from model_tests.harness.spec_machine import SpecMachine, expect


class Consumer:
    """A consumer that claims a chosen one of two live items, by setting the queue's clock.

    The queue hands out the oldest item that no lease or delay holds. An older item gets a longer
    lease or delay, so there is always a time that holds it, and frees the younger one.
    """

    def __init__(self) -> None:
        self._now_ms = 10**12

    def clock(self) -> float:
        return (self._now_ms + 0.5) / 1000  # The half keeps rounding from changing the millisecond.

    def claim(self, queue: DeliveryQueue, number: int) -> None:
        """Set the clock so that item `number` is the oldest available one, and claim it."""
        views = [view for view in queue.items() if view.state != "quarantined"]
        held = {view.sequence: _held_during(view.sequence, view.until_ms) for view in views}

        oldest = min(held)
        if oldest == number:
            self._now_ms = max(self._now_ms, held[number].stop)
        else:
            # The older item is held for longer, so the other is free at one end of that time.
            first, last = held[oldest][0], held[oldest][-1]
            self._now_ms = first if last in held[number] else last

        claim = queue.claim(_length_ms(number)).claim
        expect(claim.sequence if claim else None, number, "the claim returns another item")

    def retry(self, queue: DeliveryQueue, number: int) -> None:
        expect(queue.retry(number, _length_ms(number)), Result.OK, "retry has another result")

    def states(self, queue: DeliveryQueue) -> dict[int, str]:
        """Return the state of each item. Only a time that holds it tells a lease from a delay."""
        states = {}
        now_ms = self._now_ms
        for position, view in enumerate(queue.items()):
            self._now_ms = view.until_ms - 1 if view.attempts else now_ms
            shown = queue.items()[position].state
            states[view.sequence] = {"available": "pending", "leased": "claimed"}.get(shown, shown)
        self._now_ms = now_ms
        return states


def _length_ms(number: int) -> int:
    """Return the length of an item's lease or delay, which is longer for an older item."""
    return 10_000 - number


def _held_during(number: int, until_ms: int) -> range:
    """Return the times at which an item is unavailable, also on a clock that was set back."""
    return range(until_ms - 2 * _length_ms(number), until_ms)


def draw_buffer_sizes(machine: SpecMachine) -> None:
    """Shrink the queue's buffers, which the few records of a model would never fill."""
    for module in (compaction, segments):
        machine.clean_up.enter_context(patch.object(module, "BATCH_BYTES", machine.draw(50, 500)))
    # A negative number takes back the entries that the heaps may have for each item.
    machine.clean_up.enter_context(patch.object(state, "STALE_MAX", machine.random.randint(-8, 2)))
