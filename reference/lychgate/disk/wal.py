"""The tasks WAL: one file of lines per process, merged at start, rotated when large (Wal.tla).

Rules of this file
  * A process appends only to a file that it created (W2). Files that others left are copied into it
    and unlinked, never appended to: behind a failed fsync their cache may show what the disk lacks,
    and behind a crash old bytes may lie beyond their end. A new inode has neither.
  * Acknowledged means that the kernel has the bytes (W8). Durable means that a later fsync
    returned; `fsync_frequency` says how much later (W3, W9).
  * A file is unlinked while it is locked, and unlocked by closing (W11). The copy is durable before
    the unlink, and the unlink is durable before anything else is acknowledged (W5).
  * After a failed fsync nothing is acknowledged until every live record stands in a new file that
    is durable (W9). The same holds when somebody deleted, renamed, replaced or resized the file,
    which the fsync reports (D37); then the call that finds it writes the new file itself.
  * Calls of one process come one at a time: `turns.py` sees to that. A forked child starts without
    a file (W13).
"""

from __future__ import annotations

import errno
from collections.abc import Collection, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial

from lychgate.delivery.programs.fs import Facts
from lychgate.delivery.programs.io import is_displaced, is_missing
from lychgate.delivery.programs.op import StepError, with_release, with_undo
from lychgate.delivery.programs.steps import (
    AppendWal,
    CopyWal,
    CreateWal,
    FsyncWal,
    FsyncWalDir,
    ListWals,
    OwnCheck,
    OwnTry,
    UnlinkWal,
)
from lychgate.disk.format import wal_remove_line
from lychgate.disk.names import is_wal_name, wal_name
from lychgate.disk.wal_file import (
    Own,
    Replay,
    Visit,
    WalFile,
    claim_wal,
    close_wal,
    copy_live,
    discard_wal,
    read_due_times,
    replay_wal,
    visit_live,
    write_wal,
)
from lychgate.errors import ClosedError, StorageError
from lychgate.ids import TaskIds
from lychgate.stats import Stats

Change = tuple[str, bytes | None]
"""A task's id, and the line that adds it; None removes it."""

ROTATE_BYTES = 32 * 1024 * 1024
"""The size at which a file is rotated the first time (W5)."""

_GROWTH = 1.5  # of the limit, where the live records alone would reach it (W5)
_CREATE_ATTEMPTS = 100  # new names before giving up; each has 64 random bits


class Wal:
    """The WAL of one backend object. All methods are programs."""

    def __init__(
        self,
        directory: str,
        prefix: str,
        fsync_frequency: float,
        facts: Facts,
        ids: TaskIds,
        stats: Stats,
    ) -> None:
        self._directory = directory
        self._prefix = prefix
        self._frequency = fsync_frequency
        self._facts = facts
        self._ids = ids
        self._stats = stats
        self._by_process: dict[int, Own] = {}

    # --- what a backend calls -----------------------------------------------------------------

    async def start(self, only_one: bool = False) -> None:
        """Take over every file that no living process owns (W2), or only one that has tasks, since
        other workers may be idle (W15)."""
        with self._own() as own:
            if own.file is not None and (own.file.dirty or own.file.suspect):  # a worker that runs
                await self._make_durable(own)
            for name in await self.files():
                await self._take_over(own, f"{self._directory}/{name}")
                if only_one and own.file and own.file.live.keys() & own.came:
                    break
            await self._settle(own)

    async def files(self) -> list[str]:
        """The names of all WAL files of this store."""
        with self._own(even_closed=True):
            names = await ListWals(self._directory)
        return [name for name in names if is_wal_name(self._prefix, name)]

    async def due_times(self) -> dict[str, float]:
        """When the live tasks of all processes are due, read without their locks (U17)."""
        times: dict[str, float] = {}
        for name in await self.files():
            with suppress(StepError):  # a file that is gone or unreadable has none (W14)
                times |= await read_due_times(f"{self._directory}/{name}")
        return times

    async def read(self, visit: Visit, task_ids: Collection[str]) -> None:
        """Show the live records of these ids."""
        with self._own() as own:
            if own.file is not None:  # if the file was cut, an fsync saves what is left (D37)
                repair = partial(self._make_durable, own)
                await with_undo(visit_live(own.file, visit, task_ids), repair)

    async def let_go(self) -> str | None:
        """Make everything durable, and leave the file to the processes that run tasks (U10); its
        name, None if no task was left."""
        with self._own() as own:
            await self._make_durable(own)
            name = own.file.path.rpartition("/")[2] if own.file and own.file.live else None
            await self._let_go(own)
            return name

    async def append(self, *changes: Change) -> None:
        """Add and remove tasks with one write. An add replaces the task of a known id (U2). The
        removal of a task that is not live here changes nothing (W10)."""
        with self._own() as own:
            live = own.file.live if own.file else {}
            added = {key for key, line in changes if line}
            if needed := [(key, line) for key, line in changes if key in added or key in live]:
                await self._append(own, await self._writable(own), needed)
            elif own.file is not None and (own.file.suspect or own.unsettled):
                await self._writable(own)  # this may repeat a remove whose fsync failed (W9)
            elif own.is_late(self._frequency, self._facts.now()):
                await self._make_durable(own)

    async def pending(self, visit: Visit, only_new: bool = False) -> None:
        """Show every live record of this process, or those that were taken over since the last
        call (W15), in file order; changes nothing (W7)."""
        with self._own() as own:
            if own.file is None:
                return
            file = own.file
            if file.dirty and not file.suspect and own.is_late(self._frequency, self._facts.now()):
                with suppress(StorageError, StepError):  # a reader needs no fsync
                    await self._fsync(own, file)
            await visit_live(own.file, visit, own.came if only_new else None)
            own.came.clear()

    async def tick(self, now: float) -> float | None:
        """fsync the batch when it is due at `now`; when the next one is due, or None (D1)."""
        with self._own() as own:
            if own.is_late(self._frequency, now) or own.unsettled:
                await self._make_durable(own)
            return own.due

    async def sync(self) -> None:
        """Make everything acknowledged so far durable."""
        with self._own() as own:
            await self._make_durable(own)

    async def close(self) -> None:
        """Make everything durable and let the file go: unlinked when nothing in it is live."""
        with self._own(even_closed=True) as own:
            own.closed = True
            await with_release(self._make_durable(own), partial(self._let_go, own))

    def _own(self, even_closed: bool = False) -> Own:
        """The files of this process, for one call."""
        pid = self._facts.pid()
        if (own := self._by_process.get(pid)) is None:
            own = self._by_process[pid] = Own(self._directory, ROTATE_BYTES)
        if own.closed and not even_closed:  # while this call waited for its turn
            raise ClosedError("this backend was closed; open a new one")
        return own

    # --- the own file -------------------------------------------------------------------------

    async def _writable(self, own: Own) -> WalFile:
        """The own file, with nothing unsettled behind it: fit for an acknowledgement."""
        file = await self._sound(own)
        if own.unsettled:
            await self._settle(own)
        return file

    async def _sound(self, own: Own) -> WalFile:
        """The own file; made, or made anew, if need be."""
        if own.file is None:
            own.file = await self._create()
        elif own.file.suspect:
            await self._rotate(own)
        return own.file

    async def _create(self) -> WalFile:
        """A new, locked file whose name is durable (W2)."""
        for _ in range(_CREATE_ATTEMPTS):
            date = datetime.fromtimestamp(self._facts.now(), UTC).strftime("%Y%m%d")
            name = wal_name(self._prefix, date, self._facts.pid(), self._facts.random(8))
            path = f"{self._directory}/{name}"
            file = WalFile(path, await CreateWal(path))
            if await with_undo(self._lock_new(file), partial(discard_wal, file, self._stats)):
                return file
            await close_wal(file.fd)  # somebody took it for a file left behind; it is theirs
        raise StepError("CreateWal", OSError(errno.EAGAIN, "no new WAL file could be locked"))

    async def _lock_new(self, file: WalFile) -> bool:
        if not await OwnTry(file.fd) or not await OwnCheck(file.fd, file.path):
            return False
        await FsyncWalDir(self._directory)
        return True

    async def _append(self, own: Own, file: WalFile, changes: Sequence[Change]) -> None:
        lines = [line or wal_remove_line(task_id) for task_id, line in changes]
        try:
            await write_wal(file, AppendWal, b"".join(lines), self._stats)
        except StepError as error:  # a crash may show the complete lines that were cut off
            raise own.error(error, definite=len(lines) == 1) from error.cause
        for (task_id, added), line in zip(changes, lines, strict=False):
            file.appended(task_id, len(line), added)
        now = self._facts.now()
        if own.due is None:
            own.due = now + self._frequency
        elif now < own.due - self._frequency:
            own.due = now  # the clock was set back: nobody knows how old the batch is (U11)
        if now >= own.due:
            await self._fsync(own, file)
        if own.file is file and file.size > own.limit:
            await self._rotate_by_size(own)

    async def _fsync(self, own: Own, file: WalFile) -> None:
        try:
            await FsyncWal(file.fd)
        except GeneratorExit:
            raise
        except BaseException as error:  # a cancelled fsync may have failed unseen
            file.suspect = True
            if is_displaced(error):
                await self._replace(own)
                return
            self._stats.count("wal_fsyncs_failed")
            if isinstance(error, StepError):
                raise own.error(error, definite=False) from error.cause
            raise
        file.synced()
        own.due = None

    async def _replace(self, own: Own) -> None:
        """Write the live tasks to a new file, since somebody else touched the own one (D37)."""
        if own.file and not self._facts.is_resized(own.file.fd):  # else the rotation counts it
            self._stats.count("wal_files_displaced")
        try:
            await self._rotate(own)
            await self._settle(own)
        except StepError as failure:  # memory has this call's change, and the next one writes it
            raise own.error(failure, definite=False) from failure.cause

    async def _make_durable(self, own: Own) -> None:
        if own.file is not None and own.file.suspect:
            await self._rotate(own)
        await self._settle(own)
        if own.file is not None and (own.file.dirty or own.file.live):  # is it still there (D37)?
            await self._fsync(own, own.file)
        own.due = None

    async def _let_go(self, own: Own) -> None:
        file, own.file, own.due = own.file, None, None
        left, own.retired, own.came = own.retired, [], []
        for old in left:  # could not be unlinked: the next start merges them again
            await close_wal(old.fd)
        if file is not None and (file.live or file.suspect):
            await close_wal(file.fd)
        elif file is not None:
            await discard_wal(file, self._stats)

    # --- replacing files ----------------------------------------------------------------------

    async def _rotate_by_size(self, own: Own) -> None:
        """The change that filled the file is done, so only lost tasks raise an error (D37)."""
        try:
            await self._rotate(own)
            await self._settle(own)
            own.limit = ROTATE_BYTES
        except StepError:
            self._stats.count("wal_rotations_failed")
        self._put_off_rotation(own)

    def _put_off_rotation(self, own: Own) -> None:
        """Until the file, which has nothing but live records now, is twice as large."""
        assert own.file is not None
        while own.file.size * 2 > own.limit:
            own.limit *= _GROWTH

    async def _rotate(self, own: Own) -> None:
        """Copy the live records into a new file; from then on that is the own file (W5)."""
        old, lost = own.file, 0
        assert old is not None
        if self._facts.is_resized(old.fd):  # its records are no longer where they were (D37)
            self._stats.count("wal_files_displaced")
            lost = old.keep((await replay_wal(old.fd)).live)
            self._stats.count("wal_tasks_lost", lost)
        await self._unlink_retired(own)
        new = await self._create()

        async def retire() -> None:  # what it holds must not come back once more is acknowledged
            own.retired.append(new)
            await self._unlink_retired(own)

        async def fill() -> None:
            await copy_live(old.fd, old.on_disk(), new, self._stats)
            for task_id, line in old.unsynced.items():
                await write_wal(new, CopyWal, line, self._stats)
                new.appended(task_id, len(line), line)
            await FsyncWal(new.fd)

        await with_undo(fill(), retire)
        new.synced()
        own.file, own.due = new, None
        own.retired.append(old)
        self._stats.count("wal_rotations")
        if lost:
            await self._settle(own)
            cause = OSError(errno.ESTALE, f"somebody else resized the file (lost tasks: {lost})")
            raise StorageError("ReadWal", cause, old.path, definite=False)

    async def _take_over(self, own: Own, path: str) -> None:
        """Copy what is live in another's file into the own one, and retire it (W2, W5)."""
        try:
            fd = await claim_wal(path)
            if fd is None:
                return
            let_go = partial(close_wal, fd)
            replay = await with_undo(replay_wal(fd), let_go)
        except StepError:
            self._stats.count("wal_files_unreadable")  # left for a better day (W14)
            return
        await with_undo(self._merge(own, fd, replay), let_go)
        own.retired.append(WalFile(path, fd))
        self._stats.count("wal_files_merged")
        await self._unlink_retired(own)

    async def _merge(self, own: Own, fd: int, replay: Replay) -> None:
        self._ids.observe(replay.newest)
        self._stats.count("wal_lines_skipped", replay.bad)
        if replay.live:
            own.came.extend(replay.live)
            target = await self._sound(own)
            try:
                await copy_live(fd, replay.live, target, self._stats)
                await self._fsync(own, target)
                self._put_off_rotation(own)
            except GeneratorExit:
                raise
            except BaseException:
                target.forget(replay.live)  # the other file still has them
                target.suspect = True  # a rotation drops what was copied
                raise

    async def _settle(self, own: Own) -> None:
        """Make the end of replaced files durable; before that nothing is acknowledged (W5)."""
        await self._unlink_retired(own)
        if own.names_unsynced:
            await FsyncWalDir(self._directory)
            own.names_unsynced = False

    async def _unlink_retired(self, own: Own) -> None:
        while own.retired:
            file = own.retired[-1]
            try:
                await UnlinkWal(file.path)
            except StepError as error:
                if not is_missing(error):
                    raise
            own.retired.pop()
            own.names_unsynced = True
            await close_wal(file.fd)
