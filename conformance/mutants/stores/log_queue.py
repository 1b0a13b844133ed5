"""`LogQueue`: a delivery queue on one log, durable and in few words.

    log     a line for each event: CRC, blank, JSON; first of all the highest number that was given
    lock    flock, held from opening to closing

An event is appended and fsynced at once. A log that has doubled is written anew beside
the old one and renamed. The suite must find nothing in it; `../delivery.txt` has its mutants.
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

Answer = dict[str, Any]
Event = list[Any]

LOG_BYTES_MAX = 1_000


class LogQueue(DurableCalls):
    """One file and a lock."""

    claims: ClassVar[Mapping[str, object]] = {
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
        self.known: dict[int, Answer] = {}
        self.high = 0
        try:
            self.recover()
        except BaseException:
            os.close(self.lock)
            raise

    # --- the log ------------------------------------------------------------------------------

    def recover(self) -> None:
        """Replay the log, and drop what is torn at its end: what is shown is durable."""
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
        """Apply every whole event; where they end."""
        size = 0
        for line in data.splitlines(keepends=True):
            event = self.event(line)
            if event is None:
                break
            self.apply(event)
            size += len(line)
        return size

    def event(self, line: bytes) -> Event | None:
        """The event of a line, None when there is none."""
        body = line[9:-1]
        if not line.endswith(b"\n") or line[:9] != b"%08x " % zlib.crc32(body):
            return None
        found: Event = json.loads(body)
        return found

    def append(self, event: Event) -> None:
        """One event, durable, and only then known. What ends it early leaves the queue poisoned."""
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
        return [["high", self.high], *(["item", seq, it] for seq, it in self.known.items())]

    def replace(self, events: Iterable[Event]) -> None:
        """Another log under the same name."""
        staging = f"{self.log}.new"
        with opened(staging, os.O_WRONLY | os.O_CREAT | os.O_TRUNC) as fd:
            self.write(fd, b"".join(map(self.line, events)))
            self.sync_file(fd)
        os.rename(staging, self.log)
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

    # --- the facade ---------------------------------------------------------------------------

    def sound(self) -> None:
        """Rejects everything once a write has failed: what the disk holds is not known (L11)."""
        if self.poisoned:
            raise QueueError("poisoned", "a write failed; open the queue anew")

    def clock(self, now_ms: int) -> None:
        self.now_ms = now_ms

    def now(self) -> int:
        return time.time_ns() // 1_000_000 if self.now_ms is None else self.now_ms

    def enqueue(self, payload: bytes) -> Answer:
        self.sound()
        seq = self.high + 1
        item = {"state": "waiting", "attempts": 0, "until_ms": 0, "reason": None}
        self.append(["item", seq, {**item, "payload": base64.b64encode(payload).decode("ascii")}])
        return {"result": "OK", "seq": seq}

    def claim(self, lease_ms: int) -> Answer:
        self.sound()
        now = self.now()
        for seq, it in sorted(self.known.items()):  # noqa: B007  # The code below uses `seq`.
            if it["state"] != "quarantined" and it["until_ms"] <= now:
                break
        else:
            return {"result": "EMPTY"}
        until, receipt = now + lease_ms, it["attempts"] + 1
        self.append(["set", seq, {"state": "claimed", "attempts": receipt, "until_ms": until}])
        payload = base64.b64decode(it["payload"])
        found = {"seq": seq, "payload": payload, "receipt": receipt, "lease_until_ms": until}
        return {"result": "OK", **found}

    def end(self, seq: int, receipt: int | None, event: Event) -> Answer:
        self.sound()
        it = self.known.get(seq)
        if it is None:
            return {"result": "ALREADY_DONE" if 0 < seq <= self.high else "NOT_FOUND"}
        if it["state"] == "quarantined":
            return {"result": "ALREADY_DONE"}
        if receipt is not None and receipt != it["attempts"]:
            return {"result": "CLAIM_LOST"}
        if it["state"] != "claimed":
            return {"result": "NOT_CLAIMED"}
        self.append(event)
        return {"result": "OK"}

    def ack(self, seq: int, receipt: int | None) -> Answer:
        return self.end(seq, receipt, ["ack", seq])

    def retry(self, seq: int, receipt: int | None, delay_ms: int) -> Answer:
        free = {"state": "waiting", "until_ms": self.now() + delay_ms}
        return self.end(seq, receipt, ["set", seq, free])

    def quarantine(self, seq: int, receipt: int | None, reason: str) -> Answer:
        aside = {"state": "quarantined", "reason": reason}
        return self.end(seq, receipt, ["set", seq, aside])

    def items(self) -> list[Answer]:
        self.sound()
        return [self.shown(seq, it) for seq, it in sorted(self.known.items())]

    def shown(self, seq: int, it: Answer) -> Answer:
        """An item in the words of the protocol."""
        state = it["state"]
        if state != "quarantined":
            held = {"claimed": "leased", "waiting": "delayed"}[state]
            state = held if it["until_ms"] > self.now() else "available"
        return {**it, "seq": seq, "state": state, "payload": base64.b64decode(it["payload"])}

    def close(self) -> None:
        os.close(self.lock)
