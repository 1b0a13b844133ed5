"""The dead-task store: lock, append with tail repair, copy and publish (DeadTasks.tla).

    {prefix}dead_tasks-0        live: lines, opened by path under the lock only (D13)
    {prefix}dead_tasks-0.tmp    staging: always a new inode, renamed over live or unlinked
    {prefix}dead_tasks.lock     lock and dirty flag (delivery/programs/lock.py)

Rules of this file
  * Every change stands between SetMark and ClearMark. A dirty flag is answered by `_republish`:
    the live bytes, verbatim up to the last newline, go into a new inode that is fsynced, renamed
    and made durable by name. That is also how the store is made (D9), and how a failed fsync, a
    dead holder and a host crash are healed (D18, D19, D28, D29, D32).
  * Published means: fsync staging, rename, fsync the directory, in this order (D12).
  * Readers hold the lock to open the live file and to find its last newline, not to read (D36).
    What stands before that newline never changes: an append goes behind it, and everything else
    makes another file.
  * A failure is definite until the first step that makes the change visible (D17).
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from operator import call
from typing import TypeVar

from lychgate.delivery.programs.fs import Facts
from lychgate.delivery.programs.io import append_all, is_missing, read_all, read_some
from lychgate.delivery.programs.lock import Held, StoreLock
from lychgate.delivery.programs.op import Program, StepError, with_release, with_undo
from lychgate.delivery.programs.steps import (
    AppendRecord,
    CloseData,
    CloseStaging,
    CreateStaging,
    FsyncData,
    FsyncDir,
    FsyncStaging,
    MatchOwner,
    OpenData,
    ReadLive,
    ReadTail,
    RenameStaging,
    StatData,
    TruncateTail,
    UnlinkStaging,
    WriteStaging,
)
from lychgate.disk.copiers import Dropping, DroppingIds
from lychgate.disk.lines import (
    HEADER_BYTES,
    LineScanner,
    end_of_last_line,
    starts_backward,
    unseal,
    windows_backward,
)
from lychgate.disk.names import dead_data_name, dead_lock_name, staging_name
from lychgate.errors import StorageError
from lychgate.stats import Stats

R = TypeVar("R")

TAIL_WINDOW_BYTES = 4096
"""What one ReadTail reads."""

CHUNK_BYTES = 256 * 1024
"""Bytes of one ReadLive. With a megabyte, a compaction takes 1.4 times the processor time."""

Visit = Callable[[bytes], bool]
"""Called with the body of every valid line; False ends the scan."""

InTurn = Callable[[Callable[[], Program[None]]], Program[None]]
"""Runs a program when it is this caller's turn (`disk/turns.py`)."""


class Snapshot:
    """What stood in the store at one moment: an open file, up to its last newline of then."""

    fd: int | None = None  # None where there is no file
    end = 0
    size = 0  # larger than `end` where the last line is torn


class Attempt:
    """One operation under the lock: who holds it, and whether a failure would still be definite."""

    def __init__(self, held: Held) -> None:
        self.held = held
        self.definite = True
        self.durable: Callable[[], None] = lambda: None
        """Called as soon as what was added is durable."""


class DeadStore:
    """One dead-task store, as one backend object uses it. All methods are programs.

    Lines come in sealed and go out as bodies: what they say is `disk/format.py`'s business.
    """

    def __init__(self, directory: str, prefix: str, facts: Facts, stats: Stats) -> None:
        lock_path = facts.resolve(f"{directory}/{dead_lock_name(prefix)}")
        # D27: next to the target of a symlink
        self._live = facts.resolve(f"{directory}/{dead_data_name(prefix)}")
        self._staging = staging_name(self._live)
        self._directory = self._live.rpartition("/")[0] or "/"
        self._facts = facts
        self._stats = stats
        self._lock = StoreLock(lock_path, facts, stats)

    # --- what a backend calls -----------------------------------------------------------------

    async def prepare(self) -> None:
        """Make the store, or heal it, ahead of its first use (D9). Safe to interrupt and repeat."""

        async def body(attempt: Attempt) -> None:
            if not await self._lock.is_clean(attempt.held):
                await self._lock.set_mark(attempt.held)
                await self._republish()
                await self._finish(attempt)

        await self._locked(body)

    async def add(self, line: bytes, durable: Callable[[], None] = lambda: None) -> None:
        """Append a sealed line, or several; durable when this returns (D10, D17), and when it calls
        `durable`: other callers need not wait for the end (D41)."""

        async def body(attempt: Attempt) -> None:
            attempt.durable = durable
            clean = await self._lock.is_clean(attempt.held)
            await self._lock.set_mark(attempt.held)
            if not clean:
                await self._republish()
            fd = await self._open_live()
            if fd is None:  # deleted while the flag was clean: make it again
                self._stats.count("dead_files_missing")
                await self._republish()
                fd = await OpenData(self._live)
            await with_release(self._append(fd, line, attempt), partial(CloseData, fd))
            await self._finish(attempt)

        await self._locked(body)

    async def remove(self, ids: frozenset[bytes]) -> int:
        """Drop every line of these ids (`id_text`); how many of them were there (D12, D26)."""
        if not ids:
            return 0
        dropping = DroppingIds(ids)
        await self._remove(dropping)
        return len(dropping.found)

    async def drop(self, chosen: Callable[[bytes], bool]) -> int:
        """Drop every valid line whose body is `chosen`; how many. The steps are those of `remove`,
        but a later record of the same id stays."""
        dropping = Dropping(chosen)
        await self._remove(dropping)
        return dropping.count

    async def _remove(self, dropping: Dropping) -> None:
        async def body(attempt: Attempt) -> None:
            clean = await self._lock.is_clean(attempt.held)

            async def worth_publishing() -> bool:
                if clean and not dropping.count:
                    return False  # nothing to do, and nothing undone by anybody (D19)
                await self._lock.set_mark(attempt.held)
                return True

            if await self._stage(dropping, worth_publishing):
                await self._commit(attempt, dropping)
            else:
                await UnlinkStaging(self._staging)

        await self._locked(body)

    async def scan(self, visit: Visit, in_turn: InTurn = call, start: bytes = b"") -> bool:
        """Show every valid line to `visit`, in file order (D8, D16); with `start`, those that begin
        with it, the newest first. The turn and the lock are held only to open the file: other calls
        need not wait (D36). False if `visit` ended the scan."""
        snapshot = Snapshot()

        async def read() -> bool:
            await in_turn(lambda: self.open_snapshot(snapshot))
            if snapshot.end < snapshot.size:
                self._stats.count("dead_tails_skipped")
            if snapshot.fd is None:
                return True
            if start:
                return await self._search(snapshot.fd, snapshot.end, visit, start)
            return await self._visit(snapshot.fd, snapshot.end, visit)

        async def close() -> None:
            if snapshot.fd is not None:
                await CloseData(snapshot.fd)

        return await self._reporting(with_release(read(), close), [])

    async def open_snapshot(self, snapshot: Snapshot, locks: bool = True) -> None:
        """Open the live file; the caller closes it, also after an error. Without the lock, a change
        at the same time may make this fail."""
        look = partial(self._look, snapshot)
        await (self._locked(lambda attempt: look()) if locks else self._reporting(look(), []))

    async def close(self) -> None:
        """Give the lock descriptor back."""
        await self._lock.close()

    # --- under the lock -----------------------------------------------------------------------

    def _locked(self, body: Callable[[Attempt], Program[R]]) -> Program[R]:
        begun: list[Attempt] = []

        def begin(held: Held) -> Program[R]:
            begun.append(Attempt(held))
            return body(begun[0])

        return self._reporting(self._lock.hold(begin), begun)

    async def _reporting(self, program: Program[R], begun: list[Attempt]) -> R:
        """Raise StorageError for a failed step. It is definite unless an attempt says otherwise."""
        try:
            return await program
        except StepError as error:
            definite = all(attempt.definite for attempt in begun)
            raise StorageError(error.action, error.cause, self._live, definite) from error.cause

    async def _finish(self, attempt: Attempt) -> None:
        """Everything is durable. If clearing the dirty flag fails, the next holder makes a copy."""
        try:
            await self._lock.clear_mark(attempt.held)
        except StepError:
            self._stats.count("marks_not_cleared")

    async def _open_live(self) -> int | None:
        try:
            return await OpenData(self._live)
        except StepError as error:
            if is_missing(error):
                return None
            raise

    async def _look(self, snapshot: Snapshot) -> None:
        snapshot.fd = await self._open_live()
        if snapshot.fd is not None:
            snapshot.size = (await StatData(snapshot.fd)).size
            snapshot.end = await self._end_of_last_line(snapshot.fd, snapshot.size)

    async def _append(self, fd: int, line: bytes, attempt: Attempt) -> None:
        size = (await StatData(fd)).size
        end = await self._end_of_last_line(fd, size)
        if end < size:
            await TruncateTail(fd, end)
            self._stats.count("dead_tails_truncated")
        attempt.definite = line.count(b"\n") == 1  # a failed write may complete the first lines
        await append_all(AppendRecord, fd, line)
        attempt.definite = False
        try:
            await FsyncData(fd)
        except BaseException as error:
            # Others rely on the fsync of an interrupted caller (D41). If it has failed, a second
            # one would prove nothing (F2): the next leader writes their records to a new file.
            if error.__cause__ is None and not isinstance(error, GeneratorExit):
                with suppress(StepError):  # the caller must see its interrupt
                    await FsyncData(fd=fd)
                    attempt.durable()
            raise
        attempt.durable()

    async def _end_of_last_line(self, fd: int, size: int) -> int:
        """Where the last complete line ends, reading backward (D11)."""
        for offset, length in windows_backward(size, TAIL_WINDOW_BYTES):
            window = await read_all(ReadTail, fd, offset, length)
            end = end_of_last_line(window)
            if end:
                return offset + end
        return 0

    async def _visit(self, fd: int, end: int, visit: Visit) -> bool:
        scanner, offset = LineScanner(), 0
        while offset < end:
            chunk = await read_some(ReadLive, fd, offset, min(CHUNK_BYTES, end - offset))
            offset += len(chunk)
            for line in scanner.lines(chunk):
                if (body := unseal(line[:-1])) is None:
                    self._stats.count("dead_lines_skipped")
                elif not visit(body):
                    return False
        return True

    async def _search(self, fd: int, end: int, visit: Visit, start: bytes) -> bool:
        overlap = HEADER_BYTES + len(start)  # for a line behind a newline that ends a window
        for offset, length in windows_backward(end, CHUNK_BYTES):
            window = await read_all(ReadLive, fd, offset, min(length + overlap, end - offset))
            for at in starts_backward(window, start, is_first=offset == 0):
                scanner, piece = LineScanner(), window[at:]
                while not (lines := scanner.lines(piece)):  # it ends behind the window
                    at += len(piece)
                    size = min(CHUNK_BYTES, end - offset - at)
                    piece = await read_some(ReadLive, fd, offset + at, size)
                if (body := unseal(lines[0][:-1])) is None:
                    self._stats.count("dead_lines_skipped")
                elif not visit(body):
                    return False
        return True

    # --- copy and publish ---------------------------------------------------------------------

    async def _republish(self) -> None:
        """Heal by copy: whatever the last holder or the last boot left undone is done anew."""
        await self._stage()
        await self._publish()
        self._stats.count("dead_files_republished")

    async def _commit(self, attempt: Attempt, dropping: Dropping) -> None:
        attempt.definite = False
        await self._publish()
        await self._finish(attempt)
        self._stats.count("dead_lines_dropped", dropping.bad)

    async def _publish(self) -> None:
        await RenameStaging(self._staging, self._live)
        await FsyncDir(self._directory)

    async def _stage(
        self, dropping: Dropping | None = None, decide: Callable[[], Program[bool]] | None = None
    ) -> bool:
        """Copy live into a new staging file, and fsync it unless `decide` then says no. Without
        `dropping`, the copy has every complete line as it is, bad ones included (D11)."""
        staging = await self._create_staging()

        async def fill() -> bool:
            live = await self._open_live()
            if live is not None:
                await with_release(self._copy(live, staging, dropping), partial(CloseData, live))
            if wanted := decide is None or await decide():
                await FsyncStaging(staging)
            return wanted

        filling = with_release(fill(), partial(CloseStaging, staging))
        # half a copy must not eat the space that the next add needs
        return await with_undo(filling, partial(UnlinkStaging, self._staging))

    async def _create_staging(self) -> int:
        try:
            return await CreateStaging(self._staging)
        except StepError as error:
            if error.cause.errno != errno.EEXIST:
                raise
        await UnlinkStaging(self._staging)  # an orphan; its inode is not reused (D18, D29)
        self._stats.count("orphan_stagings_removed")
        return await CreateStaging(self._staging)

    async def _copy(self, live: int, staging: int, dropping: Dropping | None) -> None:
        status = await StatData(live)
        end = status.size
        if dropping is None:
            end = await self._end_of_last_line(live, status.size)
            if end < status.size:
                self._stats.count("dead_tails_truncated")
        await MatchOwner(staging, status.mode, status.uid, status.gid)
        offset = 0
        while offset < end:
            chunk = await read_some(ReadLive, live, offset, min(CHUNK_BYTES, end - offset))
            offset += len(chunk)
            await append_all(WriteStaging, staging, dropping.feed(chunk) if dropping else chunk)
