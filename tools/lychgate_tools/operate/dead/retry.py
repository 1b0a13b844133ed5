"""`lychgate dead retry` requeues dead tasks from the command line (U4, U8).

`lychgate/queue/requeue.py` makes the *successor* of a dead task, which is the new task that does
its work. The successor's id is derived from the dead task, so a second operator or a repeated
command stores the same task. Unlike `retry_all` in that file, this module limits the rate, keeps
only one payload in memory, and removes only the records that it has read. A task that fails again
while the command runs therefore stays dead, and is not retried a second time.

The command adds a batch of successors, syncs them, and only then removes their dead records. After
an interrupt or an error, it still syncs and removes what it has added. If it is killed in between,
a task is in both places and may run twice, but it is never lost.

The command does not check that a task's function exists. If no worker can load the task, it
becomes a dead task again (U6).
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
"""This is the smallest batch without a rate. Each removal on disk copies the rest of the file."""

BATCH_S = 2.0
"""With a rate, a batch lasts for about this many seconds, unless very many tasks are left."""


@dataclass(slots=True)
class TaskRecords:
    """Holds the records with one id. The newest decides whether a filter chooses them (D26)."""

    task_id: str
    chosen: bool
    refs: list[Ref] = field(default_factory=list)


def groups(store: DeadLetters, wanted: Filter, ids: frozenset[str]) -> list[TaskRecords]:
    """Return the dead tasks that have one of the ids or match the filter, oldest first."""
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
    """Counts what became of the chosen dead tasks."""

    requeued: int = 0
    not_retriable: int = 0
    gone: int = 0  # Another process removed these tasks before we added their successors.
    twice: int = 0  # Another process removed these tasks afterwards, so they may run twice.
    left: int = 0  # The successors of these tasks were added, but the records are not removed yet.


def successor_of(dead: DeadTask, codec: Codec, now: float) -> NewTask:
    """Decode a record, and return the task that does its work. Raises NotRetriable."""
    value = dead.context
    if isinstance(value, Json):
        value = value.value()
    elif isinstance(value, Undecodable):
        value = decode_value(codec, value.codec, value.data)
        if isinstance(value, Undecodable) and value.codec not in ("", codec.name):
            hint = "load it from your program with --app MODULE:CODEC"
            raise NotRetriable(f"its context needs the codec {value.codec!r}; {hint}")
    return successor(replace(dead, context=value), now, codec)


class Retry:
    """Retries a list of dead tasks, and counts the results in `tally`.

    It calls `told(dead_id, new_id, reason)` for each task. If the task was not retried, `new_id`
    is None and `reason` says why.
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
        """Requeue the chosen tasks in batches."""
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
        """Return half of what is left, so that all copies together are only as large as the file.

        With a rate the batch is smaller, because its tasks are in both places until it ends.
        """
        if self._rate is None:
            return max(BATCH_MIN, left // 2)
        return max(1, min(BATCH_MIN, int(self._rate * BATCH_S)), left // 16)

    def _add(self, group: TaskRecords) -> tuple[str | None, str]:
        """Add a successor for each distinct record. Return the newest id, or None and a reason."""
        if self._rate is not None:
            time.sleep(max(0.0, self._start + self._done / self._rate - time.monotonic()))
        self._done += 1
        records = [record for ref in group.refs if (record := self._store.load(ref))]
        if not records:
            self.tally.gone += 1
            return None, "another process has removed it"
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
