"""Compares the delivery queue with bare system calls on the same bytes (`./dev bench delivery`).

    measured                                     compared with
    an enqueue                                   a write and an fsync of as many bytes
    a recovery of `size` records                 reading the files
    the peak memory of that recovery             a queue whose log has only the waiting items
    a compaction                                 copying the bytes, and an fsync

The large log looks like that of a queue in use: all but its last items were claimed and acked.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

from dev.bench.child import SEGMENTS_MAX
from dev.bench.measure import Figure, Side, compare, in_child, timed
from dev.bench.store import Plan, read_files, scratch
from lychgate import DeliveryQueue
from lychgate.core.lock import clean_flag
from lychgate.delivery.format import (
    FORMAT_MARKER,
    ItemBody,
    Kind,
    Manifest,
    Place,
    State,
    claim_body,
    encode,
    encode_manifest,
    item_body,
)
from lychgate.delivery.limits import Capacity
from lychgate.delivery.segments import FORMAT, LOCK, MANIFEST, parse_segment_name, segment_name
from lychgate.disk.os_fs import OsFs

PAYLOAD = b"x" * 100
_ROUNDS = 3
_WAITING = 1000
_GOAL = 1.2  # An enqueue should take at most this many times as long as a write and an fsync.


def delivery(plan: Plan) -> list[Figure]:
    with scratch(plan, "delivery") as base:
        return [_enqueue(plan, base), *_recovery(plan, base), _compaction(plan, base)]


# --- enqueue ----------------------------------------------------------------------------------


def _enqueue(plan: Plan, base: Path) -> Figure:
    plan.note("enqueue")
    record = encode(Kind.ITEM, 1, 1, _body(), Place(1, 1, 0))
    fd = os.open(base / "bare", os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_EXCL, 0o600)

    def bare() -> None:
        os.write(fd, record)
        os.fsync(fd)

    calls = plan.rounds * plan.each
    try:
        with DeliveryQueue(base / "small", items_max=max(calls, 1)) as queue:
            found = compare(
                timed(lambda: queue.enqueue(PAYLOAD)), timed(bare), plan.rounds, plan.each
            )
    finally:
        os.close(fd)
    return found.row("enqueue", "write, fsync", _GOAL)


def _body() -> bytes:
    return item_body(ItemBody(State.PENDING, 0, 0, 0, b"", PAYLOAD))


# --- recovery and compaction ------------------------------------------------------------------


def write_queue(directory: Path, waiting: int, done: int = 0) -> Path:
    """Write a queue that was closed cleanly, with `done` acked items and `waiting` other ones."""
    directory.mkdir()
    number, data = 1, bytearray()
    for event, (kind, sequence, body) in enumerate(_history(waiting, done), start=1):
        record = encode(kind, sequence, event, body, Place(0, number, len(data)))
        if len(data) + len(record) > Capacity().segment_bytes:
            (directory / segment_name(0, number)).write_bytes(data)
            number, data = number + 1, bytearray()
            record = encode(kind, sequence, event, body, Place(0, number, 0))
        data += record
    (directory / segment_name(0, number)).write_bytes(data)
    (directory / FORMAT).write_bytes(FORMAT_MARKER)
    (directory / MANIFEST).write_bytes(encode_manifest(Manifest(0, 0, 0, 0)))
    (directory / LOCK).write_bytes(clean_flag(OsFs().boot()))
    return directory


def _history(waiting: int, done: int) -> Iterator[tuple[Kind, int, bytes]]:
    for sequence in range(1, done + 1):
        yield Kind.ITEM, sequence, _body()
        yield Kind.CLAIM, sequence, claim_body(1, 0, 0)
        yield Kind.ACK, sequence, b""
    for sequence in range(done + 1, done + waiting + 1):
        yield Kind.ITEM, sequence, _body()


def _segments(directory: Path) -> list[Path]:
    return [path for path in sorted(directory.iterdir()) if parse_segment_name(path.name)]


def _recovery(plan: Plan, base: Path) -> list[Figure]:
    waiting = min(_WAITING, plan.size)
    records = f"{plan.size:,} records"
    plan.note(f"recovery of {records}")
    big = write_queue(base / "big", waiting, (plan.size - waiting) // 3)
    few = write_queue(base / "few", waiting)
    paths = _segments(big)
    amount = f"{sum(path.stat().st_size for path in paths) / 1e6:.0f} MB"
    read = timed(lambda: read_files(*paths))
    found = compare(timed(lambda: open_queue(big).close()), read, _ROUNDS)
    plan.note("peak memory of a recovery")
    peak, least = (in_child("open-delivery", str(queue)).peak_bytes for queue in (big, few))
    return [
        found.row(f"recovery, {records}, {amount}", "reading the files"),
        Figure(
            f"peak memory of the recovery, {records}",
            peak,
            f"the same {waiting:,} items alone",
            least,
            peak / least,
            "bytes",
            note=f"{(peak - least) / 1e6:.1f} MB more; a segment, which is read as a whole, "
            f"has {Capacity().segment_bytes / 1e6:.1f} MB at most",
        ),
    ]


def open_queue(path: Path) -> DeliveryQueue:
    return DeliveryQueue(path, segments_max=SEGMENTS_MAX)


def _compaction(plan: Plan, base: Path) -> Figure:
    count = min(plan.size, Capacity().items_max)
    plan.note(f"compaction of {count:,} items")
    (source,) = _segments(write_queue(base / "full", count))
    with open_queue(base / "full") as queue:
        compacts = timed(queue._compact)
        copies = _copier(source.read_bytes(), base / "copy")
        found = compare(compacts, copies, _ROUNDS)
    amount = f"{count:,} items"
    return found.row(f"compaction, {amount}", "reading, writing, fsync")


def _copier(data: bytes, path: Path) -> Side:
    """Return a side that copies a file with these bytes, and fsyncs the copy."""
    source = path.with_suffix(".old")
    source.write_bytes(data)

    def copy() -> None:
        target = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        read_files(source, into=target)
        os.fsync(target)
        os.close(target)
        path.unlink()

    return timed(copy)
