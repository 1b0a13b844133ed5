"""`Disk`: the facade of the seven methods over a WAL and a dead-task store (D2, D3).

`DiskPrograms` is the backend as programs; `Disk` drives them in the calling thread, `aio.Disk`
under asyncio, the simulator on a simulated disk. A backend schedules nothing and owns no timer
(D1): what needs time is done by `tick`, by the next call that is past due, and by `close`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from pathlib import PurePath
from typing import Self, TypeVar

from lychgate.backend import Depth, PendingTask
from lychgate.delivery.programs.directory import make_directory
from lychgate.delivery.programs.driver import Observer, run
from lychgate.delivery.programs.fs import Facts
from lychgate.delivery.programs.op import Program, StepError, with_release
from lychgate.delivery.programs.os_fs import OsFs
from lychgate.disk.dead_tasks import DeadStore
from lychgate.disk.format import dead_line, failed_at, id_field, parse_dead, record_id
from lychgate.disk.names import check_prefix
from lychgate.disk.tasks import ADOPT_INTERVAL_S, Tasks
from lychgate.disk.turns import NAPS_MAX, Turns
from lychgate.disk.wal import Wal
from lychgate.errors import ClosedError, ConfigError, DeadTasksLockTimeout, Refused, StorageError
from lychgate.ids import TaskIds
from lychgate.records import (
    JSON,
    Codec,
    DeadTask,
    as_number,
    check_codec,
    check_id,
    describe_error,
    id_text,
    whole,
)
from lychgate.records import enqueued_at as when_enqueued
from lychgate.retention import Sweeps, check_period
from lychgate.stats import Stats

R = TypeVar("R")

PATH = "storage"
PREFIX = "deferred-"
FSYNC_FREQUENCY_S = 0.5


class DiskPrograms:
    """The disk backend as programs over ops; every method but `__init__` and `stats` is one."""

    def __init__(
        self,
        path: str | PurePath,
        prefix: str,
        fsync_frequency: float,
        codec: Codec,
        facts: Facts,
        dead_tasks_retention_period: float | None = None,
    ) -> None:
        self._directory = facts.resolve(_check_path(path))  # once: chdir does not move it (W14)
        prefix = check_prefix(prefix)
        self.codec = check_codec(codec)
        self._facts = facts
        self._stats = Stats()
        self._ids = TaskIds(facts)
        seconds = _check_frequency(fsync_frequency)
        self._wal = Wal(self._directory, prefix, seconds, facts, self._ids, self._stats)
        self._dead = DeadStore(self._directory, prefix, facts, self._stats)
        self._dead_turns = Turns[bytes](facts, self._write_dead, NAPS_MAX)
        period = check_period(dead_tasks_retention_period)
        self._sweeps = None if period is None else Sweeps(period)
        self._tasks = Tasks(self._wal, self.codec, facts, self._stats)
        self._closed = False

    async def open(self, takes_over: bool = True) -> None:
        """Make the directory and the dead-letter store, and take over what other processes left;
        without `takes_over` only when a call needs it: a producer's never do."""
        try:
            await make_directory(self._directory)
        except StepError as error:
            raise StorageError(error.action, error.cause, self._directory, True) from error.cause
        try:
            await self._dead.prepare()
        except DeadTasksLockTimeout:
            pass  # the holder of the lock prepares the store; each change looks again (D9)
        if takes_over:
            await self._tasks.start()

    async def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        self._check_open()
        key = self._ids.next() if task_id is None else check_id(task_id)
        await self._tasks.turns.share(self._tasks.added(key, task, publish_at))
        return key

    async def add_tasks(self, tasks: Iterable[tuple[object, float | None]]) -> list[str]:
        self._check_open()
        added = [self._tasks.added(self._ids.next(), task, at) for task, at in tasks]
        if added:
            await self._tasks.turns.share(*added)
        return [task_id for (task_id, _), _ in added]

    def _write_dead(self, lines: list[bytes], durable: Callable[[], None]) -> Program[None]:
        return self._dead.add(b"".join(lines), durable)

    async def remove_task(self, task_id: str) -> None:
        self._check_open()
        await self._tasks.turns.share(((check_id(task_id), None), math.inf))

    async def pending_tasks(self, until: float = math.inf) -> list[PendingTask]:
        self._check_open()
        return await self._tasks.turns.take(lambda: self._tasks.pending(until))

    async def set_running(self, running: bool) -> None:
        self._check_open()
        await self._tasks.turns.take(lambda: self._tasks.set_running(running))

    async def adopt_tasks(self, until: float = math.inf) -> list[PendingTask]:
        self._check_open()
        return await self._tasks.turns.take(lambda: self._tasks.adopt(until))

    async def read_tasks(self, task_ids: list[str]) -> list[PendingTask]:
        return await self._tasks.turns.take(lambda: self._tasks.read(task_ids))

    async def backlog(self, limit: int) -> int:
        return min(limit, await self._tasks.turns.take(self._tasks.backlog))

    async def depth(self) -> Depth:
        return await self._tasks.turns.take(self._tasks.depth)

    async def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        self._check_open()
        error_class, error_message = describe_error(exception)
        dead = DeadTask(
            task_id=check_id(task_id),
            task_class=str(task_class),
            attempts=whole("attempts", attempts),
            context=context,
            error_class=error_class,
            error_message=error_message,
            failed_at=self._facts.now(),
            enqueued_at=when_enqueued(context),
        )
        await self._dead_turns.share(dead_line(self.codec, dead))
        if self._sweeps is not None:
            try:
                await self._sweep(self._sweeps, dead.failed_at)
            except (StorageError, ClosedError):
                self._stats.count("dead_sweeps_failed")  # the add is durable all the same

    async def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[DeadTask]:
        self._check_open()
        wanted = None if limit is None else whole("limit", limit)
        to_skip = whole("offset", offset)
        found: list[DeadTask] = []

        def visit(body: bytes) -> bool:
            nonlocal to_skip
            is_known = record_id(body) is not None
            if is_known and to_skip > 0:
                to_skip -= 1
            elif is_known and (dead := parse_dead(self.codec, body)) is not None:
                found.append(dead)
            else:
                self._stats.count("dead_lines_skipped")
            return len(found) != wanted

        if wanted != 0:
            await self._dead.scan(visit, self._dead_turns.take)
        return found

    async def find_dead_task(self, task_id: str) -> DeadTask | None:
        self._check_open()
        key = id_text(check_id(task_id))
        newest: DeadTask | None = None

        def visit(body: bytes) -> bool:
            nonlocal newest
            newest = parse_dead(self.codec, body)
            return newest is None

        await self._dead.scan(visit, self._dead_turns.take, id_field(key))
        return newest

    async def remove_dead_tasks(self, task_ids: Iterable[str]) -> int:
        self._check_open()
        if isinstance(task_ids, str):
            raise Refused("task_ids is a collection of ids; put the one id into a list")
        ids = frozenset(id_text(check_id(key)) for key in task_ids)
        return await self._dead_turns.take(lambda: self._dead.remove(ids)) if ids else 0

    async def tick(self, now: float) -> float | None:
        self._check_open()
        due = await self._tasks.turns.take(lambda: self._tasks.tick(now))
        if self._sweeps is None:
            return due
        await self._sweep(self._sweeps, now)
        return self._sweeps.due_at if due is None else min(due, self._sweeps.due_at)

    async def _sweep(self, sweeps: Sweeps, now: float) -> None:
        """Drop the dead tasks whose time is over, if it is time to look (D35).

        Both the caller's clock and this system's, which dated them, must say that it is over.
        """
        if not sweeps.begin(now):
            return
        end = min(now, self._facts.now()) - sweeps.period
        oldest = math.inf

        def is_over(body: bytes) -> bool:
            nonlocal oldest
            died = failed_at(body)
            if died is not None and died > end:
                oldest = min(oldest, died)
            return died is not None and died <= end

        try:
            if not await self._dead.scan(lambda body: not is_over(body), self._dead_turns.take):
                dropped = await self._dead_turns.take(lambda: self._dead.drop(is_over))
                self._stats.count("dead_tasks_expired", dropped)
        except DeadTasksLockTimeout:
            self._stats.count("dead_sweeps_failed")  # the next sweep has them
            return
        sweeps.end(now, oldest)

    async def sync(self) -> None:
        self._check_open()
        await self._tasks.turns.take(self._wal.sync)

    def stats(self) -> dict[str, int]:
        return self._stats.snapshot()

    async def close(self) -> None:
        self._closed = True
        await with_release(self._tasks.turns.take(self._wal.close), self._dead.close)

    def _check_open(self) -> None:
        if self._closed:
            raise ClosedError("this backend was closed; open a new one")


class Disk:
    """A durable task store in a directory.

    path             the directory; made if missing
    prefix           the start of every file name; backends with different prefixes may share a path
    fsync_frequency  seconds between fsyncs of the WAL; 0 makes every call durable before it returns
    codec            how tasks and contexts become bytes; JSON values by default
    dead_tasks_retention_period
                     seconds that a dead task is kept at least; None: for ever (D35)

    Threads, several objects and several processes may use one path and prefix at once. A crash of
    the process loses nothing that a call returned for; a crash of the host may lose the WAL changes
    of the last `fsync_frequency` seconds, and never a dead task (W3, D17).
    """

    claim_interval = ADOPT_INTERVAL_S

    def __init__(
        self,
        path: str | PurePath = PATH,
        prefix: str = PREFIX,
        fsync_frequency: float = FSYNC_FREQUENCY_S,
        *,
        codec: Codec = JSON,
        dead_tasks_retention_period: float | None = None,
        observe: Observer | None = None,
    ) -> None:
        self._fs = OsFs()
        self._observe = observe
        self.codec = codec
        self._programs = DiskPrograms(
            path, prefix, fsync_frequency, codec, self._fs, dead_tasks_retention_period
        )
        try:
            self._run(self._programs.open(takes_over=False))
        except BaseException:
            self._fs.close_all()  # with the descriptors go the locks
            raise

    def _run(self, program: Program[R]) -> R:
        return run(program, self._fs, self._observe)

    def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        """Store a task, to run at `publish_at` or at once; its id. A known id is replaced (U2).
        Raises Refused (nothing written) and StorageError."""
        return self._run(self._programs.add_task(task, publish_at, task_id))

    def add_tasks(self, tasks: Iterable[tuple[object, float | None]]) -> list[str]:
        """Store tasks, each with its time, by one write and one fsync at most; their ids. If the
        process dies before it returns, any of them may be stored. Raises what `add_task` raises."""
        return self._run(self._programs.add_tasks(tasks))

    def remove_task(self, task_id: str) -> None:
        """Forget a task; an unknown id changes nothing (W10). Raises StorageError."""
        self._run(self._programs.remove_task(task_id))

    def pending_tasks(self, until: float = math.inf) -> list[PendingTask]:
        """Every live task of the files that this process owns (W7). A task that is due after
        `until` comes without its value, which `read_tasks` returns. Raises StorageError."""
        return self._run(self._programs.pending_tasks(until))

    def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        """Store a dead task; it is durable when this returns (D17). `exception` is kept as class
        name and text, `context` as a value of the codec. Raises Refused, DeadTasksLockTimeout
        (both: nothing written) and StorageError."""
        self._run(self._programs.add_dead_task(task_id, context, exception, task_class, attempts))

    def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[DeadTask]:
        """A page of dead tasks in file order (D16): every one whose add has returned, and maybe
        others (D34). Raises DeadTasksLockTimeout and StorageError."""
        return self._run(self._programs.list_dead_tasks(limit, offset))

    def find_dead_task(self, task_id: str) -> DeadTask | None:
        """The newest dead task of this id (D26). Raises DeadTasksLockTimeout, StorageError."""
        return self._run(self._programs.find_dead_task(task_id))

    def remove_dead_tasks(self, task_ids: Iterable[str]) -> int:
        """Drop every record of these ids; how many ids were there (D12). Durable when this returns.
        Raises DeadTasksLockTimeout (nothing changed) and StorageError."""
        return self._run(self._programs.remove_dead_tasks(task_ids))

    def tick(self, now: float) -> float | None:
        """fsync the WAL if it is due at `now`, drop dead tasks whose retention period is over; when
        to call again, None if nothing waits (D1). Raises StorageError."""
        return self._run(self._programs.tick(now))

    def sync(self) -> None:
        """Make everything acknowledged so far durable. Raises StorageError."""
        self._run(self._programs.sync())

    def set_running(self, running: bool) -> None:
        """Whether this process runs tasks, which a queue says. One that does not leaves every task
        to those that do, half a second after it was added at the latest (U10)."""
        self._run(self._programs.set_running(running))

    def adopt_tasks(self, until: float = math.inf) -> list[PendingTask]:
        """Take over the tasks that no living process holds, and return them (W15)."""
        return self._run(self._programs.adopt_tasks(until))

    def read_tasks(self, task_ids: list[str]) -> list[PendingTask]:
        """Those of `pending_tasks` that have one of these ids (W16). Raises StorageError."""
        return self._run(self._programs.read_tasks(task_ids))

    def backlog(self, limit: int) -> int:
        """How many tasks of this process are due and wait for a worker, up to `limit` (U5)."""
        return self._run(self._programs.backlog(limit))

    def depth(self) -> Depth:
        """How many tasks wait, of any process, and how many are due; reads the files (U17)."""
        return self._run(self._programs.depth())

    def stats(self) -> dict[str, int]:
        """What was skipped, repaired, truncated, dropped and counted (D33)."""
        return self._programs.stats()

    def close(self) -> None:
        """Make everything durable and give the files back; safe to repeat."""
        self._run(self._programs.close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        self.close()


def _check_path(path: str | PurePath) -> str:
    text = str(path) if isinstance(path, (str, PurePath)) else ""
    if not text or "\0" in text:
        raise ConfigError("path must name a directory (a non-empty string or a pathlib path)")
    return text


def _check_frequency(seconds: float) -> float:
    if (number := as_number(seconds)) is None or not 0 <= number < math.inf:
        raise ConfigError("fsync_frequency must be a number of seconds, finite and not negative")
    return number
