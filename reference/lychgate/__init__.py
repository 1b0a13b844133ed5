"""lychgate stores deferred tasks and dead tasks so that they survive a crash.

    from lychgate import Queue, configure, task

    @task
    def send(address: str) -> None: ...

    with Queue(configure("disk", path="storage")) as queue:
        queue.enqueue(send, "ada@example.org")
        queue.run()

`Disk` and `Sql` also work without a queue, and `lychgate.aio` has the queue for asyncio.
Import only from `lychgate`, `lychgate.aio` and `lychgate.delivery`, because the modules inside may
change. To read the code, follow a task from the top down:

    queue/       runs tasks when they are due, retries failures, dead-letters what keeps failing
    store.py     is the queue's internal interface, which adds claims to that of a backend
    backend.py   is the interface between the queue and any backend
    disk/        is the backend on plain files: a write-ahead log and a dead-letter file
    core/        holds the five protocols on which `disk/` is built
    sql/         is the backend on SQLite, PostgreSQL or MariaDB
    delivery/    is a queue of its own, which leases items to consumers
"""

from lychgate.backend import Backend, ClaimLost, DeadRecord, Depth, PendingTask
from lychgate.clock import Clock
from lychgate.config import configure
from lychgate.core.fs import OpenMode, Status
from lychgate.disk.backend import Disk
from lychgate.disk.os_fs import ResolvingFs
from lychgate.errors import (
    ClosedError,
    ConfigError,
    DeadTasksLockTimeout,
    LychgateError,
    Refused,
    StorageError,
    UnsupportedPlatform,
)
from lychgate.nil import Nil
from lychgate.queue.errors import (
    NotRetriable,
    QueueBusy,
    QueueClosed,
    QueueError,
    QueueFull,
    StoreUnavailable,
    TimeLimitExceeded,
    Unloadable,
    WorkerDied,
)
from lychgate.queue.options import Enqueuer, TaskCall
from lychgate.queue.policy import Interval, Limits, RetryPolicy
from lychgate.queue.queue import Queue
from lychgate.queue.runner import Hook
from lychgate.queue.task import Current, Registry, Task, current, task
from lychgate.records import Codec, DeadTask, JsonCodec, Undecodable
from lychgate.sql.backend import Sql
from lychgate.sql.errors import SchemaError, SqlError
from lychgate.sql.pool import Intercept
from lychgate.store import Receipt
from lychgate.testing import ManualClock, Memory
from lychgate.threads import Condition, Lock, Locks, Threads

__all__ = [
    "Backend",
    "ClaimLost",
    "Clock",
    "ClosedError",
    "Codec",
    "Condition",
    "ConfigError",
    "Current",
    "DeadRecord",
    "DeadTask",
    "DeadTasksLockTimeout",
    "Depth",
    "Disk",
    "Enqueuer",
    "Hook",
    "Intercept",
    "Interval",
    "JsonCodec",
    "Limits",
    "Lock",
    "Locks",
    "LychgateError",
    "ManualClock",
    "Memory",
    "Nil",
    "NotRetriable",
    "OpenMode",
    "PendingTask",
    "Queue",
    "QueueBusy",
    "QueueClosed",
    "QueueError",
    "QueueFull",
    "Receipt",
    "Refused",
    "Registry",
    "ResolvingFs",
    "RetryPolicy",
    "SchemaError",
    "Sql",
    "SqlError",
    "Status",
    "StorageError",
    "StoreUnavailable",
    "Task",
    "TaskCall",
    "Threads",
    "TimeLimitExceeded",
    "Undecodable",
    "Unloadable",
    "UnsupportedPlatform",
    "WorkerDied",
    "configure",
    "current",
    "task",
]
