"""Measures the disk store next to bare system calls.

A benchmark takes a `Plan`, works only inside `plan.directory`, and returns `Figure`s. Its reference
does the least that gives the same durability, in Python, on the same disk and with the same bytes.
Large stores are written directly in the engine's format, because adding each record would be slow.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from dev.bench.child import PAGE
from dev.bench.measure import Comparison, Figure, Side, compare, in_child, timed
from lychgate import DeadTask, DeadTasksLockTimeout, Disk
from lychgate.core.lines import seal
from lychgate.core.lock import WAIT_SECONDS
from lychgate.disk.format import dead_line
from lychgate.disk.names import dead_data_name, wal_name
from lychgate.records import JSON

PREFIX = "deferred-"
CONTEXT = {"args": ["ada@example.org", 3], "kwargs": {}, "enqueued_at": 1767225600.25}
TASK = {"task": "mail.send", "args": ["ada@example.org", 3], "kwargs": {}}
ERROR = ConnectionError("connection refused by mail.example.org:25")
DEAD = DeadTask("0" * 37, "mail.send", 21, CONTEXT, "ConnectionError", str(ERROR), 1767225700.125)

_EACH = 25
_CHUNK_BYTES = 1024 * 1024
_BIG_ROUNDS = 3  # An operation that takes seconds gets only this many rounds.


@dataclass(frozen=True, slots=True)
class Plan:
    """A plan says how much to measure, and where. `note` shows what is under way."""

    directory: Path
    size: int  # A large store has this many records.
    count: int  # A small operation is called this often.
    note: Callable[[str], None]

    @property
    def each(self) -> int:
        """Return how many calls one side makes before it is the other's turn."""
        return min(_EACH, self.count)

    @property
    def rounds(self) -> int:
        return max(1, self.count // _EACH)


@contextmanager
def scratch(plan: Plan, name: str) -> Iterator[Path]:
    """Yield a directory for one benchmark, and remove it afterwards."""
    path = plan.directory / name
    path.mkdir()
    try:
        yield path
    finally:
        shutil.rmtree(path, ignore_errors=True)


# --- stores of a given size -------------------------------------------------------------------


def task_id(number: int) -> str:
    return f"{1767225600000000 + number:020d}-{number:016x}"


def write_dead(directory: Path, records: int) -> Path:
    """Write a dead-letter file with this many records, and return its path."""
    directory.mkdir(exist_ok=True)
    path = directory / dead_data_name(PREFIX)
    body = (
        '{"task_id":"%s","task_class":"mail.send","attempts":21,"error_class":"ConnectionError",'
        '"error_message":"connection refused by mail.example.org:25","failed_at":1767225700.125,'
        '"enqueued_at":1767225600.25,"context":{"args":["ada@example.org",%d],"kwargs":{}}}'
    )
    _write(path, records, lambda number: (body % (task_id(number), number)).encode("ascii"))
    with Disk(directory):
        pass  # This leaves a clean flag in the lock file, so the next worker copies nothing.
    return path


def write_wal(path: Path, records: int, publish_at: int = 0) -> None:
    """Write a WAL with this many waiting tasks, as a dead worker would leave it."""
    body = 'add:%s:%d:{"task":"mail.send","args":["ada@example.org",%d],"kwargs":{}}'
    _write(path, records, lambda n: (body % (task_id(n), publish_at, n)).encode("ascii"))


def _write(path: Path, records: int, body: Callable[[int], bytes]) -> None:
    with open(path, "wb", buffering=_CHUNK_BYTES) as file:
        for number in range(records):
            file.write(seal(body(number)))


# --- small operations -------------------------------------------------------------------------


def _bare_durable(path: Path, data: bytes) -> Side:
    """Return a side with the least calls of a durable append under a lock."""

    def action() -> None:
        fd = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)
        fcntl.flock(fd, fcntl.LOCK_EX)
        os.write(fd, data)
        os.fsync(fd)
        os.close(fd)

    return timed(action)


def dead_adder(disk: Disk) -> Callable[[], None]:
    return lambda: disk.add_dead_task(task_id(0), CONTEXT, ERROR, "mail.send", 21)


def dead_add(plan: Plan) -> list[Figure]:
    """Compare `add_dead_task` with bare system calls, and a large store with a small one."""
    big_size = max(1, plan.size // 10)
    with scratch(plan, "dead-add") as base:
        plan.note(f"making a store of {big_size:,} records")
        write_dead(base / "big", big_size)
        with Disk(base / "small") as small, Disk(base / "big") as big:
            add, add_big = dead_adder(small), dead_adder(big)
            add()
            line = (base / "small" / dead_data_name(PREFIX)).read_bytes()
            plan.note("add_dead_task next to bare calls")
            bare = _bare_durable(base / "bare", line)
            with_bare = compare(timed(add), bare, plan.rounds, plan.each)
            encode = timed(lambda: dead_line(JSON, DEAD))
            with_encoding = compare(lambda: encode() + bare(), bare, plan.rounds, plan.each)
            plan.note("a big store next to a small one")
            with_small = compare(timed(add_big), timed(add), plan.rounds, plan.each)
    over = with_bare.first - with_bare.second
    return [
        with_bare.row(
            "add_dead_task",
            "open, flock, write, fsync, close of the same bytes",
            note=f"the engine adds {over * 1e6:.0f} µs",
        ),
        with_encoding.row("encoding the record, and these five calls", "the five calls"),
        with_small.row(
            f"add_dead_task, {big_size:,} records",
            "add_dead_task, small store",
            goal=1.05,
            note="the cost should not depend on the size of the store",
        ),
    ]


def wal_add(plan: Plan) -> list[Figure]:
    """Compare `add_task`, with batched and with immediate fsyncs, with bare system calls."""
    with scratch(plan, "wal-add") as base:
        bare_fd = os.open(base / "bare", os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        try:
            with Disk(base / "batched") as batched, Disk(base / "each", PREFIX, 0) as each:
                results = _wal_add(plan, base, batched, each, bare_fd)
        finally:
            os.close(bare_fd)
    return results


def _wal_add(plan: Plan, base: Path, batched: Disk, each: Disk, bare_fd: int) -> list[Figure]:
    each.add_task(TASK)
    (file,) = (base / "each").glob(f"{PREFIX}0-*")
    data = file.read_bytes()

    def write_and_sync() -> None:
        os.write(bare_fd, data)
        os.fsync(bare_fd)

    add = timed(lambda: batched.add_task(TASK))
    plan.note("add_task next to a bare write")
    beside_write = compare(add, timed(lambda: os.write(bare_fd, data)), plan.rounds, plan.each)
    plan.note("add_task next to bare durable calls")
    beside_durable = compare(add, _bare_durable(base / "bare2", data), plan.rounds, plan.each)
    plan.note("add_task with fsync_frequency=0")
    add_durable = timed(lambda: each.add_task(TASK))
    beside_sync = compare(add_durable, timed(write_and_sync), plan.rounds, plan.each)
    return [
        beside_write.row(
            "add_task, batched fsync",
            "write to an open file",
            note="a kill loses nothing, and a power cut at most the last fsync_frequency seconds",
        ),
        beside_durable.row(
            "add_task, batched fsync",
            "open, flock, write, fsync, close",
        ),
        beside_sync.row("add_task, fsync_frequency=0", "write, fsync"),
    ]


# --- big stores -------------------------------------------------------------------------------


def _copy_side(source: Path, target: Path) -> Side:
    """Return a side that times `cp` and an fsync of the copy, and then deletes the copy."""

    def action() -> None:
        subprocess.run(["cp", "--", str(source), str(target)], check=True)
        fd = os.open(target, os.O_RDONLY)
        os.fsync(fd)
        os.close(fd)

    def side() -> float:
        seconds = timed(action)()
        target.unlink()
        return seconds

    return side


def _compare_compaction(base: Path, data: Path, size: int) -> tuple[Comparison, int]:
    """Compare removals of one record with plain copies. Also return their peak memory."""
    peaks: list[int] = []
    numbers = iter(range(size // 2, size))

    def remove() -> float:
        done = in_child("remove", str(data.parent), task_id(next(numbers)))
        peaks.append(done.peak_bytes)
        return done.seconds

    return compare(remove, _copy_side(data, base / "copy"), _BIG_ROUNDS), max(peaks)


def compaction(plan: Plan) -> list[Figure]:
    """Compare a removal from a large store with `cp` and an fsync, and measure its memory."""
    small_size = max(10, plan.size // 10)
    with scratch(plan, "compaction") as base:
        plan.note(f"making a store of {plan.size:,} records")
        data = write_dead(base / "big", plan.size)
        small = write_dead(base / "small", small_size)
        size_bytes = data.stat().st_size
        plan.note(f"compacting {size_bytes / 1e6:.0f} MB next to cp and fsync")
        with_copy, peak = _compare_compaction(base, data, plan.size)
        small_peak = in_child("remove", str(small.parent), task_id(1)).peak_bytes
    return [
        with_copy.row(
            f"remove_dead_tasks, {plan.size:,} records",
            f"cp, fsync of the same {size_bytes / 1e6:.0f} MB",
        ),
        Figure(
            f"peak memory, {plan.size:,} records",
            peak,
            f"peak memory, {small_size:,} records",
            small_peak,
            peak / small_peak,
            unit="bytes",
            goal=1.1,
            note="the whole process, interpreter included",
        ),
    ]


def lock_timeout(plan: Plan) -> list[Figure]:
    """Measure how long an add waits for a removal, and estimate when it times out (D14, D40)."""
    with scratch(plan, "lock-timeout") as base:
        plan.note(f"making a store of {plan.size:,} records")
        data = write_dead(base / "big", plan.size)
        size_bytes = data.stat().st_size
        plan.note("compacting it")
        runs = [_adds_during("remove", data.parent, task_id(n)) for n in range(_BIG_ROUNDS)]
    slowest, seconds = (sorted(some)[len(runs) // 2] for some in zip(*runs, strict=True))
    rate = size_bytes / seconds
    records = int(plan.size * WAIT_SECONDS / seconds)
    return [
        Figure(
            "slowest add_dead_task during a removal",
            slowest,
            f"the removal, {plan.size:,} records",
            seconds,
            slowest / seconds,
        ),
        Figure(
            "size of a store at which a removal makes an add time out",
            rate * WAIT_SECONDS,
            "bytes compacted in this run",
            size_bytes,
            WAIT_SECONDS / seconds,
            unit="bytes",
            note=f"extrapolated: {records:,} records like these, from {rate / 1e6:.0f} MB/s; "
            f"a call waits {WAIT_SECONDS:g} s",
        ),
    ]


def _adds_during(job: str, store: Path, *arguments: str) -> tuple[float, float]:
    """Add records while a child does a job. Return the seconds of the slowest add and the job."""
    with Disk(store) as disk, ThreadPoolExecutor(1) as pool:
        add, slowest = dead_adder(disk), 0.0
        child = pool.submit(in_child, job, str(store), *arguments)
        while not child.done():
            start = time.perf_counter()
            with suppress(DeadTasksLockTimeout):
                add()
            slowest = max(slowest, time.perf_counter() - start)
    return slowest, child.result().seconds


def first_page(plan: Plan) -> list[Figure]:
    """Compare the first page of `list_dead_tasks` in a large store and in a small one."""
    small_size = max(PAGE, plan.size // 1000)
    with scratch(plan, "first-page") as base:
        plan.note(f"making a store of {plan.size:,} records")
        write_dead(base / "big", plan.size)
        write_dead(base / "small", small_size)
        with Disk(base / "big") as big, Disk(base / "small") as small:
            times = compare(
                timed(lambda: big.list_dead_tasks(limit=PAGE)),
                timed(lambda: small.list_dead_tasks(limit=PAGE)),
                plan.rounds,
                min(5, plan.each),
            )
        peak = in_child("page", str(base / "big")).peak_bytes
        small_peak = in_child("page", str(base / "small")).peak_bytes
    return [
        times.row(
            f"list_dead_tasks(limit={PAGE}), {plan.size:,} records",
            f"the same, {small_size:,} records",
        ),
        Figure(
            f"peak memory, {plan.size:,} records",
            peak,
            f"peak memory, {small_size:,} records",
            small_peak,
            peak / small_peak,
            unit="bytes",
            goal=1.1,
            note="the whole process, interpreter included",
        ),
    ]


def reads(plan: Plan) -> list[Figure]:
    """Measure how much a long list delays an add (D36), and compare a find with a plain read."""
    listed = max(10, plan.size // 10)
    with scratch(plan, "reads") as base:
        plan.note(f"making stores of {plan.size:,} and {listed:,} records")
        data = write_dead(base / "big", plan.size)
        size_bytes = data.stat().st_size
        write_dead(base / "listed", listed)
        plan.note("add_dead_task while another process lists")
        slowest, seconds = _adds_during("list", base / "listed")
        with Disk(base / "big") as disk:
            plan.note("find_dead_task next to reading the file")
            find = timed(lambda: disk.find_dead_task(task_id(plan.size // 2)))
            times = compare(find, timed(lambda: read_files(data)), 2 * _BIG_ROUNDS + 1)
    return [
        Figure(
            "slowest add_dead_task during a list",
            slowest,
            f"the list, {listed:,} records",
            seconds,
            slowest / seconds,
        ),
        times.row(
            f"find_dead_task, {plan.size:,} records",
            f"reading its {size_bytes / 1e6:.0f} MB (in the page cache)",
        ),
    ]


def read_files(*paths: Path, into: int | None = None) -> None:
    """Read files, and write their bytes to the descriptor `into`, if there is one."""
    for path in paths:
        with open(path, "rb", buffering=0) as file:
            while chunk := file.read(_CHUNK_BYTES):
                if into is not None:
                    os.write(into, chunk)


def recovery(plan: Plan) -> list[Figure]:
    """Compare adopting a large WAL with reading that file."""
    with scratch(plan, "recovery") as base:
        plan.note(f"making a WAL of {plan.size:,} records")
        orphan = base / "orphan"
        write_wal(orphan, plan.size)
        size_bytes = orphan.stat().st_size
        counter = iter(range(_BIG_ROUNDS))

        def recover() -> float:
            store = base / f"store-{next(counter)}"
            store.mkdir()
            os.link(orphan, store / wal_name(PREFIX, "20260101", 1, bytes(8)))
            seconds = in_child("open", str(store)).seconds
            shutil.rmtree(store)
            return seconds

        plan.note(f"recovering {size_bytes / 1e6:.0f} MB next to reading it")
        times = compare(recover, timed(lambda: read_files(orphan)), _BIG_ROUNDS)
    per_byte = times.first / size_bytes * 1e9
    return [
        times.row(
            f"opening over an orphan WAL of {plan.size:,} tasks",
            f"reading its {size_bytes / 1e6:.0f} MB (in the page cache)",
            note=f"{per_byte:.1f} ns per byte, including the durable copy to the new WAL",
        ),
    ]
