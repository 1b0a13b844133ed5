"""Rage's disk backend as it was published, with its bugs, as a test subject for the suite.

The dead-letter store takes the steps of the design discussion in github.com/rage-rb/rage. The WAL
behaves as the implementation did in December 2026. The suite must report each bug once, and must
not fail the store for anything else. Comments that begin with "Bug" mark them.
"""

from __future__ import annotations

import fcntl
import glob
import json
import os
import secrets
import time
import zlib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from io import BufferedRandom
from typing import Any, ClassVar

from lychgate_conformance.store_helpers import dead_record

_LOCK_TRIES, _LOCK_PAUSE_S = 2000, 0.005
_CHUNK_BYTES = 4096
_LOG_BYTES_MAX = 2_000_000


def _sealed(body: bytes) -> bytes:
    return b"%08x:%b\n" % (zlib.crc32(body), body)


def _body(line: bytes) -> bytes | None:
    """Return what a line holds, or None if it is unfinished or its checksum is wrong."""
    return line[9:-1] if _sealed(line[9:-1]) == line else None


def _fsync_directory(path: str) -> None:
    fd = os.open(path, os.O_RDONLY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


class OriginalWal:
    """The write-ahead log of one process, which locks it and takes over all unlocked logs."""

    def __init__(self, start: str, fsync_frequency: float) -> None:
        self._start, self._frequency = start, fsync_frequency
        logs = [log for name in sorted(glob.glob(f"{start}0-*")) if (log := self._locked(name))]
        self._log, *self._old_logs = logs or [self._create()]
        # Bug: an adopted log stays until the timer deletes it. If this process ends before that,
        # the next one copies the log again, and tasks that were removed meanwhile come back.
        for log in self._old_logs:
            log.seek(0)
            self._log.write(log.read())
        self.tasks()

    def _locked(self, name: str) -> BufferedRandom | None:
        log = open(name, "a+b")
        # Bug: the owner may delete the log now, and we then take over tasks that it still has.
        try:
            fcntl.flock(log, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            log.close()
            return None
        return log

    def _create(self) -> BufferedRandom:
        # Bug: nobody fsyncs the directory, so a power cut may take the name of a new log away.
        while True:
            # The original draws these digits at random, and some of its bugs show only if the newer
            # log sorts first. We count down, so that they show in every run.
            digits = f"{2**63 - time.monotonic_ns():016x}"
            name = f"{self._start}0-{time.strftime('%Y%m%d')}-{os.getpid()}-{digits}"
            if (log := self._locked(name)) is not None:
                return log

    def tasks(self) -> dict[str, bytes]:
        """Read the log, and return the line of each task that waits."""
        tasks: dict[str, bytes] = {}
        # Bug: an unfinished last line stays, and the next line is joined to it.
        self._log.seek(0)
        for line in self._log:
            # Bug: a line of exactly 12 bytes raises IndexError, and so stops every start.
            if len(line) < 12 or line[12] != ord(":") or (body := _body(line)) is None:
                continue
            task_id = json.loads(body[4:])[0]
            tasks.pop(task_id, None)
            if body.startswith(b"add"):
                tasks[task_id] = line
        return tasks

    def add(self, task_id: str, task: object, publish_at: float | None) -> None:
        body = json.dumps([task_id, task, publish_at], allow_nan=False).encode()
        self._append(_sealed(b"add:" + body))

    def remove(self, task_id: str) -> None:
        self._append(_sealed(b"rem:" + json.dumps([task_id]).encode()))
        if self._log.tell() > _LOG_BYTES_MAX:
            lines = self.tasks().values()
            self._old_logs.append(self._log)
            self._log = self._create()
            self._append(b"".join(lines))

    def _append(self, line: bytes) -> None:
        self._log.write(line)  # Bug: the call returns while the line is in the process's buffer.
        if self._frequency == 0:
            self.sync()

    def sync(self) -> None:
        self._log.flush()
        # Bug: after a failed fsync, a later one reports success for data that is not durable.
        os.fsync(self._log.fileno())

    def clean_up(self) -> None:
        """Delete the logs whose lines an adoption or a rotation has copied, if there are any."""
        self.sync()
        while self._old_logs:
            log = self._old_logs.pop()
            log.close()  # Bug: a process that starts now takes over a log that is then deleted.
            with suppress(FileNotFoundError):
                os.unlink(log.name)  # Bug: a power cut may bring the log and its tasks back.

    def close(self) -> None:
        with self._log:
            self.clean_up()


class OriginalDisk:
    """The backend with the seven methods, including its dead-letter store."""

    capabilities: ClassVar[Mapping[str, object]] = {
        "survives_host_crash": True,
        "uses_path": True,
    }

    def __init__(self, path: str, prefix: str, fsync_frequency: float) -> None:
        self._directory = os.path.abspath(path)
        os.makedirs(self._directory, exist_ok=True)  # Bug: nobody fsyncs its parent.
        start = os.path.join(self._directory, prefix)
        self._live = f"{start}dead_tasks-0"
        self._lock = open(f"{start}dead_tasks.lock", "ab")
        open(self._live, "ab").close()
        _fsync_directory(self._directory)
        self._wal = OriginalWal(start, fsync_frequency)

    def add_task(
        self, task: object, publish_at: float | None = None, task_id: str | None = None
    ) -> str:
        task_id = secrets.token_hex(12) if task_id is None else task_id
        self._wal.add(task_id, task, publish_at)
        return task_id

    def remove_task(self, task_id: str) -> None:
        self._wal.remove(task_id)

    def pending_tasks(self) -> list[tuple[Any, ...]]:
        return [tuple(json.loads(line[13:])) for line in self._wal.tasks().values()]

    def sync(self) -> None:
        """Do what the timer for fsyncs does."""
        self._wal.sync()

    def tick(self, now: float) -> None:
        """Do what the timers do."""
        self._wal.clean_up()

    def close(self) -> None:
        with self._lock:
            self._wal.close()

    @contextmanager
    def _locked(self) -> Iterator[None]:
        for _ in range(_LOCK_TRIES):
            try:
                fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                time.sleep(_LOCK_PAUSE_S)
        else:
            raise TimeoutError("another process holds the lock of the dead tasks")
        try:
            yield
        finally:
            fcntl.flock(self._lock, fcntl.LOCK_UN)

    def add_dead_task(
        self, task_id: str, context: object, exception: object, task_class: str, attempts: int
    ) -> None:
        record = dead_record(task_id, context, exception, task_class, attempts)
        line = _sealed(json.dumps(record, allow_nan=False).encode())
        with self._locked(), open(self._live, "a+b") as live:
            self._repair_tail(live)
            live.write(line)
            live.flush()
            # Bug: if a removal died or failed after its rename, the name of this file is not
            # durable, and a power cut takes the new record away with it.
            os.fsync(live.fileno())

    def _repair_tail(self, live: BufferedRandom) -> None:
        """Cut the file off after its last newline."""
        size = end = live.seek(0, os.SEEK_END)
        while end > 0:
            start = live.seek(max(0, end - _CHUNK_BYTES))
            newline = live.read(end - start).rfind(b"\n")
            end = start + newline + 1
            if newline >= 0:
                break
        if end < size:
            live.truncate(end)

    def _records(self) -> Iterator[tuple[bytes, dict[str, Any]]]:
        with open(self._live, "rb") as live:
            for line in live:
                if (body := _body(line)) is not None:
                    yield line, json.loads(body)

    def list_dead_tasks(self, limit: int | None = None, offset: int = 0) -> list[dict[str, Any]]:
        with self._locked():
            return [record for _, record in self._records()][offset:][:limit]

    def find_dead_task(self, task_id: str) -> dict[str, Any] | None:
        return next(
            (record for record in self.list_dead_tasks()[::-1] if record["task_id"] == task_id),
            None,
        )

    def remove_dead_tasks(self, task_ids: Iterable[str]) -> int:
        wanted, found = set(task_ids), set()
        if not wanted:
            return 0
        with self._locked():
            with open(f"{self._live}.tmp", "wb") as temporary:
                for line, record in self._records():
                    if record["task_id"] in wanted:
                        found.add(record["task_id"])
                    else:
                        temporary.write(line)
                temporary.flush()
                if found:
                    os.fsync(temporary.fileno())
            if found:
                os.rename(temporary.name, self._live)
                _fsync_directory(self._directory)
            else:
                os.unlink(temporary.name)
        return len(found)
