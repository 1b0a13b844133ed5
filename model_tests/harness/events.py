"""The events of a history, which is what callers and operators can see of a queue.

A history lists its events in the order in which they happened. It contains no call of the store,
because the judge infers those. A *task* is named by a unique label among its arguments, so that it
has a name even if its enqueue fails, and keeps that name when it is retried from the dead tasks.
A *worker* is one call of `Queue.run`, and no two of them have the same name.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True)
class Rules:
    """What the check of a history must know about the store and the limits."""

    atomic: bool = True  # This is False on disk, where a task moves to the dead tasks in two steps.
    max_crashes: int = 3


@dataclass(frozen=True)
class Time:
    """The clock by which tasks become due now shows this time. It begins at 0, and may jump."""

    now: float


@dataclass(frozen=True)
class Enqueuing:
    """An enqueue begins. If no result follows, the task may or may not be stored at any time."""

    task: str
    due: float | None = None  # The task must not run before this time.
    key: str | None = None
    max_retries: int = 20
    unloadable: bool = False  # Some worker may not know the task, and make it a dead task.


@dataclass(frozen=True)
class Enqueued:
    """An enqueue has returned, or the application has committed its transaction."""

    task: str
    suppressed_by: str | None = None  # The receipt says "not added", and has the id of this task.


@dataclass(frozen=True)
class NotEnqueued:
    """An enqueue certainly had no effect, as after QueueFull, Refused or a rollback."""

    task: str


@dataclass(frozen=True)
class Began:
    """A run begins. The worker must not freeze between checking its lease and this event."""

    task: str
    worker: str
    attempt: int  # This is `current().attempt`.
    run: int  # No other run in the history has this number.
    crashes: int | None = None  # The record of the task has this count, if the history knows it.


@dataclass(frozen=True)
class Ended:
    """A run has returned or raised. One that exceeds its time limit has failed at that moment."""

    run: int
    failed: bool = False
    retry_in: float | None = 0.0  # A retry waits at least this long. None forbids a retry.


@dataclass(frozen=True)
class Started:
    """Somebody calls `Queue.run`."""

    worker: str


@dataclass(frozen=True)
class Stopping:
    """Somebody has asked the worker to stop, or it stops by itself because of an error."""

    worker: str
    grace: float = 0.0  # No run is taken from its thread for at least this long.


@dataclass(frozen=True)
class Stopped:
    """`Queue.run` has returned or raised. If it could not store everything, `Silent` came first."""

    worker: str


@dataclass(frozen=True)
class Killed:
    """The process of the worker has ended. A power cut kills every worker."""

    worker: str


@dataclass(frozen=True)
class Silent:
    """From now until `Heard`, the store may consider the worker dead.

    The causes are a freeze, a jump of a clock, and calls of the store that fail or hang.
    """

    worker: str


@dataclass(frozen=True)
class Heard:
    """The silence is over, because a heartbeat of the worker has reached the store again."""

    worker: str


@dataclass(frozen=True)
class MayRepeat:
    """The disk may have kept an older copy of these tasks, or of all that were enqueued so far.

    The causes are a power cut that undoes writes, and a kill or an error while tasks move between
    two files. Such a task may run again with any attempt, but it must not be lost or run early.
    """

    tasks: Set[str] | None = None


@dataclass(frozen=True)
class Retrying:
    """A call of `retry_dead` begins. For `retry_all_dead`, there is one event for each task."""

    task: str


@dataclass(frozen=True)
class Retried:
    """That call has ended. It has returned a new id, has found no such dead task, or has failed.

    A call whose process was killed has failed.
    """

    task: str
    result: Literal["retried", "not dead", "unknown"] = "retried"


@dataclass(frozen=True)
class Seen:
    """Somebody has read the store at one moment."""

    dead: Mapping[str, int]  # These are all dead tasks, with the attempts of their latest records.
    stored: Set[str] | None = None  # These are all tasks that wait or are claimed, if known.


@dataclass(frozen=True)
class Drained:
    """The workers have had enough time without a fault, so no task is due or claimed any more.

    That includes each retry whose `retry_in` has passed since the end of the failed run.
    """


Event = (
    Time
    | Enqueuing
    | Enqueued
    | NotEnqueued
    | Began
    | Ended
    | Started
    | Stopping
    | Stopped
    | Killed
    | Silent
    | Heard
    | MayRepeat
    | Retrying
    | Retried
    | Seen
    | Drained
)
