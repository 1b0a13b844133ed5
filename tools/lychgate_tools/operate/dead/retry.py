"""`lychgate dead retry`: requeue dead tasks from the command line (U4, U8).

`lychgate/queue/requeue.py` makes the successor of a dead task, and derives its id, so a second
operator or a repeated command stores the same task. This module chooses the tasks, keeps the rate
and counts the results. It adds a batch, syncs, and only then removes the records that it has read.

Rules of this file
  * The snapshot is taken once. A task that is dead-lettered again meanwhile is not met a second
    time, and a record that was added later is not removed.
  * An interrupt or an error ends the batch in hand in the same order before it goes on. If the
    command is killed in between, a task is in both places and may run twice. It is never in none.
  * A worker decides whether it knows a task. One that no worker knows is dead-lettered again (U6).
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace

from lychgate import Codec, DeadTask, NotRetriable, Refused, Undecodable
from lychgate.queue.requeue import successor
from lychgate.queue.store import NewTask
from lychgate.records import decode_value
from lychgate_tools.operate.dead.records import DeadLetters, Filter, Json, Ref

BATCH_MIN = 500
"""Tasks between two removals at least; each removal on disk copies what is left of the store."""

BATCH_S = 2.0
"""Seconds that a batch takes at least where a rate makes it slow."""


@dataclass(slots=True)
class TaskRecords:
    """The records with one id. The newest decides whether a filter chooses them (D26)."""

    task_id: str
    chosen: bool
    refs: list[Ref] = field(default_factory=list)


def groups(store: DeadLetters, wanted: Filter, ids: frozenset[str]) -> list[TaskRecords]:
    """The dead tasks of this moment whose newest record is wanted, oldest first."""
    found: dict[str, TaskRecords] = {}
    for record in store.records():
        dead = record.dead
        chosen = dead.task_id in ids if ids else wanted(dead)
        group = found.pop(dead.task_id, None) or TaskRecords(dead.task_id, chosen)
        group.chosen = chosen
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


def successor_of(dead: DeadTask, codec: Codec, now: float) -> NewTask:
    """Decode a record, and return the task that does its work. Raises NotRetriable."""
    value = dead.context
    if isinstance(value, Json):
        value = value.value()
    elif isinstance(value, Undecodable):
        value = decode_value(codec, value.codec, value.data)
        if isinstance(value, Undecodable) and value.codec not in ("", codec.name):
            hint = "name the module of your program that has it: --app MODULE:CODEC"
            raise NotRetriable(f"its context needs the codec {value.codec!r}; {hint}")
    return successor(replace(dead, context=value), now, codec)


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
        self._done = 0
        self._start = 0.0
        self.tally = RetryCounts()

    def run(self, chosen: list[TaskRecords]) -> None:
        """Requeue them, one after the other."""
        self._start = time.monotonic()
        while chosen:
            size = self._batch_size(len(chosen))
            batch, chosen = chosen[:size], chosen[size:]
            added: list[TaskRecords] = []
            try:
                for group in batch:
                    new_id, why = self._add(group)
                    if new_id is not None:
                        added.append(group)
                    self._told(group.task_id, new_id, why)
            finally:
                self._remove(added)

    def _batch_size(self, left: int) -> int:
        """A share of what is left, so that all copies together cost no more than the first few.

        With a rate the share is small: a task must not be in both places for long.
        """
        if self._rate is None:
            return max(BATCH_MIN, left // 2)
        return max(1, min(BATCH_MIN, int(self._rate * BATCH_S)), left // 16)

    def _add(self, group: TaskRecords) -> tuple[str | None, str]:
        """Add a successor for each distinct record. Return the newest one's id, or why none."""
        if self._rate is not None:
            time.sleep(max(0.0, self._start + self._done / self._rate - time.monotonic()))
        self._done += 1
        records = [record for ref in group.refs if (record := self._store.load(ref))]
        if not records:
            self.tally.gone += 1
            return None, "somebody else has removed it"
        try:
            tasks = [successor_of(record.dead, self._codec, time.time()) for record in records]
            for task_id, value in {task.task_id: task.value for task in tasks}.items():
                self._store.add_task(self._codec, task_id, value)
        except (NotRetriable, Refused) as error:
            self.tally.not_retriable += 1
            return None, str(error)
        self.tally.left += 1
        return tasks[-1].task_id, ""

    def _remove(self, added: list[TaskRecords]) -> None:
        """Make the successors durable, and then remove the records that they replace."""
        if not added:
            return
        self._store.sync()
        refs = [ref for group in added for ref in group.refs]
        removed = self._store.remove(refs)
        self.tally.left -= len(added)
        self.tally.requeued += len(added)
        self.tally.twice += max(0, len(refs) - removed)
