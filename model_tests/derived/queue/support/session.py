"""The state of a running worker, and the parts of the simulation that its observers may use.

world.py imports checks.py and watch.py, so those two know it only through the protocols here.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

from lychgate.queue.policy import Limits
from lychgate.queue.worker import Phase
from lychgate.store import Claim
from model_tests.derived.queue.support.inputs import ROUNDING_S, Work
from model_tests.derived.queue.support.storages import Storage, Surroundings
from model_tests.harness.scheduler import Process
from model_tests.harness.threads import ThreadLife


class Lease(NamedTuple):
    """A claim, its kind in OneThread.tla, and when its lease ends without a heartbeat."""

    claim: Claim
    kind: str
    ends_at: float


@dataclass(eq=False)
class Session:
    """One call of `Queue.run`. The keys of its dictionaries are numbers of threads."""

    name: str
    node: NodeView
    until_idle: bool
    began_at: float
    worker: Any
    stopped_at: float | None = None
    was_asked_to_stop: bool = False
    is_silent: bool = False
    threads: dict[int, ThreadLife] = field(default_factory=dict)
    leases: dict[int, Lease] = field(default_factory=dict)
    runs: dict[int, int] = field(default_factory=dict)  # The values are the numbers of the runs.

    def is_stopping(self) -> bool:
        return bool(self.worker._is_stopping())

    def step(self, number: int, action: str, *arguments: str) -> None:
        """Let a thread take a step of the specification, after those of its surroundings."""
        if number not in self.threads:
            self.threads[number] = ThreadLife(f"thread {number} of {self.name}")
        thread = self.threads[number]
        self.node.world.record_states()
        for environment_action in filter(thread.allows, self._surroundings(number)):
            thread.take(environment_action)
        with self.node.world.checking():
            thread.take(action, *arguments)

    def step_all(self, action: str) -> None:
        for number in self.threads:
            self.step(number, action)

    def _surroundings(self, number: int) -> Iterator[str]:
        """Yield the actions of the environment that have happened to this thread by now."""
        world = self.node.world
        if number in self.leases and world.scheduler.now > self.leases[number].ends_at:
            yield "EndLease"
        if self.stopped_at is not None:
            yield "Stop"
            grace_ends_at = self.stopped_at + world.limits.grace - ROUNDING_S
            if self.node.may_cancel or world.scheduler.now >= grace_ends_at:
                yield "EndGrace"
        if self.worker._failure is not None or self.worker._phase is Phase.ENDED:
            yield "GiveUp"


class NodeView(Protocol):
    """A simulated process as its observers see it. `node.Node` explains the members."""

    process: Process
    sessions: dict[str, Session]
    counts: Counter[str]
    coroutines: int
    may_cancel: bool

    @property
    def world(self) -> WorldView: ...
    @property
    def session(self) -> Session | None: ...
    def knows(self, name: str) -> bool: ...


class WorldView(Surroundings, Protocol):
    """The simulated host as its observers see it. `world.World` explains the members."""

    storage: Storage
    limits: Limits
    fsync_frequency: float
    sessions: list[Session]
    labels: dict[str, str]
    steady_at: float
    trouble_ends_at: float
    highest_clock_error: float
    jumps_ahead: float

    @property
    def nodes(self) -> Sequence[NodeView]: ...
    def checking(self) -> AbstractContextManager[None]: ...
    def record_states(self) -> None: ...
    def lowest_wall(self, time: float) -> float: ...

    def highest_wall(self) -> float: ...
    def may_have_copies(self) -> bool: ...
    def work_of(self, task_id: str) -> Work: ...
