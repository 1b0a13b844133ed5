"""Workers that run `Disk` on one simulated host, and their logs in the terms of Wal.tla.

Each call runs on a thread of its own, which stops before the first system call of each step. The
machine draws the ids, values and due times, the sizes of reads, and where a line is torn.
"""

from __future__ import annotations

import errno
from bisect import bisect
from collections.abc import Callable, Collection, Iterable, Mapping
from random import Random
from typing import Any, NamedTuple
from unittest.mock import patch

from lychgate import Disk, StorageError
from lychgate.backend import PendingTask
from lychgate.disk.damage import DamagedLines
from lychgate.disk.format import wal_add_line
from lychgate.records import Codec
from lychgate_conformance.powercut.micro_ops import Node
from lychgate_conformance.powercut.moment import Moment
from lychgate_core import lines, wal
from lychgate_core.fs import OpenMode, Status
from lychgate_tools.simulator.faults import SimulatedFault
from lychgate_tools.simulator.fs import SimFs
from model_tests.derived.wal.support.recovery import check_recovery
from model_tests.harness.disk_files import (
    CHECKSUM_BYTES,
    CODECS,
    LOG,
    PREFIX,
    line_of,
    log_entry,
    task_of,
    text,
    waiting_tasks,
)
from model_tests.harness.host import CUTS_MAX, STORE, Host, ShortFs, any_errno
from model_tests.harness.scheduler import SystemCall
from model_tests.harness.spec_machine import SpecMachine, expect
from model_tests.harness.stepping import SteppedCall

FOREIGN_FILE = f"{LOG}notes"
NEVER_CREATED = f"{LOG}20000101-1-{'0' * 16}"

ROTATE_BYTES = 800
"""The lines of a model's tasks never fill a log of this size."""

FILLER = "filler"
"""A task that only fills a log, and that the specification does not know."""

FIRST_CALL = {
    "Write": "append",
    "Fsync": "fsync",
    "Create": "open",
    "Own": "try_lock",
    "Copy": "append",
    "FsyncCopy": "fsync",
    "FsyncName": "fsync_dir",
    "Unlink": "unlink",
    "FsyncDeletion": "fsync_dir",
    "Discard": "unlink",
    "Claim": "try_lock",
    "Merge": "append",
    "FsyncMerge": "fsync",
}
"""Each step of Wal.tla begins with this system call."""


class Members(NamedTuple):
    """The files of a directory, or the tasks of a file.

    Programs see `now`. Every power cut leaves all of `least`, and nothing outside `most`.
    """

    now: frozenset[Any]
    least: frozenset[Any]
    most: frozenset[Any]

    @staticmethod
    def of(now: Iterable[Any], outcomes: Collection[frozenset[Any]]) -> Members:
        possible = frozenset[Any]().union(*outcomes)
        return Members(frozenset(now), possible.intersection(*outcomes), possible)


class Logs(NamedTuple):
    """The variables `dir` and `file` of Wal.tla. `file` omits files that no power cut can leave."""

    dir: Members
    file: Mapping[int, Members]


class WorkerFs(ShortFs):
    """Every close of this process reports an error, and what it sees may be out of date.

    While `looks_early` is set, each file that the process has not locked is empty, as it was just
    after its creation. Its owner may have written all of it between that look and the lock. This
    does not hide a file's modification time, and never shows only some of its lines.
    """

    next_listing: list[str] | None = None
    looks_early = False

    def read(self, fd: int, offset: int, size: int) -> bytes:
        data = super().read(fd, offset, size)
        return b"" if self._seems_empty(fd) else data

    def status(self, fd: int) -> Status:
        status = super().status(fd)
        return status._replace(size=0) if self._seems_empty(fd) else status

    def _seems_empty(self, fd: int) -> bool:
        lock = self._machine.locks.get(self._description(fd).node.number)
        return self.looks_early and not self.has(lock)

    def close(self, fd: int) -> None:
        super().close(fd)
        raise OSError(errno.EIO, "injected error")

    def list_dir(self, path: str) -> list[str]:
        listing = self.next_listing
        self.next_listing = None
        return super().list_dir(path) if listing is None else listing


class Worker:
    """A process with its `Disk`.

    `call` is its call in progress. `must_raise` says whether that call has to end with an error,
    and `check_result` judges what it returns otherwise.
    """

    def __init__(self, host: Host, machine: SpecMachine, codec: Codec) -> None:
        self._machine = machine
        self._codec = codec
        self._process = host.start(WorkerFs)
        self.fs: Any = self._process.fs
        self.call: SteppedCall | None = None
        self.must_raise = False
        self.check_result: Callable[[Any], None] | None = None
        self._last_call = ""
        self.appended_bytes = 0  # The calls have appended this much since the last rewrite.
        self._open()

    def _open(self) -> None:
        self._frequency = self._machine.draw(1, 1000) / 8
        self.disk = Disk(
            STORE,
            PREFIX,
            self._frequency,
            codec=self._codec,
            fs=self._process.port,
            threads=self._process,
        )
        self.wal = self.disk._stores().tasks._wal
        self._has_appended = False

    @property
    def next_call(self) -> SystemCall | None:
        return self.call.next_call if self.call else None

    def begin(
        self, function: Callable[[], object], check_result: Callable[[Any], None] | None = None
    ) -> None:
        self.must_raise = False
        self.check_result = check_result
        self._last_call = ""
        self._waiting_before = self.waiting()
        self.call = SteppedCall(self._process, function, self._begins_step)
        self._check_end()

    def append(self, function: Callable[[], object], is_full: bool) -> None:
        """Begin a call that appends. With `is_full`, it must find the log full."""
        if is_full and not self.wal.needs_rewrite:
            self._fill_log()
        self._has_appended = True
        self.begin(function)

    def _fill_log(self) -> None:
        """Add a task that just fits, and remove it, so that the next append finds the log full."""

        def line_bytes(length: int) -> int:
            return len(wal_add_line(self._codec, FILLER, "x" * length, None))

        too_long = bisect(range(ROTATE_BYTES), ROTATE_BYTES - self.appended_bytes, key=line_bytes)
        self.disk.add_task("x" * (too_long - 1), None, FILLER)
        self.disk.remove_task(FILLER)

    def sync(self) -> None:
        """Sync the log. After an append, a tick does the same once the fsync is due."""
        by_tick = self._has_appended and self._machine.random.randrange(2)
        self._has_appended = False
        if by_tick:
            due_at = self.fs.now() + self._frequency
            expect(self.disk.tick(due_at - 0.01), due_at, "the fsync is due at another time")
            self.begin(lambda: self.disk.tick(due_at))
        else:
            self.begin(self.disk.sync)

    def step(self, error: OSError | None = None) -> None:
        """Let the call run until its next step begins. `error` replaces its next system call."""
        assert self.call is not None
        self.call.step(error)
        self._check_end()

    def fail(self, is_injected: bool) -> None:
        """Take a step that fails. A write leaves a part of a line, and an fsync drops its pages."""
        call = self.next_call
        assert call is not None
        code = any_errno(self._machine.random)
        if call.name == "fsync":
            if is_injected:
                self.fs.inject(SimulatedFault(at=self.fs.calls + 1, code=code))
            self.step()
            return
        if call.name == "append":
            fd, data = call.arguments
            SimFs.append(self.fs, fd, data[: self._machine.random.randint(0, data.index(b"\n"))])
        self.step(OSError(code, "injected error"))

    def kill(self) -> None:
        self._process.kill()

    def waiting(self) -> frozenset[str]:
        return frozenset(task_of(key.decode()) for key in self.wal.waiting)

    def _begins_step(self, call: SystemCall) -> bool:
        """Return True if this system call is the first one of a step of Wal.tla."""
        previous = self._last_call
        self._last_call = call.name

        if call.name == "open":
            return call.arguments[1] is OpenMode.CREATE_NEW
        if call.name == "append":
            return previous != "append"  # One step may need several writes.
        return call.name in FIRST_CALL.values()

    def _check_end(self) -> None:
        """Check the result or the error of the call if it has ended, and reopen after a close."""
        if self.call is None or self.call.next_call is not None:
            return
        call = self.call
        self.call = None
        if self.must_raise:
            assert isinstance(call.error, StorageError), (
                f"the call ends with {call.error!r} in place of a StorageError"
            )
            has_had_effect = self.waiting() != self._waiting_before
            assert not (call.error.definite and has_had_effect), "the error denies an effect"
        elif call.error is not None:
            raise call.error
        elif self.check_result is not None:
            self.check_result(call.result)
        if self.disk._is_closed:
            self._open()


class System:
    """A host with a directory of logs. Each log has the same number as in the specification."""

    def __init__(self, machine: SpecMachine) -> None:
        self._machine = machine
        self._codec = machine.random.choice(CODECS)
        self._id_prefix = text(machine.draw(0, 12))
        self._added: dict[str, PendingTask] = {}
        self._names: dict[int, str] = {}
        self._host = Host({FOREIGN_FILE: b""})
        machine.clean_up.callback(self._host.close)

        # The logs of the models are tiny, and would never reach the real values of these sizes.
        chunk_bytes = 512 // machine.draw(1, 32)
        machine.clean_up.enter_context(patch.object(lines, "CHUNK_BYTES", chunk_bytes))
        machine.clean_up.enter_context(patch.object(wal, "LINES_PER_WRITE", machine.draw(1, 2)))
        machine.clean_up.enter_context(patch.object(wal, "ROTATE_BYTES", ROTATE_BYTES))

        # Wal.tla keeps no damaged lines. engine/disk/test_damage.py tests their saving.
        machine.clean_up.enter_context(patch.object(DamagedLines, "save", lambda *_: None))
        self._start_workers()

    def path(self, file: int) -> str:
        return f"{STORE}/{self._names.get(file, NEVER_CREATED)}"

    def number_new_file(self, file: int) -> None:
        """Give the log that was just created its number in the specification."""
        logs = self._logs()
        [name] = logs.keys() - self._names.values()
        self._names[file] = name
        self._nodes[file] = logs[name]

    # THE CALLS.

    def add(self, name: str, task: str, is_full: bool) -> None:
        """Begin to add a task with a drawn value and due time, alone or as a batch of one."""
        worker = self.workers[name]
        random = self._machine.random
        task_id = f"{self._id_prefix}/{task}"
        value = [text(self._machine.draw(0, 40))]
        due_at = worker.fs.now() + random.randint(-99, 99) / 8 if random.randrange(2) else None
        self._added[task] = task_id, value, due_at
        if random.randrange(2):
            worker.append(lambda: worker.disk.add_tasks([(value, due_at)], [task_id]), is_full)
        else:
            worker.append(lambda: worker.disk.add_task(value, due_at, task_id), is_full)

    def remove(self, name: str, task: str, is_full: bool) -> None:
        worker = self.workers[name]
        worker.append(lambda: worker.disk.remove_task(self._added[task][0]), is_full)

    def adopt(self, name: str, file: int) -> None:
        """Begin a call that adopts, and whose listing of the directory has only this log."""
        worker = self.workers[name]
        had = self._waiting(name)
        wants_all = self._machine.draw(0, 1)

        def check(result: list[PendingTask]) -> None:
            tasks = {task_of(task[0]) for task in result}
            has = self._waiting(name)
            required = has if wants_all else has - had
            assert required <= tasks <= has, (
                f"the call returns {tasks}, but must return at least {required} and at most {has}"
            )
            expect(sorted(result), sorted(map(self._added.__getitem__, tasks)), "a task differs")

        worker.fs.next_listing = [FOREIGN_FILE, self._names.get(file, NEVER_CREATED)]

        # The call may read the log before Claim, but must not rely on what it finds. A walk takes
        # every edge and not every path, so it may never let the owner append in between.
        worker.fs.looks_early = bool(self._machine.random.randrange(2))
        worker.begin(worker.disk.pending_tasks if wants_all else worker.disk.adopt_tasks, check)
        worker.fs.looks_early = False

    def _waiting(self, name: str) -> frozenset[str]:
        return frozenset(self._machine.state["me"][name]["waiting"])

    # THE FAULTS.

    def kill(self, name: str) -> None:
        self.workers[name].kill()
        self.workers[name] = Worker(self._host, self._machine, self._codec)

    def delete(self, file: int) -> None:
        self._host.machine.unlink(self.path(file))

    def power_cut(self, survivors: Mapping[int, Collection[str]]) -> None:
        """Restart the host with these files and tasks. Damage each line that contradicts them.

        `Disk` leaves a log alone if it understands none of its lines, which Wal.tla does not
        show. So a log that keeps no line is empty.
        """
        files = {FOREIGN_FILE: b""}
        for file, tasks in survivors.items():
            written = bytes(self._nodes[file].data).splitlines(keepends=True)
            # A NUL in place of the first byte spoils the checksum.
            kept = [line if _agrees(line, tasks) else b"\0" + line[1:] for line in written]
            has_line = any(line.endswith(b"\n") and not line.startswith(b"\0") for line in kept)
            later_version = line_of(b"new:a line of a later version")
            files[self._names[file]] = b"".join([later_version, *kept]) if has_line else b""
        self._host.power_cut(files)
        self._start_workers()

    def _start_workers(self) -> None:
        logs = self._logs()
        self._nodes = {file: logs[name] for file, name in self._names.items() if name in logs}
        self._known: dict[int, Logs] = {}  # This caches the last result of `logs`.
        self.workers = {
            name: Worker(self._host, self._machine, self._codec)
            for name in self._machine.state["me"]
        }

    # THE STATE.

    def logs(self) -> Logs:
        """Return the logs, and what a power cut may leave of them on any POSIX file system."""
        disk = self._host.machine.disk
        version = len(disk.log)  # Each change of the disk makes its log longer.
        if version not in self._known:
            crash = Moment(disk)
            files = self._files_after(crash)
            tasks = {file: self._tasks_after(crash, file) for file in files.most}
            self._known = {version: Logs(files, tasks)}
        return self._known[version]

    def _files_after(self, crash: Moment) -> Members:
        """Return which logs the directory has now, and which a power cut may leave in it."""
        now = self._numbers(node.number for node in self._logs().values())
        directory = self._host.machine.directory(STORE)
        outcomes = []
        for listing in crash.entries(directory.number):
            inodes = [inode for name, inode in listing.items() if _is_log(name)]
            outcomes.append(self._numbers(inodes))
        return Members.of(now, outcomes)

    def _tasks_after(self, crash: Moment, file: int) -> Members:
        """Return which tasks a log has now, and which a power cut may leave in it."""
        node = self._nodes[file]
        contents = crash.contents(node.number, CUTS_MAX)
        outcomes = {waiting_tasks(data) - {FILLER} for data in contents}
        return Members.of(waiting_tasks(bytes(node.data)), outcomes)

    def depth(self, tasks: Collection[str]) -> tuple[int, int]:
        """Return how many these tasks are, and how many of them are due."""
        now = self._host.machine.clock
        added = [self._added[task] for task in tasks]
        due = sum(due_at is None or due_at <= now for _, _, due_at in added)
        return len(tasks), due

    def check_recovery(self, tasks: Collection[str], random: Random) -> None:
        """Check that a new worker would recover exactly these tasks if all others died now."""
        logged = [self._added[task] for task in tasks]
        check_recovery(self._host.files(), logged, self._codec, random)

    def opened_by(self, name: str) -> frozenset[int]:
        descriptors = self.workers[name].fs.descriptors().values()
        return self._numbers(description.node.number for description in descriptors)

    def locked_by(self, name: str) -> frozenset[int]:
        fs = self.workers[name].fs
        locks = self._host.machine.locks
        return self._numbers(inode for inode, lock in locks.items() if fs.has(lock))

    def _logs(self) -> dict[str, Node]:
        return {name: node for name, node in self._host.inodes().items() if _is_log(name)}

    def _numbers(self, inodes: Iterable[int]) -> frozenset[int]:
        """Return the numbers that the specification gives to these inodes."""
        numbers = {node.number: file for file, node in self._nodes.items()}
        logs = set(inodes)
        unknown = logs - numbers.keys()
        assert not unknown, f"the inodes {unknown} are logs that the specification has forgotten"
        return frozenset(numbers[inode] for inode in logs)


def _is_log(name: str) -> bool:
    return name.startswith(LOG) and name != FOREIGN_FILE


def _agrees(line: bytes, tasks: Collection[str]) -> bool:
    """Return False if a line adds a task that must be lost, or removes one that must survive."""
    if not line.endswith(b"\n"):
        return True
    verb, task = log_entry(line[CHECKSUM_BYTES:-1])
    return verb not in ("add", "rem") or (task in tasks) == (verb == "add")
