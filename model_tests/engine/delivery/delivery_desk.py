"""A delivery queue on a simulated disk, for tests that make one call after another."""

from __future__ import annotations

from lychgate.delivery.errors import Result
from lychgate.delivery.limits import Capacity
from lychgate.delivery.results import Claim, Enqueued
from lychgate_conformance.powercut.state import crash_state_of
from lychgate_tools.simulator.fs import GuardedFs
from lychgate_tools.simulator.machine import Machine
from model_tests.engine.delivery.delivery_damage import LIMITS, open_queue


class Desk:
    """A queue on a simulated machine, with short names for its calls."""

    def __init__(self, limits: Capacity = LIMITS, machine: Machine | None = None) -> None:
        self.machine = machine or Machine(crash_state_of({}))
        self.fs = GuardedFs(self.machine)
        self.queue = open_queue(self.fs, limits)

    def enqueue(self, payload: bytes = b"a") -> Enqueued:
        return self.queue.enqueue(payload)

    def claim(self, lease_ms: int = 1000) -> Claim:
        claim = self.queue.claim(lease_ms).claim
        assert claim is not None
        return claim

    def empty(self, lease_ms: int = 1000) -> bool:
        return self.queue.claim(lease_ms).result is Result.EMPTY

    def states(self) -> list[str]:
        return [item.state for item in self.queue.items()]

    def wait(self, seconds: float) -> None:
        self.machine.clock += seconds

    def reopened(self, clean: bool = True, limits: Capacity = LIMITS) -> Desk:
        if clean:
            self.queue.close()
        self.fs.kill()
        return Desk(limits, self.machine)
