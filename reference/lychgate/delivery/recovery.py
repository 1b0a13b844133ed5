"""Reads and checks a directory, and repairs what a crash or an error has left (L4, L10).

We read and check everything before we change anything. A crash can explain only a torn record at
the very end of the log. Any other invalid or missing part is reported as corruption, with its file
and offset, and is never taken for an empty queue (L16).

If the queue was closed cleanly, its files stay as they are. Otherwise we copy all items into new
files, because after a failed fsync the page cache may show what the disk lacks (W9), and after a
power cut old bytes may lie beyond the end of a file (D29).
"""

from __future__ import annotations

from dataclasses import dataclass

from lychgate.core.fs import Fs, OpenMode
from lychgate.delivery.compaction import publish, retire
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
from lychgate.delivery.segments import (
    FORMAT,
    MANIFEST,
    Log,
    Segment,
    parse_segment_name,
    read_segment,
    read_small_file,
)
from lychgate.delivery.state import ItemIndex
from lychgate.stats import Stats


@dataclass(frozen=True, slots=True)
class Truncation:
    """A torn last record that a recovery has dropped. Offset and size are in bytes."""

    path: str
    offset: int
    size: int


@dataclass(slots=True)
class Found:
    """What a directory contains. `manifest` is None if there is no queue yet."""

    log: Log
    index: ItemIndex
    manifest: Manifest | None = None
    torn: Truncation | None = None


def read_queue(fs: Fs, directory: str, used: bool) -> Found:
    """Read and check a directory, and change nothing. Raises DeliveryCorrupt.

    `used` says that a queue is known to have been here.
    """
    names = fs.list_dir(directory)
    places = sorted(place for name in names if (place := parse_segment_name(name)) is not None)
    log = Log(fs, directory)
    marker = read_small_file(log.fs, log.path(FORMAT), len(FORMAT_MARKER))
    if marker is None:
        if places:
            raise DeliveryCorrupt(log.path(FORMAT), 0, "it is missing, and there are segments")
        if used:
            raise DeliveryCorrupt(log.path(FORMAT), 0, "it is missing, and a queue was closed here")
        # A creation that a crash has interrupted leaves only the manifest of an empty queue.
        if MANIFEST in names and _read_manifest(log) != Manifest(0, 0, 0, 0):
            raise DeliveryCorrupt(log.path(FORMAT), 0, "it is missing, and the queue had items")
        return Found(log, ItemIndex())
    if marker != FORMAT_MARKER:
        raise DeliveryCorrupt(log.path(FORMAT), 0, "it is not the marker that this engine writes")
    manifest = _read_manifest(log)
    log.generation = manifest.generation
    log.boundary = (manifest.segment, manifest.offset)
    log.inactive = [place for place in places if place[0] != manifest.generation]
    numbers = [number for generation, number in places if generation == manifest.generation]
    found = Found(log, ItemIndex(manifest.high), manifest)
    try:
        _read_segments(found, numbers)
    except BaseException:
        log.close()
        raise
    return found


def _read_manifest(log: Log) -> Manifest:
    path = log.path(MANIFEST)
    data = read_small_file(log.fs, path, MANIFEST_BYTES)
    if data is None:
        raise DeliveryCorrupt(path, 0, "it is missing, and queue.format says that there was one")
    manifest = parse_manifest(data)
    if isinstance(manifest, str):
        raise DeliveryCorrupt(path, 0, manifest)
    return manifest


def _read_segments(found: Found, numbers: list[int]) -> None:
    """Open and replay the segments, which are numbered from 1 without a gap.

    `numbers` are those in the directory. `boundary[0]` is the last that the manifest promises.
    """
    log = found.log
    for number in range(1, max((*numbers, log.boundary[0])) + 1):
        path = log.segment_path(number)
        try:
            fd = log.fs.open(path, OpenMode.APPEND)
        except FileNotFoundError as error:
            raise DeliveryCorrupt(path, 0, "the segment is missing") from error
        log.segments.append(Segment(number, fd))
        last = number == max(numbers, default=0)
        found.torn = replay(found, log.segments[-1], read_segment(log.fs, fd), last)


def replay(found: Found, segment: Segment, data: bytes, last: bool) -> Truncation | None:
    """Apply the records of a segment. Return the torn record at its end, if there is one.

    Raises DeliveryCorrupt.

    `log.boundary` is the segment number and the offset that the manifest says the log reaches.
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
    """Raise DeliveryCorrupt unless a crash during the last append explains the bytes.

    `log.boundary` may include the first byte of the last record, which may still be torn.
    """
    if bad.foreign:
        raise DeliveryCorrupt(path, bad.offset, bad.what)
    if not last:
        raise DeliveryCorrupt(path, bad.offset, f"{bad.what}, and there are later segments")
    if (segment.number, bad.offset + 1) < log.boundary:
        raise DeliveryCorrupt(path, bad.offset, f"{bad.what}, before the end of the log")
    valid = later(data, bad.offset, log.generation, segment.number)
    if valid is not None:
        raise DeliveryCorrupt(path, bad.offset, f"{bad.what}, and a record follows at {valid}")


def repair(found: Found, limits: Capacity, trusted: bool, stats: Stats) -> None:
    """Make the items that were found durable, and drop a torn record.

    There are three cases. A new queue gets its manifest and its marker. A queue that was closed
    cleanly (`trusted`) stays as it is. Any other one is copied into a new generation.
    """
    log, index = found.log, found.index
    if found.torn is not None:
        stats.count("records_truncated")
        stats.count("bytes_truncated", found.torn.size)
    if found.manifest is None:
        log.select(Manifest(0, 0, 0, 0))
    elif trusted and found.torn is None and _within(log, limits):
        retire(log, stats)
        return
    else:
        if log.inactive:  # The rename that has selected this generation may be only in the cache.
            log.select(found.manifest)
        publish(log, index, limits)
        stats.count("generations_recovered")
    log.replace(FORMAT, FORMAT_MARKER)
    retire(log, stats)


def _within(log: Log, limits: Capacity) -> bool:
    """Return True if the log is within the limits, which may differ from the last ones (L12)."""
    sizes = [segment.size for segment in log.segments]
    return len(sizes) <= limits.max_segments and max(sizes, default=0) <= limits.segment_bytes
