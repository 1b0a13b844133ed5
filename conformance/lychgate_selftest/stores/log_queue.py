"""A small correct delivery queue on one log.

    log     a line for each event: CRC, blank, JSON; first of all the highest number that was given
    lock    flock, held from opening to closing

Each event is appended and fsynced at once. When the log has doubled in size, it is rewritten
through a temporary file and a rename. `../delivery.txt` has the mutants of this queue.
"""

from __future__ import annotations

import base64
import fcntl
import json
import os
import time
import zlib
from collections.abc import Iterable, Mapping
from typing import Any, ClassVar

from examples.sqlite_queue import QueueError
from lychgate_conformance.mutants.stores.durable import DurableCalls, opened

Fields = dict[str, Any]
Event = list[Any]

LOG_BYTES_MAX = 1_000


class LogQueue(DurableCalls):
    """A delivery queue with one log and a lock file."""

    capabilities: ClassVar[Mapping[str, object]] = {
        "profile": "delivery",
        "survives_host_crash": True,
        "uses_path": True,
    }

    def __init__(self, path: str, now_ms: int | None = None) -> None:
        self.directory = os.path.abspath(path)
        self.log = os.path.join(self.directory, "log")
        self.now_ms, self.size_max = now_ms, LOG_BYTES_MAX
        self.make_directory()
        self.lock = os.open(os.path.join(self.directory, "lock"), os.O_RDWR | os.O_CREAT, 0o600)
        try:
            fcntl.flock(self.lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(self.lock)
            raise QueueError("locked", "another instance has the directory") from None
        self.known: dict[int, Fields] = {}
        self.high = 0
        try:
            self.recover()
        except BaseException:
            os.close(self.lock)
            raise

    # --- the log ------------------------------------------------------------------------------

    def recover(self) -> None:
        """Replay the log, cut off a torn tail, and make the rest durable before it is shown."""
        self.poisoned = True
        self.known, self.high = {}, 0
        with opened(self.log, os.O_RDWR | os.O_CREAT) as fd:
            with open(self.log, "rb") as found:
                data = found.read()
            size = self.replay(data)
            if size < len(data):
                os.ftruncate(fd, size)
            self.write(fd, data[:size])  # After a failed fsync, only a new write reaches the disk.
            self.sync_file(fd)
        self.sync_directory(self.directory)
        self.poisoned = False

    def replay(self, data: bytes) -> int:
        """Apply every whole event, and return the offset at which they end."""
        size = 0
        for line in data.splitlines(keepends=True):
            event = self.event(line)
            if event is None:
                break
            self.apply(event)
            size += len(line)
        return size

    def event(self, line: bytes) -> Event | None:
        """Return the event of a line, or None if the line is torn or damaged."""
        body = line[9:-1]
        if not line.endswith(b"\n") or line[:9] != b"%08x " % zlib.crc32(body):
            return None
        found: Event = json.loads(body)
        return found

    def append(self, event: Event) -> None:
        """Make an event durable, and then apply it. An error leaves the queue poisoned."""
        self.poisoned = True
        with opened(self.log, os.O_WRONLY | os.O_APPEND) as fd:
            self.write(fd, self.line(event))
            self.sync_file(fd)
            size = os.fstat(fd).st_size
        self.apply(event)
        if size > self.size_max:
            self.replace(self.snapshot())
            self.size_max = max(LOG_BYTES_MAX, 2 * os.path.getsize(self.log))
        self.poisoned = False

    def snapshot(self) -> list[Event]:
        return [["high", self.high], *(["item", seq, item] for seq, item in self.known.items())]

    def replace(self, events: Iterable[Event]) -> None:
        """Replace the log with these events, atomically and durably."""
        temporary = f"{self.log}.new"
        with opened(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC) as fd:
            self.write(fd, b"".join(map(self.line, events)))
            self.sync_file(fd)
        os.rename(temporary, self.log)
        self.sync_directory(self.directory)

    def apply(self, event: Event) -> None:
        what, seq, *rest = event
        if what == "item":
            self.known[seq] = dict(rest[0])
        elif what == "ack":
            del self.known[seq]
        elif what != "high":
            self.known[seq] |= rest[0]
        self.high = max(self.high, seq)

    # --- the methods --------------------------------------------------------------------------

    def sound(self) -> None:
        """Reject every call after a failed write, because the disk's content is unknown."""
        if self.poisoned:
            raise QueueError("poisoned", "a write failed; open the queue again")

    def clock(self, now_ms: int) -> None:
        self.now_ms = now_ms

    def now(self) -> int:
        return time.time_ns() // 1_000_000 if self.now_ms is None else self.now_ms

    def enqueue(self, payload: bytes) -> Fields:
        self.sound()
        seq = self.high + 1
        item = {"state": "waiting", "attempts": 0, "until_ms": 0, "reason": None}
        self.append(["item", seq, {**item, "payload": base64.b64encode(payload).decode("ascii")}])
        return {"result": "OK", "seq": seq}

    def claim(self, lease_ms: int) -> Fields:
        self.sound()
        now = self.now()
        for seq, item in sorted(self.known.items()):  # noqa: B007  # The code below uses `seq`.
            if item["state"] != "quarantined" and item["until_ms"] <= now:
                break
        else:
            return {"result": "EMPTY"}
        until, receipt = now + lease_ms, item["attempts"] + 1
        self.append(["set", seq, {"state": "claimed", "attempts": receipt, "until_ms": until}])
        payload = base64.b64decode(item["payload"])
        found = {"seq": seq, "payload": payload, "receipt": receipt, "lease_until_ms": until}
        return {"result": "OK", **found}

    def end(self, seq: int, receipt: int | None, event: Event) -> Fields:
        self.sound()
        item = self.known.get(seq)
        if item is None:
            return {"result": "ALREADY_DONE" if 0 < seq <= self.high else "NOT_FOUND"}
        if item["state"] == "quarantined":
            return {"result": "ALREADY_DONE"}
        if receipt is not None and receipt != item["attempts"]:
            return {"result": "CLAIM_LOST"}
        if item["state"] != "claimed":
            return {"result": "NOT_CLAIMED"}
        self.append(event)
        return {"result": "OK"}

    def ack(self, seq: int, receipt: int | None) -> Fields:
        return self.end(seq, receipt, ["ack", seq])

    def retry(self, seq: int, receipt: int | None, delay_ms: int) -> Fields:
        free = {"state": "waiting", "until_ms": self.now() + delay_ms}
        return self.end(seq, receipt, ["set", seq, free])

    def quarantine(self, seq: int, receipt: int | None, reason: str) -> Fields:
        aside = {"state": "quarantined", "reason": reason}
        return self.end(seq, receipt, ["set", seq, aside])

    def items(self) -> list[Fields]:
        self.sound()
        return [self.shown(seq, item) for seq, item in sorted(self.known.items())]

    def shown(self, seq: int, item: Fields) -> Fields:
        """Return an item as the protocol describes it."""
        state = item["state"]
        if state != "quarantined":
            held = {"claimed": "leased", "waiting": "delayed"}[state]
            state = held if item["until_ms"] > self.now() else "available"
        return {**item, "seq": seq, "state": state, "payload": base64.b64decode(item["payload"])}

    def close(self) -> None:
        os.close(self.lock)


class StrictLogQueue(LogQueue):
    """The same queue, which also promises that a failed call never takes effect after a read."""

    capabilities: ClassVar[Mapping[str, object]] = {
        **LogQueue.capabilities,
        "strict_after_failure": True,
        "dense_numbers": False,  # A mutant would otherwise fail for a mere gap in its numbers.
    }
