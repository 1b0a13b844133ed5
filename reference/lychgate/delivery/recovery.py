"""Reads and checks a directory, and repairs what a crash or an error has left.

We read and check everything before we change anything. A crash can explain only a torn record at
the very end of the log, and none that was there at a clean close. Any other invalid or missing part
is reported as corruption, with its file and offset, and is never taken for an empty queue.

If the queue was closed cleanly, its files stay as they are. Otherwise we copy all items into new
files, because after a failed fsync the page cache may show what the disk lacks, and after a
power cut old bytes may lie beyond the end of a file.
"""

from __future__ import annotations

from dataclasses import dataclass

from lychgate.delivery.compaction import publish, retire
from lychgate.delivery.errors import DeliveryCorrupt
from lychgate.delivery.format import (
    EMPTY_MANIFEST,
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
    Position,
    Segment,
    parse_segment_name,
    read_segment,
    read_small_file,
)
from lychgate.delivery.state import ItemIndex
from lychgate.stats import Stats
from lychgate_core.fs import Fs, OpenMode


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
    segment_ids = sorted(filter(None, map(parse_segment_name, names)))
    log = Log(fs, directory)

    # A new queue writes its manifest, then the format marker, and only then any segment.
    marker = read_small_file(log.fs, log.path(FORMAT), len(FORMAT_MARKER))
    if marker is None:
        if segment_ids:
            raise DeliveryCorrupt(log.path(FORMAT), 0, "it is missing, and there are segments")
        if used:
            raise DeliveryCorrupt(log.path(FORMAT), 0, "it is missing, and a queue was closed here")
        # A creation that a crash has interrupted leaves only the manifest of an empty queue.
        if MANIFEST in names and _read_manifest(log) != EMPTY_MANIFEST:
            raise DeliveryCorrupt(log.path(FORMAT), 0, "it is missing, and the queue had items")
        return Found(log, ItemIndex())
    if marker != FORMAT_MARKER:
        raise DeliveryCorrupt(log.path(FORMAT), 0, "it is not the marker that this engine writes")

    # Only the generation that the manifest selects counts. Compactions have left the others.
    manifest = _read_manifest(log)
    log.generation = manifest.generation
    log.promised_end = Position(manifest.segment, manifest.offset)
    numbers = []
    for segment_id in segment_ids:
        if segment_id.generation == manifest.generation:
            numbers.append(segment_id.number)
        else:
            log.inactive.append(segment_id)

    found = Found(log, ItemIndex(manifest.high), manifest)
    try:
        _read_segments(found, numbers)
    except BaseException:
        log.close()
        raise
    return found


def _read_manifest(log: Log) -> Manifest:
    """Return the manifest. Raise DeliveryCorrupt if it is missing or damaged."""
    path = log.path(MANIFEST)
    data = read_small_file(log.fs, path, MANIFEST_BYTES)
    if data is None:
        raise DeliveryCorrupt(path, 0, "it is missing, and queue.format says that there was one")

    manifest = parse_manifest(data)
    if isinstance(manifest, str):  # This text says what is wrong.
        raise DeliveryCorrupt(path, 0, manifest)
    return manifest


def _read_segments(found: Found, numbers: list[int]) -> None:
    """Open the segments, and replay them into `found`. `numbers` are those in the directory.

    They must be numbered from 1 without a gap, and reach as far as the manifest promises.
    """
    log = found.log
    last_present = max(numbers, default=0)
    last_expected = max(last_present, log.promised_end.segment)
    for number in range(1, last_expected + 1):
        path = log.segment_path(number)
        try:
            fd = log.fs.open(path, OpenMode.APPEND)
        except FileNotFoundError as error:
            raise DeliveryCorrupt(path, 0, "the segment is missing") from error
        log.segments.append(Segment(number, fd))

        data = read_segment(log.fs, fd)
        found.torn = replay(found, log.segments[-1], data, is_last=number == last_present)


def replay(found: Found, segment: Segment, data: bytes, is_last: bool) -> Truncation | None:
    """Apply the records in a segment's `data` to the items. Raises DeliveryCorrupt.

    Return the torn record that a crash has left at the end of the log, if there is one.
    """
    log = found.log
    path = log.segment_path(segment.number)
    for record in records(data, log.generation, segment.number):
        if isinstance(record, Bad):
            _check_is_torn(log, segment, data, record, is_last, path)
            return Truncation(path, record.offset, len(data) - record.offset)

        # No crash explains a valid record that contradicts the earlier ones.
        problem = found.index.apply(record)
        if problem is not None:
            raise DeliveryCorrupt(path, problem.offset, problem.what)
        segment.grow(record.size)

    if not data and not is_last:
        raise DeliveryCorrupt(path, 0, "the segment is empty, and it is not the last one")
    if segment.number == log.promised_end.segment and segment.size < log.promised_end.offset:
        raise DeliveryCorrupt(path, segment.size, "queue.manifest says that the log goes on")
    return None


def _check_is_torn(
    log: Log, segment: Segment, data: bytes, bad: Bad, is_last: bool, path: str
) -> None:
    """Raise DeliveryCorrupt unless a crash during the last append explains the invalid bytes."""
    if bad.foreign:  # Another version has written this record.
        raise DeliveryCorrupt(path, bad.offset, bad.what)
    if not is_last:
        raise DeliveryCorrupt(path, bad.offset, f"{bad.what}, and there are later segments")

    # The manifest may promise the first byte of the last record, which can be torn all the same.
    if Position(segment.number, bad.offset + 1) < log.promised_end:
        raise DeliveryCorrupt(path, bad.offset, f"{bad.what}, before the end of the log")

    next_at = later(data, bad.offset, log.generation, segment.number)
    if next_at is not None:
        raise DeliveryCorrupt(path, bad.offset, f"{bad.what}, and a record follows at {next_at}")


def repair(found: Found, limits: Capacity, trusted: bool, stats: Stats) -> None:
    """Make the items that were found durable, and drop a torn record.

    There are three cases. A new queue gets its manifest and its marker. A queue that was closed
    cleanly (`trusted`) stays as it is. Any other one is copied into a new generation.
    """
    log = found.log
    if found.torn is not None:
        stats.count("records_truncated")
        stats.count("bytes_truncated", found.torn.size)

    if found.manifest is None:
        log.select(EMPTY_MANIFEST)
    elif trusted and found.torn is None and _is_within_limits(log, limits):
        retire(log, stats)  # This deletes the segments of other generations.
        return
    else:
        # The rename that has selected this generation may be only in the cache. It must be durable
        # before the copy deletes the segments of other generations.
        if log.inactive:
            log.select(found.manifest)
        publish(log, found.index, limits)
        stats.count("generations_recovered")

    log.replace(FORMAT, FORMAT_MARKER)
    retire(log, stats)


def _is_within_limits(log: Log, limits: Capacity) -> bool:
    """Return True if the log is within the limits, which may differ from the last ones."""
    sizes = [segment.size for segment in log.segments]
    return len(sizes) <= limits.max_segments and max(sizes, default=0) <= limits.segment_bytes
