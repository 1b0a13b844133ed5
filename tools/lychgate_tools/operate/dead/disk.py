"""The dead tasks of the disk backend, for commands that run next to its workers.

Rules of this file
  * Records are read from a snapshot, as the engine reads them (`DeadStore.open_snapshot`): a list
    of a million records keeps no worker waiting.
  * Changes go through the engine's own programs (`DeadStore.add`, `DeadStore.drop`, `Wal`), with
    their steps and guarantees.
  * The WAL files of dead workers are left to the next start of a worker: a command that took them
    over would have them in its hands while that worker starts.
  * Nothing is made or written by a command that only reads, but for an empty lock file where there
    is none; `verify` does without that as well.
"""

from __future__ import annotations

import errno
import os
import shlex
from collections.abc import Iterator, Sequence

from lychgate import Codec, DeadTask, StorageError
from lychgate.delivery.programs.driver import run
from lychgate.delivery.programs.os_fs import OsFs
from lychgate.disk.backend import PREFIX
from lychgate.disk.dead_tasks import CHUNK_BYTES, DeadStore, Snapshot
from lychgate.disk.format import dead_line, parse_dead, wal_add_line
from lychgate.disk.lines import Line, LineScanner, unseal
from lychgate.disk.names import check_prefix, dead_data_name, dead_lock_name
from lychgate.disk.wal import Wal
from lychgate.ids import TaskIds
from lychgate.records import checked_time
from lychgate.stats import Stats
from lychgate_tools.operate.dead.records import (
    AS_STORED,
    BadRecord,
    DeadRecord,
    Ref,
    fault,
    mark_of,
)
from lychgate_tools.ui import ExitCode, UserError

_SYNC_S = 3600.0  # `sync` says when; a batch must not wait for a clock

_NO_LOCK = frozenset({errno.EROFS, errno.EACCES, errno.EPERM})
"""What a lock file says that this user may only read."""


class DiskDeadLetters:
    """The dead-task store of one path and prefix."""

    afterwards = "a worker takes them up when it next starts on this directory"

    def __init__(self, path: str, prefix: str) -> None:
        self._fs = OsFs()
        self._directory = self._fs.resolve(path)
        name = dead_data_name(check_prefix(prefix))
        self.shown = f"{path}/{name}"
        self.pasted = shlex.join([path, *([] if prefix == PREFIX else ["--prefix", prefix])])
        self._live = self._fs.resolve(f"{self._directory}/{name}")
        if not os.path.isfile(self._live):
            raise UserError(
                f"no dead tasks in {path}: there is no file {name}; another --prefix?",
                ExitCode.USAGE,
            )
        self._lock_path = self._fs.resolve(f"{self._directory}/{dead_lock_name(prefix)}")
        stats = Stats()
        self._dead = DeadStore(self._directory, prefix, self._fs, stats)
        self._ids = TaskIds(self._fs)
        self._wal = Wal(self._directory, prefix, _SYNC_S, self._fs, self._ids, stats)
        self._snapshot = Snapshot()
        self.damaged = 0

    # --- reading ------------------------------------------------------------------------------

    def _open(self, lock: bool) -> None:
        self._forget()
        try:
            run(self._dead.open_snapshot(self._snapshot, lock), self._fs)
        except StorageError as error:
            if error.errno not in _NO_LOCK or error.action != "OpenLock":
                raise
            run(self._dead.open_snapshot(self._snapshot, locks=False), self._fs)

    def records(self) -> Iterator[DeadRecord]:
        self.damaged = 0
        self._open(lock=True)
        for line in _lines(self._snapshot):
            dead = None if line.body is None else parse_dead(AS_STORED, line.body)
            if line.body is None or dead is None:
                self.damaged += 1
                continue
            self._ids.observe(dead.task_id)
            yield DeadRecord(dead, Ref(mark_of(line.body), line.offset, line.length))

    def load(self, ref: Ref) -> DeadRecord | None:
        assert self._snapshot.fd is not None, "load follows records"
        body = unseal(os.pread(self._snapshot.fd, ref.size - 1, ref.place))
        dead = None if body is None else parse_dead(AS_STORED, body)
        return None if dead is None else DeadRecord(dead, ref)

    def verify(self) -> Iterator[BadRecord]:
        self._open(lock=os.path.exists(self._lock_path))
        for line in _lines(self._snapshot):
            if what := _wrong(line.body):
                yield BadRecord(self._live, line.offset, line.length, what)
        end, size = self._snapshot.end, self._snapshot.size
        if end < size:
            what = "torn line: no newline; the next add cuts it"
            yield BadRecord(self._live, end, size - end, what)

    # --- changes ------------------------------------------------------------------------------

    def remove(self, refs: Sequence[Ref]) -> int:
        marks = {ref.mark for ref in refs}
        return run(self._dead.drop(lambda body: mark_of(body) in marks), self._fs) if marks else 0

    def check(self, dead: DeadTask) -> None:
        dead_line(AS_STORED, dead)

    def restore(self, batch: Sequence[DeadTask]) -> None:
        lines = b"".join(dead_line(AS_STORED, dead) for dead in batch)
        run(self._dead.add(lines), self._fs)

    def add_task(self, codec: Codec, task: object, publish_at: object) -> str:
        task_id = self._ids.next()
        line = wal_add_line(codec, task_id, task, checked_time(publish_at))
        run(self._wal.append((task_id, line)), self._fs)
        return task_id

    def sync(self) -> None:
        run(self._wal.sync(), self._fs)

    def close(self) -> None:
        self._forget()
        run(self._wal.close(), self._fs)
        run(self._dead.close(), self._fs)

    def _forget(self) -> None:
        snapshot, self._snapshot = self._snapshot, Snapshot()
        if snapshot.fd is not None:
            self._fs.close(snapshot.fd)


def _lines(snapshot: Snapshot) -> Iterator[Line]:
    scanner, offset = LineScanner(), 0
    while snapshot.fd is not None and offset < snapshot.end:
        chunk = os.pread(snapshot.fd, min(CHUNK_BYTES, snapshot.end - offset), offset)
        if not chunk:
            return  # somebody who is not the engine cut the file
        offset += len(chunk)
        yield from scanner.feed(chunk)


def _wrong(body: bytes | None) -> str | None:
    if body is None:
        return "bad line: its checksum is not that of its content"
    dead = parse_dead(AS_STORED, body)
    return "foreign line: no dead task of this version" if dead is None else fault(dead)
