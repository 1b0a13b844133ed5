"""Opening a directory, and recovering a poisoned instance: reading, judging, repairing.

    ListQueue, then the format marker, the manifest, and every segment of the selected generation

Rules of this file (L4, L10)
  * No marker and no segment: there is no queue yet, or its making was interrupted. But where an
    instance has ended cleanly there was a queue. Then a missing marker is corruption, and so are a
    segment without a marker and a marker without a manifest: never an empty queue (L16).
  * Only the last record of the last segment, behind the snapshot, may be torn, and only if no valid
    record follows. Anything else that is invalid is corruption, told with file and offset.
  * All of it is read and judged before anything is changed.
  * After a clean end, and if nothing is torn, the files stay as they are. Otherwise everything is
    copied into new inodes, without the torn record: behind a failed fsync the cache shows what the
    disk lacks (W9), and behind a crash old bytes may lie beyond the end (D29).
"""

from __future__ import annotations

from dataclasses import dataclass

from lychgate.delivery.compaction import publish, retire, select
from lychgate.delivery.errors import DeliveryCorrupt
from lychgate.delivery.format import (
    FORMAT_MARKER,
    MANIFEST_BYTES,
    Bad,
    Manifest,
    later,
    parse_manifest,
    records,
)
from lychgate.delivery.limits import Capacity
from lychgate.delivery.programs.io import is_missing
from lychgate.delivery.programs.op import StepError, with_undo
from lychgate.delivery.segments import (
    FORMAT,
    MANIFEST,
    Log,
    Segment,
    parse_segment_name,
    read_meta,
    read_segment,
    replace_meta,
)
from lychgate.delivery.state import ItemIndex
from lychgate.delivery.steps import (
    FsyncQueueDir,
    ListQueue,
    OpenSegment,
)
from lychgate.stats import Stats


@dataclass(frozen=True, slots=True)
class Truncation:
    """A torn last record that a recovery dropped: the file, where it began, its bytes."""

    path: str
    offset: int
    size: int


@dataclass(slots=True)
class Found:
    """What a directory holds. `manifest` is None where there is no queue yet."""

    log: Log
    index: ItemIndex
    manifest: Manifest | None = None
    torn: Truncation | None = None


async def read_queue(directory: str, used: bool) -> Found:
    """Read and judge everything; `used`: there must be a queue. Raises DeliveryCorrupt; changes
    nothing."""
    names = await ListQueue(directory)
    places = sorted(place for name in names if (place := parse_segment_name(name)) is not None)
    log = Log(directory)
    marker = await read_meta(log.path(FORMAT), len(FORMAT_MARKER))
    if marker is None:
        if places:
            raise DeliveryCorrupt(log.path(FORMAT), 0, "it is missing, and there are segments")
        if used:
            raise DeliveryCorrupt(log.path(FORMAT), 0, "it is missing, and a queue was closed here")
        return Found(log, ItemIndex())
    if marker != FORMAT_MARKER:
        raise DeliveryCorrupt(log.path(FORMAT), 0, "it is not the marker that this engine writes")
    manifest = await _read_manifest(log)
    log.generation = manifest.generation
    log.boundary = (manifest.segment, manifest.offset)
    log.inactive = [place for place in places if place[0] != manifest.generation]
    numbers = [number for generation, number in places if generation == manifest.generation]
    found = Found(log, ItemIndex(manifest.high), manifest)
    await with_undo(_read_segments(found, numbers), log.close)
    return found


async def _read_manifest(log: Log) -> Manifest:
    path = log.path(MANIFEST)
    data = await read_meta(path, MANIFEST_BYTES)
    if data is None:
        raise DeliveryCorrupt(path, 0, "it is missing, and queue.format says that there was one")
    manifest = parse_manifest(data)
    if isinstance(manifest, str):
        raise DeliveryCorrupt(path, 0, manifest)
    return manifest


async def _read_segments(found: Found, numbers: list[int]) -> None:
    log = found.log
    for number in range(1, max((*numbers, log.boundary[0])) + 1):
        path = log.segment_path(number)
        try:
            fd = await OpenSegment(path)
        except StepError as error:
            if is_missing(error):
                raise DeliveryCorrupt(path, 0, "the segment is missing") from error
            raise
        log.segments.append(Segment(number, fd))
        last = number == max(numbers, default=0)
        found.torn = replay(found, log.segments[-1], await read_segment(fd), last)


def replay(found: Found, segment: Segment, data: bytes, last: bool) -> Truncation | None:
    """Apply a segment's records; the torn one at its end if there is one.

    Raises DeliveryCorrupt.
    """
    log = found.log
    path = log.segment_path(segment.number)
    for record in records(data, log.generation, segment.number):
        bad = record if isinstance(record, Bad) else found.index.apply(record)
        if bad is None:
            assert not isinstance(record, Bad)
            segment.grow(record.size)
            continue
        if not isinstance(record, Bad):
            raise DeliveryCorrupt(path, bad.offset, bad.what)
        _judge_bad(log, segment, data, bad, last, path)
        return Truncation(path, bad.offset, len(data) - bad.offset)
    if not data and not last:
        raise DeliveryCorrupt(path, 0, "the segment is empty, and it is not the last one")
    if (segment.number, segment.size) < log.boundary and segment.number == log.boundary[0]:
        raise DeliveryCorrupt(path, segment.size, "queue.manifest says that the log goes on")
    return None


def _judge_bad(log: Log, segment: Segment, data: bytes, bad: Bad, last: bool, path: str) -> None:
    """Raises DeliveryCorrupt unless a crash in the last append explains the bytes."""
    if bad.foreign:
        raise DeliveryCorrupt(path, bad.offset, bad.what)
    if not last:
        raise DeliveryCorrupt(path, bad.offset, f"{bad.what}, and there are later segments")
    if (segment.number, bad.offset + 1) < log.boundary:  # for the 1 see `record_end`
        raise DeliveryCorrupt(path, bad.offset, f"{bad.what}, before the end of the log")
    behind = later(data, bad.offset, log.generation, segment.number)
    if behind is not None:
        raise DeliveryCorrupt(path, bad.offset, f"{bad.what}, and a record follows at {behind}")


async def repair(found: Found, limits: Capacity, trusted: bool, stats: Stats) -> None:
    """Make what was found the state of the disk, and drop what is torn."""
    log, index = found.log, found.index
    if found.torn is not None:
        stats.count("records_truncated")
        stats.count("bytes_truncated", found.torn.size)
    if found.manifest is None:
        await select(log, Manifest(0, 0, 0, 0))
    elif trusted and found.torn is None and _within(log, limits):
        await retire(log, stats)
        return
    else:
        if log.inactive:  # what selects the generation may be in the cache only
            await select(log, found.manifest)
        await publish(log, index, limits)
        stats.count("generations_recovered")
    await replace_meta(log.path(FORMAT), FORMAT_MARKER)
    await FsyncQueueDir(log.directory)
    await retire(log, stats)


def _within(log: Log, limits: Capacity) -> bool:
    """Whether the generation stays within limits that may be other ones than last time (L12)."""
    sizes = [segment.size for segment in log.segments]
    return len(sizes) <= limits.segments_max and max(sizes, default=0) <= limits.segment_bytes
