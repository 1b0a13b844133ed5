"""`lychgate dead retry`: requeue dead tasks from the command line (U4, U8).

The order of the steps is the engine's: `requeue` in `lychgate/queue/requeue.py`, which the
specification models. This module chooses the tasks, keeps the rate and counts the results.

Rules of this file
  * The snapshot is taken once. A task that is dead-lettered again meanwhile is not met a second
    time, and a record that was added later is not removed.
  * An interrupt or an error ends the batch in hand in the same order before it goes on. If the
    command is killed in between, a task is in both places and may run twice. It is never in none.
  * A worker decides whether it knows a task. One that no worker knows is dead-lettered again (U6).
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from lychgate import Codec, DeadTask, Refused, Undecodable, Unloadable
from lychgate.backend import Call, add_task
from lychgate.queue.driver import Effect, drive
from lychgate.queue.job import Job, again, from_json, to_json
from lychgate.queue.requeue import requeue
from lychgate.records import decode_value
from lychgate_tools.operate.dead.records import DeadLetters, Filter, Json, Ref

BATCH_MIN = 500
"""Tasks between two removals at least; each removal on disk copies what is left of the store."""

BATCH_S = 2.0
"""Seconds that a batch takes at least where a rate makes it slow."""


@dataclass(slots=True)
class TaskRecords:
    """One dead task: its newest record, which is the one that counts (D26), and all of them."""

    newest: Ref
    task_id: str
    chosen: bool
    refs: list[Ref] = field(default_factory=list)


def groups(store: DeadLetters, wanted: Filter, ids: frozenset[str]) -> list[TaskRecords]:
    """The dead tasks of this moment whose newest record is wanted, oldest first."""
    found: dict[str, TaskRecords] = {}
    for record in store.records():
        dead = record.dead
        chosen = dead.task_id in ids if ids else wanted(dead)
        group = found.pop(dead.task_id, None) or TaskRecords(record.ref, dead.task_id, chosen)
        group.newest, group.chosen = record.ref, chosen
        group.refs.append(record.ref)
        found[dead.task_id] = group
    return [group for group in found.values() if group.chosen]


@dataclass(slots=True)
class RetryCounts:
    """What became of the chosen dead tasks."""

    requeued: int = 0
    not_retriable: int = 0
    gone: int = 0  # somebody else removed them first
    twice: int = 0  # the same, after they were added: they may run twice
    left: int = 0  # added, and not removed from the dead tasks, because that failed


def job_of(dead: DeadTask, codec: Codec, now: float) -> Job:
    """The job that does a dead one's work. Raises Unloadable."""
    value = dead.context
    if isinstance(value, Json):
        value = value.value()
    elif isinstance(value, Undecodable):
        value = decode_value(codec, value.codec, value.data)
        if isinstance(value, Undecodable) and value.codec not in ("", codec.name):
            hint = "name the module of your program that has it: --app MODULE:CODEC"
            raise Unloadable(f"its context needs the codec {value.codec!r}; {hint}")
    return again(from_json(value), dead.task_id, now)


class Retry:
    """One run over a snapshot.

    `told` is called for each task with its id and the fresh one, or with the reason why there is
    none.
    """

    def __init__(
        self,
        store: DeadLetters,
        codec: Codec,
        rate: float | None,
        told: Callable[[str, str | None, str], None],
    ) -> None:
        self._store = store
        self._codec = codec
        self._rate = rate
        self._told = told
        self._chosen: dict[str, TaskRecords] = {}
        self._done = 0
        self._outcome: tuple[str | None, str] = None, ""
        self._start = 0.0
        self.tally = RetryCounts()

    def run(self, chosen: list[TaskRecords]) -> None:
        """Requeue them, one after the other."""
        self._chosen = {group.task_id: group for group in chosen}
        self._start = time.monotonic()
        ids = list(self._chosen)
        while ids:
            size = self._batch_size(len(ids))
            drive(requeue(self._telling(ids[:size]), self._add, True), self._perform)
            del ids[:size]

    def _batch_size(self, left: int) -> int:
        """A share of what is left, so that all copies together cost no more than the first few.

        With a rate the share is small: a task must not be in both places for long.
        """
        if self._rate is None:
            return max(BATCH_MIN, left // 2)
        return max(1, min(BATCH_MIN, int(self._rate * BATCH_S)), left // 16)

    def _telling(self, ids: list[str]) -> Iterator[str]:
        """The ids. Each is told of when the engine has noted its fresh one and asks for the next:
        an interrupt that hits the telling finds nothing half done."""
        for dead_id in ids:
            yield dead_id
            self._told(dead_id, *self._outcome)

    async def _add(self, dead_id: str) -> str | None:
        fresh, why = None, ""
        record = self._store.load(self._chosen[dead_id].newest)
        if record is None:
            self.tally.gone += 1
            why = "somebody else has removed it"
        else:
            try:
                fresh = await add_task(to_json(job_of(record.dead, self._codec, time.time())), None)
                self.tally.left += 1
            except (Unloadable, Refused) as error:
                self.tally.not_retriable += 1
                why = str(error)
        self._done += 1
        self._outcome = fresh, why
        return fresh

    def _perform(self, effect: Effect) -> object:
        """The calls of the engine's order, on a store that removes exactly the records it saw."""
        assert isinstance(effect, Call), "no task is run here"
        if effect.method == "add_task":
            if self._rate is not None:
                due = self._start + self._done / self._rate
                time.sleep(max(0.0, due - time.monotonic()))
            return self._store.add_task(self._codec, *effect.args[:2])
        if effect.method == "sync":
            self._store.sync()
            return None
        assert effect.method == "remove_dead_tasks"
        (dead_ids,) = effect.args
        assert isinstance(dead_ids, list)
        refs = [ref for dead_id in dead_ids for ref in self._chosen[dead_id].refs]
        removed = self._store.remove(refs)
        self.tally.left -= len(dead_ids)
        self.tally.requeued += len(dead_ids)
        self.tally.twice += max(0, len(refs) - removed)
        return removed
