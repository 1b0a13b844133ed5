"""IoTSharp's DurableDeliveryQueue as its README describes it, as a test subject for the suite.

It counts retries, rejects a long reason, gives no receipts, cannot list its items, forgets those
that were acked, and ends all expired leases at each claim. None of that is a bug.

Comments that begin with "Bug" mark the two that its implementation had in December 2026, and a
third, about a failed fsync, which we have seen only in this copy. The third also leaves zeros in
the log, so the suite cannot tell it from the second.
"""

from __future__ import annotations

import fcntl
import os
import struct
import time
import zlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, ClassVar

from examples.sqlite_queue import QueueError

_HEAD = struct.Struct("<3sBBQII")  # The fields are magic, version, type, sequence, length, CRC.
_STATE = struct.Struct("<BIQ")  # The fields are state, retries, deadline.
# The fields are generation, records of the snapshot, highest sequence.
_MANIFEST = struct.Struct("<QQQ")
_MAGIC, _FOOTER = b"DDQ", b"DONE"
_ENQUEUE, _EVENT = 1, 2
_WAITING, _CLAIMED, _QUARANTINED, _ACKED = range(4)

Result = dict[str, Any]


@dataclass(frozen=True, slots=True)
class OriginalItem:
    payload: bytes
    state: int = _WAITING
    retries: int = 0
    until_ms: int = 0
    reason: bytes = b""


def _record(kind: int, seq: int, body: bytes) -> bytes:
    return _HEAD.pack(_MAGIC, 1, kind, seq, len(body), zlib.crc32(body)) + body + _FOOTER


def _event(seq: int, item: OriginalItem) -> bytes:
    return _record(_EVENT, seq, _STATE.pack(item.state, item.retries, item.until_ms) + item.reason)


def _write(path: Path, mode: str, data: bytes) -> None:
    with open(path, mode, buffering=0) as file:
        while data:
            data = data[file.write(data) :]
        os.fsync(file.fileno())


class OriginalQueue:
    """A delivery queue with a segmented log of events, which it compacts when the log is full."""

    capabilities: ClassVar[Mapping[str, object]] = {
        "profile": "delivery",
        "survives_host_crash": True,
        "uses_path": True,
        "receipts": False,
        "attempts": "retries",
        "limits": True,
    }

    def __init__(self, path: str, now_ms: int | None = None, **limits: int) -> None:
        self._directory, self._now_ms = Path(path).absolute(), now_ms
        self._items_max = limits.get("max_items", 10_000)
        self._payload_max = limits.get("max_payload_bytes", 65_536)
        self._segment_bytes = limits.get("segment_bytes", 1 << 20)
        self._segments_max = limits.get("max_segments", 64)
        self._reason_max = min(4096, self._payload_max)
        self._directory.mkdir(exist_ok=True)  # Bug: nobody fsyncs its parent.
        self._lock = open(self._directory / "queue.lock", "ab")
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            self.recover()
        except BaseException as error:
            self._lock.close()
            if isinstance(error, BlockingIOError):
                raise QueueError("locked", "another instance has the directory") from error
            raise

    def _segment(self, generation: int, number: int) -> Path:
        start = f"generation-{generation:020}-" if generation else ""
        return self._directory / f"{start}segment-{number:020}.log"

    def _sync_directory(self) -> None:
        fd = os.open(self._directory, os.O_RDONLY)
        try:
            os.fsync(fd)
        finally:
            os.close(fd)

    def recover(self) -> None:
        """Replay the generation that the manifest names, and delete the others."""
        self._failed = True
        names = os.listdir(self._directory)
        self._generation = snapshot = self._high = 0
        if "queue.manifest" in names:
            manifest = (self._directory / "queue.manifest").read_bytes()
            self._generation, snapshot, self._high = _MANIFEST.unpack(manifest)
        self._items: dict[int, OriginalItem] = {}
        self._sizes: list[int] = []
        records = 0
        while self._segment(self._generation, len(self._sizes)).name in names:
            is_last = self._segment(self._generation, len(self._sizes) + 1).name not in names
            records += self._replay(self._segment(self._generation, len(self._sizes)), is_last)
        if records < snapshot:
            raise QueueError("corrupt", "the snapshot is incomplete")
        self._sync_directory()
        self._delete_other_generations()
        self._failed = False

    def _replay(self, segment: Path, is_last: bool) -> int:
        """Apply the records of a segment, cut off an incomplete tail, and return their number."""
        data, at, records = segment.read_bytes(), 0, 0
        while at + _HEAD.size <= len(data):
            magic, _, kind, seq, length, _ = _HEAD.unpack_from(data, at)
            end = at + _HEAD.size + length + len(_FOOTER)
            if magic == _MAGIC and end > len(data):
                break
            body = data[at + _HEAD.size : end - len(_FOOTER)]
            if _record(kind, seq, body) != data[at:end]:
                # Bug: zeros at the end of the log are taken for damage, and not for a tail.
                raise QueueError("corrupt", f"{segment.name} is damaged")
            self._apply(kind, seq, body)
            at, records = end, records + 1
        if at < len(data):
            if not is_last:
                raise QueueError("corrupt", f"{segment.name} is incomplete")
            os.truncate(segment, at)
        # Bug: after a failed fsync, this one succeeds although the data never reaches the disk.
        _write(segment, "ab", b"")
        self._sizes.append(at)
        return records

    def _apply(self, kind: int, seq: int, body: bytes) -> None:
        self._high = max(self._high, seq)
        if kind == _ENQUEUE:
            self._items[seq] = OriginalItem(body)
            return
        state, retries, until_ms = _STATE.unpack_from(body)
        payload = self._items[seq].payload
        self._items[seq] = OriginalItem(payload, state, retries, until_ms, body[_STATE.size :])
        if state == _ACKED:
            del self._items[seq]

    def _packed(self, records: Iterable[bytes]) -> list[bytes]:
        segments = [b""]
        for record in records:
            if len(segments[-1]) + len(record) > self._segment_bytes:
                segments.append(b"")
            segments[-1] += record
        return segments

    def _snapshot(self, items: Mapping[int, OriginalItem]) -> list[bytes]:
        pairs = (
            (_record(_ENQUEUE, seq, item.payload), _event(seq, item)) for seq, item in items.items()
        )
        return [record for pair in pairs for record in pair]

    def _compact(self) -> None:
        records, generation = self._snapshot(self._items), self._generation + 1
        segments = self._packed(records)
        for number, segment in enumerate(segments):
            _write(self._segment(generation, number), "wb", segment)
        temporary = self._directory / "queue.manifest.tmp"
        _write(temporary, "wb", _MANIFEST.pack(generation, len(records), self._high))
        self._sync_directory()
        os.rename(temporary, self._directory / "queue.manifest")
        self._sync_directory()
        self._generation, self._sizes = generation, list(map(len, segments))
        self._delete_other_generations()

    def _delete_other_generations(self) -> None:
        ours = {self._segment(self._generation, index).name for index in range(len(self._sizes))}
        others = [
            name for name in os.listdir(self._directory) if "segment" in name and name not in ours
        ]
        for name in others:
            os.unlink(self._directory / name)
        if others:
            self._sync_directory()

    def _append(self, record: bytes) -> None:
        """Make a record durable, and apply it. After an error, the caller must recover."""
        self._failed = True
        if len(self._sizes) >= self._segments_max and not self._fits(record):
            self._compact()
        if not self._fits(record):
            _write(self._segment(self._generation, len(self._sizes)), "wb", b"")
            self._sync_directory()
            self._sizes.append(0)
        _write(self._segment(self._generation, len(self._sizes) - 1), "ab", record)
        self._sizes[-1] += len(record)
        _, _, kind, seq, _, _ = _HEAD.unpack_from(record)
        self._apply(kind, seq, record[_HEAD.size : -len(_FOOTER)])
        self._failed = False

    def _fits(self, record: bytes) -> bool:
        return bool(self._sizes) and self._sizes[-1] + len(record) <= self._segment_bytes

    def _check(self) -> None:
        if self._failed:
            raise QueueError("poisoned", "recover or open the queue again")

    def clock(self, now_ms: int) -> None:
        self._now_ms = now_ms

    def _now(self) -> int:
        return time.time_ns() // 1_000_000 if self._now_ms is None else self._now_ms

    def enqueue(self, payload: bytes) -> Result:
        self._check()
        if len(payload) > self._payload_max:
            return {"result": "TOO_LARGE"}
        seq, longest = self._high + 1, bytes(self._reason_max)
        items = {**self._items, seq: OriginalItem(payload)}
        worst = self._snapshot({key: replace(item, reason=longest) for key, item in items.items()})
        segments = self._packed([*worst, worst[-1]])  # One more event must always fit.
        if len(items) > self._items_max or len(segments) > self._segments_max:
            return {"result": "FULL"}
        self._append(_record(_ENQUEUE, seq, payload))
        return {"result": "OK", "seq": seq}

    def claim(self, lease_ms: int) -> Result:
        self._check()

        # No record says that a lease has ended, so a restart brings its claim back.
        for seq, item in self._items.items():
            if item.state == _CLAIMED and item.until_ms <= self._now():
                self._items[seq] = replace(item, state=_WAITING, until_ms=0)

        for seq, item in self._items.items():
            if item.state == _WAITING and item.until_ms <= self._now():
                until_ms = self._now() + lease_ms
                self._append(_event(seq, replace(item, state=_CLAIMED, until_ms=until_ms)))
                claimed = {"seq": seq, "payload": item.payload, "lease_until_ms": until_ms}
                return {"result": "OK", "receipt": None, **claimed}
        return {"result": "EMPTY"}

    def _finish(self, seq: int, state: int, until_ms: int = 0, reason: bytes = b"") -> Result:
        self._check()
        item = self._items.get(seq)
        if item is None:
            return {"result": "NOT_FOUND"}
        if item.state == state == _QUARANTINED:
            return {"result": "ALREADY_DONE"}
        if item.state != _CLAIMED:
            return {"result": "NOT_CLAIMED"}
        retries = item.retries + (state == _WAITING)
        self._append(_event(seq, OriginalItem(item.payload, state, retries, until_ms, reason)))
        return {"result": "OK"}

    def ack(self, seq: int, receipt: None) -> Result:
        return self._finish(seq, _ACKED)

    def retry(self, seq: int, receipt: None, delay_ms: int) -> Result:
        return self._finish(seq, _WAITING, self._now() + delay_ms)

    def quarantine(self, seq: int, receipt: None, reason: str) -> Result:
        if len(reason.encode()) > self._reason_max:
            return {"result": "TOO_LARGE"}
        return self._finish(seq, _QUARANTINED, reason=reason.encode())

    def close(self) -> None:
        self._lock.close()
