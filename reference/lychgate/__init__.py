"""lychgate stores deferred tasks and dead tasks so that they survive a crash.

    from lychgate import Queue, configure, task

    @task
    def send(address: str) -> None: ...

    with Queue(configure("disk", path="storage")) as queue:
        queue.enqueue(send, "ada@example.org")
        queue.run()

`Disk` and `Sql` also work without a queue, and `lychgate.aio` has the queue for asyncio.
Import only from `lychgate`, `lychgate.aio` and `lychgate.delivery`, because the modules inside may
change. `lychgate.testing` has a backend and a clock for an application's own tests.

To read the code, follow a task from the top down:

    queue/       runs tasks when they are due, retries failures, dead-letters what keeps failing
    store.py     is the queue's internal interface, which adds claims to that of a backend
    backend.py   is the interface between the queue and any backend
    disk/        is the backend on plain files, built on the five protocols of `lychgate_core`
    sql/         is the backend on SQLite, PostgreSQL or MariaDB
    delivery/    is a queue of its own, which leases items to consumers
"""

from lychgate.errors import (
    ClosedError,
    ConfigError,
    DeadTasksLockTimeout,
    LychgateError,
    Refused,
    StorageError,
    UnsupportedPlatform,
)

try:
    import lychgate_core  # noqa: F401 (the modules below use it, and would fail with another error)
except ImportError as error:  # This system has no flock.
    raise UnsupportedPlatform(str(error)) from error

from lychgate.backend import Backend, ClaimLost, Depth, PendingTask
from lychgate.config import configure
from lychgate.disk.backend import Disk
from lychgate.nil import Nil
from lychgate.queue.errors import (
    NoThread,
    NotRetriable,
    QueueBusy,
    QueueClosed,
    QueueError,
    QueueFull,
    StoreUnavailable,
    TimeLimitExceeded,
    Unloadable,
    UnrunnableResult,
    WorkerDied,
)
from lychgate.queue.options import TaskCall
from lychgate.queue.policy import Limits
from lychgate.queue.queue import Queue
from lychgate.queue.task import Current, Registry, Task, current, task
from lychgate.records import Codec, DeadTask, JsonCodec, Undecodable
from lychgate.sql.backend import Sql
from lychgate.sql.errors import SchemaError, SqlError

__all__ = [
    "Backend",
    "ClaimLost",
    "ClosedError",
    "Codec",
    "ConfigError",
    "Current",
    "DeadTask",
    "DeadTasksLockTimeout",
    "Depth",
    "Disk",
    "JsonCodec",
    "Limits",
    "LychgateError",
    "Nil",
    "NoThread",
    "NotRetriable",
    "PendingTask",
    "Queue",
    "QueueBusy",
    "QueueClosed",
    "QueueError",
    "QueueFull",
    "Refused",
    "Registry",
    "SchemaError",
    "Sql",
    "SqlError",
    "StorageError",
    "StoreUnavailable",
    "Task",
    "TaskCall",
    "TimeLimitExceeded",
    "Undecodable",
    "Unloadable",
    "UnrunnableResult",
    "UnsupportedPlatform",
    "WorkerDied",
    "configure",
    "current",
    "task",
]
