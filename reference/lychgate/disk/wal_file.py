"""One WAL file: where its live records lie, what no fsync has covered yet, and how it is read.

What is appended to it, and when it is made durable or replaced, is `wal.py`'s business.
"""

from __future__ import annotations

from bisect import bisect
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import accumulate, pairwise
from operator import itemgetter

from lychgate.delivery.programs.io import append_all, is_missing, read_all
from lychgate.delivery.programs.op import StepError, with_release, with_undo
from lychgate.delivery.programs.steps import (
    AppendWal,
    ClaimCheck,
    ClaimOpen,
    ClaimTry,
    CloseWal,
    CopyWal,
    ReadWal,
    TruncateWal,
    UnlinkWal,
)
from lychgate.disk.format import WalAdd, parse_wal
from lychgate.disk.lines import Line, LineScanner
from lychgate.errors import StorageError
from lychgate.ids import added_at, newest_id
from lychgate.stats import Stats

BATCH_BYTES = 256 * 1024
"""What one ReadWal reads and one CopyWal writes."""

Visit = Callable[[bytes], None]
"""Called with each live record's line, newline included."""

Slot = tuple[int, int]
"""A line's place in a file: offset and length in bytes, newline included. A plain tuple, since
there may be millions of them."""


@dataclass(slots=True)
class WalFile:
    """A file under this process's lock.

    `size` is where the last whole record ends: bytes beyond it belong to an append that failed.
    `unsynced` keeps the lines of live tasks until an fsync has succeeded: after a failed one,
    reading the file back proves nothing (W9). `suspect` says that such a failure happened.
    """

    path: str
    fd: int
    size: int = 0
    live: dict[str, Slot] = field(default_factory=dict)
    unsynced: dict[str, bytes] = field(default_factory=dict)
    dirty: bool = False  # bytes were written since the last successful fsync
    suspect: bool = False

    def appended(self, task_id: str, length: int, line: bytes | None) -> None:
        """Note a record that the kernel has taken: the line of an add, or None for a removal."""
        if self.live.pop(task_id, None):
            self.unsynced.pop(task_id, None)
        if line is not None:
            self.live[task_id] = (self.size, length)
            self.unsynced[task_id] = line
        self.size += length
        self.dirty = True

    def forget(self, task_ids: Iterable[str]) -> None:
        for task_id in task_ids:
            self.live.pop(task_id, None)
            self.unsynced.pop(task_id, None)

    def keep(self, there: dict[str, Slot]) -> int:
        """Forget the live tasks that neither the file (`there`) nor memory has; how many."""
        before = len(self.live)
        memory = {key: slot for key, slot in self.live.items() if key in self.unsynced}
        self.live = {key: slot for key, slot in there.items() if key in self.live} | memory
        return before - len(self.live)

    def synced(self) -> None:
        """Note an fsync that succeeded."""
        self.unsynced.clear()
        self.dirty = False

    def on_disk(self) -> dict[str, Slot]:
        """The live records that an fsync has covered, in file order."""
        return {key: slot for key, slot in self.live.items() if key not in self.unsynced}


class Own:
    """What one process has of the WAL. `limit` is the size at which its file is rotated.

    Inside `with own:`, a step that fails raises a definite StorageError.
    """

    def __init__(self, directory: str, limit: float) -> None:
        self._directory = directory
        self.file: WalFile | None = None
        self.retired: list[WalFile] = []  # replaced by `file`, still to be unlinked
        self.names_unsynced = False  # an unlink that is not durable yet
        self.due: float | None = None  # when the batch must be fsynced
        self.limit = limit
        self.came: list[str] = []  # taken over, and not yet shown to the queue
        self.closed = False

    def __enter__(self) -> Own:
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        if isinstance(error, StepError):
            raise self.error(error, definite=True) from error.cause

    def error(self, error: StepError, definite: bool) -> StorageError:
        path = error.cause.filename or self._directory
        return StorageError(error.action, error.cause, str(path), definite)

    def is_late(self, frequency: float, now: float) -> bool:
        """Whether the batch is due, or the clock was set back: then nobody knows (D1)."""
        return self.due is not None and not self.due - frequency <= now < self.due

    @property
    def unsettled(self) -> bool:
        return bool(self.retired) or self.names_unsynced


class Replay:
    """What a file's lines amount to: the last record of an id decides, inside this file (W12)."""

    def __init__(self) -> None:
        self.live: dict[str, Slot] = {}
        self.newest = ""  # of all ids, those of removed tasks included (W4)
        self.bad = 0

    def take(self, line: Line) -> None:
        record = None if line.body is None else parse_wal(line.body)
        if record is None:
            self.bad += 1
            return
        self.newest = newest_id((self.newest, record.task_id))
        self.live.pop(record.task_id, None)
        if isinstance(record, WalAdd):
            self.live[record.task_id] = (line.offset, line.length)


def runs(slots: Iterable[Slot]) -> Iterator[list[Slot]]:
    """Join neighbours into runs of at most BATCH_BYTES (a longer record is a run of its own).

    `slots` are in file order.
    """
    slots, first = list(slots), 0
    while first < len(slots):
        start = slots[first][0]
        batch = slots[first : bisect(slots, start + BATCH_BYTES, first + 1, key=sum)]
        first += len(batch)
        if start + sum(map(itemgetter(1), batch)) == sum(batch[-1]):  # no gap, as is usual
            yield batch
        else:
            gaps = [n for n in range(1, len(batch)) if sum(batch[n - 1]) != batch[n][0]]
            yield from (batch[a:b] for a, b in pairwise([0, *gaps, len(batch)]))


async def close_wal(fd: int) -> None:
    """A close(2) that fails has closed the descriptor, and freed its lock, all the same."""
    with suppress(StepError):
        await CloseWal(fd)


async def claim_wal(path: str) -> int | None:
    """The descriptor of a file that nobody owns, locked; None for any other (W11)."""
    try:
        fd = await ClaimOpen(path)
    except StepError as error:
        if is_missing(error):
            return None
        raise

    async def attempt() -> bool:
        return await ClaimTry(fd) and await ClaimCheck(fd, path)

    if await with_undo(attempt(), partial(close_wal, fd)):
        return fd
    await close_wal(fd)
    return None


async def replay_wal(fd: int) -> Replay:
    """Read a file line by line, and return its live records and its count of damaged lines."""
    replay, scanner, offset = Replay(), LineScanner(), 0
    while chunk := await ReadWal(fd, offset, BATCH_BYTES):
        offset += len(chunk)
        for line in scanner.feed(chunk):
            replay.take(line)
    replay.bad += scanner.torn_bytes > 0
    return replay


async def visit_live(file: WalFile, visit: Visit, only: Collection[str] | None) -> None:
    """Show the live records in file order; all of them, or those of some ids."""
    wanted = file.live.keys() if only is None else file.live.keys() & only
    for run in runs(sorted(file.live[key] for key in wanted if key not in file.unsynced)):
        data, start = await read_run(file.fd, run), run[0][0]
        for offset, length in run:
            visit(data[offset - start : offset - start + length])
    for key, line in file.unsynced.items():
        if key in wanted:
            visit(line)


async def read_due_times(path: str) -> dict[str, float]:
    """When each live task of a file is due, and for one that is due at once when it was added."""
    fd = await ClaimOpen(path)

    async def read() -> dict[str, float]:
        found, scanner, offset = dict[str, float](), LineScanner(), 0
        while chunk := await ReadWal(fd, offset, BATCH_BYTES):
            offset += len(chunk)
            for line in scanner.feed(chunk):
                if isinstance(record := parse_wal(line.body or b""), WalAdd):
                    found[record.task_id] = record.publish_at or added_at(record.task_id)
                elif record is not None:
                    found.pop(record.task_id, None)
        return found

    return await with_release(read(), partial(close_wal, fd))


async def read_run(fd: int, run: list[Slot]) -> bytes:
    """Lines that lie side by side, read in one piece."""
    (start, _), (last, length) = run[0], run[-1]
    return await read_all(ReadWal, fd, start, last + length - start)


async def write_wal(
    file: WalFile, step: type[AppendWal | CopyWal], data: bytes, stats: Stats
) -> None:
    """Append `data` whole, or leave the file as it was (W6)."""
    try:
        await append_all(step, file.fd, data)
    except GeneratorExit:
        raise
    except StepError:
        stats.count("wal_appends_failed")
        try:
            await TruncateWal(file.fd, file.size)
        except StepError:
            file.suspect = True
        raise
    except BaseException:  # interrupted: what the kernel has taken is not known
        file.suspect = True
        raise


async def discard_wal(file: WalFile, stats: Stats) -> None:
    """Unlink, then close: in this order, or another process could take the file over (W11)."""
    try:
        await UnlinkWal(file.path)
    except StepError:
        stats.count("wal_unlinks_failed")  # the next start finds nothing new in it
    await close_wal(file.fd)


async def copy_live(
    source: int, records: Mapping[str, Slot], target: WalFile, stats: Stats
) -> None:
    """Append these records of a file to another one."""
    start, is_moved = target.size, False
    for run in runs(records.values()):
        data = await read_run(source, run)
        await write_wal(target, CopyWal, data, stats)
        is_moved = is_moved or target.size != run[0][0]
        target.size += len(data)
        target.dirty = True
    if is_moved:
        lengths = [length for _, length in records.values()]
        records = dict(
            zip(
                records,
                zip(accumulate(lengths, initial=start), lengths, strict=False),
                strict=False,
            )
        )
    target.forget(target.live.keys() & records.keys())
    target.live.update(records)
