"""The one interface between the queue and every store.

A stored task either *waits*, or one thread of one worker holds a *claim* on it. A claim ends when
the worker stores an outcome. It also ends when the store finds that the worker is gone, and is
then said to be *interrupted*. A store never looks into the value of a task.

Any call may raise an error although it has taken effect. Every call except `put` is safe to repeat.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol, Self, runtime_checkable

from lychgate.backend import Depth
from lychgate.clock import Clock


class NewTask(NamedTuple):
    """A task with a fresh id. It is due at `publish_at`, or at once if that is None."""

    task_id: str
    value: object
    publish_at: float | None = None
    key: str | None = None


class Receipt(str):
    """The id of a task that was enqueued with a key.

    If `added` is False, a task with that key was already waiting, and this is its id.
    """

    added: bool

    def __new__(cls, task_id: str, added: bool = True) -> Self:
        receipt = super().__new__(cls, task_id)
        receipt.added = added
        return receipt


class Slot(NamedTuple):
    """Names one thread of one worker. A slot holds at most one claim."""

    worker_id: str
    number: int


@dataclass(frozen=True, slots=True)
class Claim:
    """Gives a worker the right to run a task once, and to say how that run has ended."""

    slot: Slot
    task_id: str
    token: int  # No other claim of this task has the same token.
    value: object  # This is `Undecodable` if the store's codec cannot read it.
    was_interrupted: bool  # An earlier claim was interrupted, and no outcome was stored since.
    may_kill_decoder: bool = False  # That has happened so often that the value was not decoded.
    is_unrecorded: bool = False  # It could not be stored, so no interruption will be noticed.


@dataclass(frozen=True, slots=True)
class Done:
    """The store forgets the task."""


@dataclass(frozen=True, slots=True)
class Retry:
    """The task waits again with this value, and is due after `delay` seconds."""

    value: object
    delay: float


@dataclass(frozen=True, slots=True)
class GiveBack:
    """The task waits again with this value, and keeps its place among the due tasks."""

    value: object


@dataclass(frozen=True, slots=True)
class DeadLetter:
    """The store moves the task to the dead tasks. The fields are those of `add_dead_task`."""

    value: object
    error: BaseException
    task_class: str
    attempts: int


Outcome = Done | Retry | GiveBack | DeadLetter


class Store(Protocol):
    """Any thread may call any method. A value that cannot be stored makes a call raise Refused."""

    @property
    def lease(self) -> float:
        """A claim is not interrupted for this many seconds after the store has returned it, or
        after a heartbeat of its worker. The seconds count from the beginning of that call."""

    @property
    def poll_interval(self) -> float:
        """An idle worker asks for a task once in this many seconds."""

    def put(self, tasks: Sequence[NewTask]) -> list[Receipt]:
        """Store tasks. Skip one whose key belongs to a task that was never claimed.

        Raise ConfigError if a task has a key, and the store cannot keep keys unique.
        """

    def claim(self, slot: Slot) -> Claim | None:
        """Return the claim that the slot holds. If it holds none, claim the oldest due task."""

    def update(self, claim: Claim, value: object) -> bool:
        """Replace the value of a claimed task, and renew the lease of the claim.

        Return False, and change nothing, if the claim has ended.
        """

    def finish(self, claim: Claim, outcome: Outcome) -> bool:
        """Store the outcome. Return False, and change nothing, if the claim has ended."""

    def finish_and_claim(self, claim: Claim, outcome: Outcome) -> tuple[bool, Claim | None]:
        """Call `finish`, and then `claim` for the same slot. The two may share a transaction."""

    def heartbeat(self, worker_id: str) -> float:
        """Renew a worker's claims, and interrupt those of dead workers.

        Return the number of seconds until the next heartbeat.
        """

    def leave(self, worker_id: str) -> None:
        """Forget a worker that makes no more calls, and interrupt the claims that it has left."""

    def retry_dead(self, successors: Sequence[tuple[str, NewTask]]) -> None:
        """Replace dead tasks by waiting ones. Each pair has a dead id and its successor.

        All records of a dead id are removed, but only once its successors are durable. Two callers
        that retry the same dead task choose the same id for its successor.
        """

    def backlog(self, limit: int) -> int:
        """Return how many tasks are due or running, as far as this process knows, up to `limit`."""

    def depth(self) -> Depth:
        """Count the stored tasks. This may read the whole store."""

    def close(self) -> None:
        """End the work that the store does by itself. The caller then closes the backend."""


class SupportsStore(Protocol):
    """A backend has this method if it hands out claims by itself. Others get `BackendStore`."""

    def as_store(self, clock: Clock) -> Store:
        """Return the store for a queue that computes due times with this clock."""


@runtime_checkable
class TransactionalStore(Protocol):
    """Stores tasks in a transaction of the application, which uses the same database."""

    def put_within(self, transaction: Any, task: NewTask) -> Receipt:
        """Store a task through the application's connection or cursor, and commit nothing."""

    async def put_within_async(self, transaction: Any, task: NewTask) -> Receipt:
        """Do the same through a connection whose methods may be coroutines."""
