"""What an observer sees of the delivery queue: its files as cells, under the spec's names.

A record is two cells, as in Delivery.tla; of the lock file it is seen whether it says that the
last end was clean, in this boot.

The calls suit a trace: few items, few numbers, few generations. The spec counts records per
segment, all of one length. With these limits and at most two items at a time a segment takes `ROOM`
records of any kind and never one more. Admission is left out, as in Delivery.tla.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Any

from dev.trace.format import Seen
from dev.trace.recorder import TraceRecorder
from dev.walk.delivery_cells import (
    FOOTER_BYTES,
    Cells,
    added_cells,
    file_cells,
    model_name,
    name_of,
    payload_of,
    segment_bytes,
)
from dev.walk.delivery_worker import UnlimitedQueue
from lychgate.delivery import steps
from lychgate.delivery.format import State
from lychgate.delivery.limits import Capacity
from lychgate.delivery.programs.fs import Fs
from lychgate.delivery.programs.lock import clean_mark
from lychgate.delivery.programs.op import Op
from lychgate.delivery.programs.steps import ReadMark
from lychgate.delivery.segments import LOCK, parse_segment_name

ROOM = 2
SEGMENTS = 2
_LIVE_MAX = 2
_NUMBERS_MAX = 6
_GENERATIONS_MAX = 6
_NAMED = (steps.UnlinkSegment, steps.CreateSegment, steps.UnlinkMeta, steps.CreateMeta)


class DeliveryRecorder(TraceRecorder):
    """A caller enqueues, and delivers with one end or another.

    A record is known by its place, which a step does not show: it is told from the files before the
    step, to which it adds.
    """

    module, constants, first = "Delivery", {"Room": ROOM, "SegMax": SEGMENTS}, "open"
    spared = ("ClearMark",)

    @staticmethod
    def store(directory: str, fs: Fs) -> UnlimitedQueue:
        return UnlimitedQueue(directory, Capacity(9, 8, segment_bytes(ROOM), SEGMENTS), fs)

    @staticmethod
    def calls(chance: Random, name: str) -> Iterator[tuple[str, str]]:
        while True:
            op = chance.choice(("enqueue", "deliver", "deliver"))
            yield op, chance.choice("--ppxy") if op == "deliver" else ""

    @staticmethod
    async def program(store: UnlimitedQueue, op: str, record: str) -> None:
        """`deliver` claims the oldest item. `record` says: ack, retry, or why it is quarantined."""
        if op in ("open", "recover", "close"):
            await getattr(store, op)()
        elif store._log.generation >= _GENERATIONS_MAX:
            return
        elif op == "enqueue":
            if len(store._index.items) < _LIVE_MAX and store._index.high < _NUMBERS_MAX:
                await store.enqueue(payload_of(store._index.high + 1))
        elif claim := (await store.claim(60_000)).claim:
            await store.read(claim.sequence)
            aside = any(item.state is State.QUARANTINED for item in store._index.items.values())
            if record == "p":
                await store.retry(claim.sequence, 0, claim.receipt)
            elif record == "-" or aside:
                await store.ack(claim.sequence, claim.receipt)
            else:
                await store.quarantine(claim.sequence, record, claim.receipt)

    def seen(self) -> Seen:
        self._before = files = self.look()
        seen = {it: file_cells(it, files[f], files) for f in files if (it := model_name(f))}
        mark = "clean" if files.get(LOCK) == clean_mark(self.boot()) else "dirty"
        return {"lock": (mark,), **seen}

    def arguments(self, worker: str, op: Op[Any], error: str) -> dict[str, Any] | None:
        match op:
            case steps.CreateMeta() if error == "EEXIST":
                return None  # the spec unlinks it at once
            case steps.RenameMeta():
                return {"files": [name_of(op.old), name_of(op.new)]}
            case steps.WriteMeta():
                return {"data": file_cells("", op.data, self._before)}
            case steps.AppendEvent() | steps.CopyItems():
                if len(op.data) > FOOTER_BYTES:  # else it is the rest of a short write
                    self._written = self._added(op.data)
                return {"data": self._written}
        if isinstance(op, _NAMED):
            return {"file": name_of(op.path)}
        return {} if op.action in DELIVERY_ACTIONS else None

    def _added(self, data: bytes) -> Cells:
        """The cells of records that go behind the end of a segment. The checksum says of which."""
        for file, before in self._before.items():
            if parse_segment_name(file) is not None:
                cells = added_cells(name_of(file), before.removesuffix(data), data)
                if cells and cells[-1] != "!":
                    return cells
        return ("!",)

    def result(self, op: Op[Any], result: Any) -> Any:
        if isinstance(op, steps.ListQueue):
            return [name for file in result if (name := model_name(file)) is not None]
        return result == clean_mark(self.boot()) if isinstance(op, ReadMark) else None


DELIVERY_ACTIONS = frozenset(
    (
        "ReadMark",
        "SetMark",
        "ListQueue",
        "ReadMeta",
        "ReadSegment",
        "UnlinkSegment",
        "CreateSegment",
        "CopyItems",
        "UnlinkMeta",
        "CreateMeta",
        "WriteMeta",
        "FsyncMeta",
        "RenameMeta",
        "FsyncQueueDir",
        "AppendEvent",
        "FsyncSegment",
        "ClearMark",
    )
)
"""The engine's steps that Delivery.tla models."""
