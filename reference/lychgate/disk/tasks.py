"""The tasks of a disk store: what a call writes into the WAL, and which process its tasks are for.

    producer   add, add, …; half a second after the first one: fsync, close
    worker     every second, while a thread is free: take over files that nobody owns, one by one

Rules of this file
  * A producer lets go of its file only when all of it is durable, and never touches it again. Its
    next task begins a new file. So a worker finds exactly what a process that ended has left, and
    takes it over by the same steps (`wal.py`, U10, W15).
  * It lets go while tasks keep coming, too: a worker that tries the lock once a second would never
    win it from a busy producer.
  * Where no worker runs, files would pile up. Past FILES_MAX the producer merges them into one.
  * Without a queue nobody says which role a process has. It then takes over what others have left
    before its first call on tasks, and keeps what it adds.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection

from lychgate.backend import UNREAD, Depth, PendingTask
from lychgate.delivery.programs.fs import Facts
from lychgate.delivery.programs.op import Program
from lychgate.disk.format import WalAdd, decode_payload, parse_wal, wal_add_line
from lychgate.disk.lines import unseal
from lychgate.disk.turns import Turns
from lychgate.disk.wal import Change, Wal
from lychgate.disk.wal_file import Visit
from lychgate.errors import StorageError
from lychgate.records import Codec
from lychgate.stats import Stats

HAND_OVER_S = 0.5
"""Seconds from the first task in a producer's file to the moment when workers may have it."""

ADOPT_INTERVAL_S = 1.0
"""Seconds between two looks of a worker at the files that nobody owns (W15)."""

FILES_MAX = 50
"""WAL files in the store from which on a producer merges those that nobody owns."""

_TURN_S_MAX = 1.0  # a caller whose time is further behind has another clock

Request = tuple[Change, float]
"""A change of the WAL, and when its task is due; never, if it is removed."""


class Tasks:
    """The tasks of one backend object. Its coroutines are programs."""

    def __init__(self, wal: Wal, codec: Codec, facts: Facts, stats: Stats) -> None:
        self._wal = wal
        self._codec = codec
        self._facts = facts
        self._stats = stats
        self.turns = Turns[Request](facts, self._write)
        """Every call on tasks takes its turn here, so that one at a time changes what follows."""
        self._is_running: bool | None = None  # as the queue says
        self._started = False
        # of a producer:
        self._since: float | None = None  # when the first task came into the own file
        self._due = 0  # tasks in the own file that do not wait for a later time
        self._left: dict[str, int] = {}  # the same for each file that was let go

    async def start(self) -> None:
        """Take over what other processes have left (W2), except in a process that runs no tasks."""
        if not self._started and self._is_running is not False:
            await self._wal.start()
            self._started = True

    def added(self, task_id: str, task: object, publish_at: float | None) -> Request:
        """The request for `turns.share` that stores a task (D41). Raises Refused."""
        return (task_id, wal_add_line(self._codec, task_id, task, publish_at)), publish_at or 0.0

    async def _write(self, requests: list[Request], durable: Callable[[], None]) -> None:
        await self.start()
        await self._wal.append(*[change for change, _ in requests])
        if self._is_running is False:
            now = self._facts.now()
            self._since = now if self._since is None else self._since
            self._due += sum(due <= now for _, due in requests)
            if self._wait_s(now) == 0:
                try:
                    await self._hand_over()
                except StorageError:
                    self._stats.count("wal_handovers_failed")  # the next call tries again

    async def pending(self, until: float) -> list[PendingTask]:
        await self.start()
        return await self._decoded(self._wal.pending, until)

    async def adopt(self, until: float) -> list[PendingTask]:
        """Take over one file with tasks that no living process holds, and return them."""
        await self._wal.start(only_one=True)
        return await self._decoded(lambda visit: self._wal.pending(visit, only_new=True), until)

    async def read(self, task_ids: Collection[str]) -> list[PendingTask]:
        return await self._decoded(lambda visit: self._wal.read(visit, task_ids), math.inf)

    async def _decoded(
        self, show: Callable[[Visit], Program[None]], until: float
    ) -> list[PendingTask]:
        """The tasks whose lines `show` visits. Those due after `until` stay UNREAD (W16)."""
        found: list[PendingTask] = []

        def visit(line: bytes) -> None:
            record = parse_wal(unseal(line[:-1]) or b"")
            if isinstance(record, WalAdd):
                task_id, due, payload = record
                task = UNREAD if (due or 0) > until else decode_payload(self._codec, payload)
                found.append((task_id, task, due))
            else:
                self._stats.count("wal_lines_skipped")

        await show(visit)
        return found

    async def set_running(self, running: bool) -> None:
        """Become a worker or a producer."""
        self._is_running, self._since, self._due = running, None, 0
        if running:
            await self.start()
        else:
            self._started = False
            await self._hand_over()

    async def tick(self, now: float) -> float | None:
        """fsync the batch, or hand over the file, if it is time; when to call again (D1)."""
        if 0 < (waited_s := self._facts.now() - now) < _TURN_S_MAX:
            now += waited_s  # else a batch that began meanwhile would look like a clock set back
        due = await self._wal.tick(now)
        wait_s = self._wait_s(now)
        if wait_s == 0:
            await self._hand_over()
        elif wait_s is not None:
            due = now + wait_s if due is None else min(due, now + wait_s)
        return due

    def _wait_s(self, now: float) -> float | None:
        """Seconds until a producer lets go of its file, 0 too when the clock was set back."""
        if self._since is None:
            return None
        passed = now - self._since
        return max(HAND_OVER_S - passed, 0.0) if passed >= 0 else 0.0

    async def _hand_over(self) -> None:
        """Make the own file durable, and leave it to the workers."""
        merges = len(await self._wal.files()) > FILES_MAX
        due = await self.backlog() if merges else self._due
        if merges:
            await self._wal.start()
        name = await self._wal.let_go()
        self._since, self._due = None, 0
        if name is not None:
            self._left[name] = due

    async def depth(self) -> Depth:
        """What all processes have, read without their locks (U17)."""
        now, times = self._facts.now(), await self._wal.due_times()
        ages = [now - at for at in times.values() if at <= now]
        return Depth(len(times), len(ages), max(ages, default=None))

    async def backlog(self) -> int:
        """How many tasks of this producer are due and were not yet taken over (U5)."""
        there = set(await self._wal.files()) if self._left else set()
        self._left = {name: due for name, due in self._left.items() if name in there}
        return self._due + sum(self._left.values())
