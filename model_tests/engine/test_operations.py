"""Test stores that are as large, busy or full as in production, and measure what that costs.

Each test asserts that nothing was lost, and that written bytes and memory grow no faster than the
store. `./test --all model_tests/engine/test_operations.py -n 0 -s` prints the measurements.
sql/test_sql_failover.py tests database servers that fail over or sit behind a pooler.
"""

from __future__ import annotations

import errno
import fcntl
import json
import random
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from lychgate import Disk, StorageError
from lychgate.disk.names import dead_data_name
from lychgate_core.lines import seal
from model_tests.harness.mounts import mounted_tmpfs

pytestmark = pytest.mark.slow

PROCESSES = 50
DEAD = 100_000
WAITING = 1_000_000
PREFIX = "deferred-"
LOCK_FILE = "deferred-dead_tasks.lock"

PRODUCER = """
import sys
from lychgate import Disk
with Disk(sys.argv[1]) as store:
    for n in range(10_000):
        print("task", store.add_task(n), flush=True)
        store.add_dead_task(f"{sys.argv[2]}-{n}", n, ValueError("no"), "Job", 1)
        print("dead", f"{sys.argv[2]}-{n}", flush=True)
"""
"""This program prints a line for each acknowledged record, until it is stopped."""

WORK = """
import json, sys
from lychgate import Disk
from lychgate import Disk
kind, path = sys.argv[1:]
if kind == "open":
    store = Disk(path)
    found = len(store.pending_tasks())
else:
    store = Disk(path)
    found, offset = 0, 0
    while page := store.list_dead_tasks(1000, offset):
        found, offset = found + len(page), offset + len(page)
        if offset == 10_000:
            break
with open("/proc/self/status") as status:  # Unlike ru_maxrss, VmHWM is reset by an exec.
    (peak_kb,) = [int(line.split()[1]) for line in status if line.startswith("VmHWM:")]
print(json.dumps([found, peak_kb * 1024]))
sys.stdout.flush()
store.close()
"""


def task_id(number: int) -> str:
    return f"{1767225600000000 + number:020d}-{number:016x}"


def write_dead(directory: Path, records: int) -> Path:
    """Write a dead-letter file directly, because adding each record would be slow."""
    path = directory / dead_data_name(PREFIX)
    body = (
        '{"task_id":"%s","task_class":"mail.send","attempts":21,"error_class":"ConnectionError",'
        '"error_message":"connection refused by mail.example.org:25","failed_at":1767225700.125,'
        '"enqueued_at":1767225600.25,"context":{"args":["ada@example.org",%d],"kwargs":{}}}'
    )
    with open(path, "wb") as file:
        file.writelines(seal((body % (task_id(n), n)).encode()) for n in range(records))
    Disk(directory).close()  # This leaves a clean flag, so the next worker copies nothing.
    return path


def write_wal(path: Path, records: int) -> None:
    """Write a WAL with this many waiting tasks, as a dead worker would leave it."""
    body = 'add:%s:0:{"task":"mail.send","args":["ada@example.org",%d],"kwargs":{}}'
    with open(path, "wb") as file:
        file.writelines(seal((body % (task_id(n), n)).encode()) for n in range(records))


def written_bytes() -> int:
    """Return how many bytes this process has written since it started."""
    lines = Path("/proc/self/io").read_text(encoding="ascii").splitlines()
    return int(dict(line.split(": ") for line in lines)["wchar"])


@contextmanager
def longest_lock(path: Path) -> Iterator[Callable[[], float]]:
    """Yield a function that returns the longest time, in seconds, for which the lock was held."""
    longest, ends = 0.0, threading.Event()

    def probe() -> None:
        nonlocal longest
        taken_at: float | None = None
        while not ends.wait(0.002):
            with open(path, "rb") as file:
                try:
                    fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
                    taken_at = None
                except BlockingIOError:
                    taken_at = taken_at or time.monotonic()
                    longest = max(longest, time.monotonic() - taken_at)

    thread = threading.Thread(target=probe)
    thread.start()
    try:
        yield lambda: longest
    finally:
        ends.set()
        thread.join()


def measured(record: Callable[[str, object], None], **values: object) -> None:
    """Report measurements in the JUnit file, and on the terminal if pytest has `-s`."""
    for name, value in values.items():
        record(name, value)
    print(json.dumps(values))


def work(kind: str, path: Path) -> tuple[int, int]:
    """Open or list the store in a new process. Return the record count and peak memory in bytes."""
    done = subprocess.run(
        [sys.executable, "-c", WORK, kind, str(path)],
        capture_output=True,
        text=True,
        check=True,
        timeout=500,
    )
    found, peak = json.loads(done.stdout)
    return found, peak


@pytest.mark.timed
def test_fifty_processes_and_half_of_them_killed(
    tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    """Every change that any of the processes acknowledged is in the store (W3, W15, D10, D32)."""
    Disk(tmp_path).close()
    producers = [
        subprocess.Popen(
            [sys.executable, "-c", PRODUCER, str(tmp_path), str(number)],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        for number in range(PROCESSES)
    ]
    chance = random.Random(17)
    with longest_lock(tmp_path / LOCK_FILE) as longest:
        for number in chance.sample(range(PROCESSES), PROCESSES):
            time.sleep(chance.uniform(0.0, 0.4))
            producers[number].send_signal(signal.SIGKILL if number % 2 else signal.SIGTERM)
        said = [producer.communicate(timeout=60) for producer in producers]
    assert [errors for _, errors in said if "Error" in errors] == []
    lines = [line for out, _ in said for line in out.splitlines() if line.count(" ") == 1]
    acknowledged = {
        kind: {line[5:] for line in lines if line.startswith(kind)} for kind in ("task", "dead")
    }
    with Disk(tmp_path) as store:
        tasks = {found[0] for found in store.pending_tasks()}
        dead = {found.task_id for found in store.list_dead_tasks()}
    lost = len(acknowledged["task"] - tasks) + len(acknowledged["dead"] - dead)
    measured(
        record_property, acknowledged=len(lines), lost=lost, longest_lock_s=round(longest(), 3)
    )
    assert lines and lost == 0


def test_a_full_disk(tmp_path: Path, record_property: Callable[[str, object], None]) -> None:
    """Acknowledged records survive, and the same objects work again when there is space.

    See requirements D18 and F2.
    """
    with mounted_tmpfs(tmp_path, "size=2m"):
        filler = tmp_path / "filler"
        filler.write_bytes(bytes(1_000_000))
        with Disk(tmp_path / "store") as store:
            tasks, dead = set[str](), set[str]()
            with pytest.raises(StorageError) as full:
                while True:
                    tasks.add(store.add_task("x" * 2000))
                    name = f"d{len(dead)}"
                    store.add_dead_task(name, "x" * 2000, ValueError("no"), "Job", 1)
                    dead.add(name)
            assert isinstance(full.value.__cause__, OSError)
            assert full.value.__cause__.errno == errno.ENOSPC
            assert dead <= {found.task_id for found in store.list_dead_tasks()}
            filler.unlink()
            tasks.add(store.add_task("after"))
            assert store.remove_dead_tasks(sorted(dead)[:3]) == 3
        with Disk(tmp_path / "store") as store:
            lost = len(tasks - {found[0] for found in store.pending_tasks()})
            left = {found.task_id for found in store.list_dead_tasks()}
        lost += len(set(sorted(dead)[3:]) - left)
        measured(record_property, acknowledged=len(tasks) + len(dead), lost=lost)
        assert lost == 0


def test_a_hundred_thousand_dead_tasks(
    tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    """Listing a page needs memory only for that page, and a large removal rewrites the file once.

    See requirements D12 and D16.
    """
    size = write_dead(tmp_path, DEAD).stat().st_size
    _, small = work("list", tmp_path)
    with Disk(tmp_path) as store, longest_lock(tmp_path / LOCK_FILE) as longest:
        store.remove_dead_tasks(["unknown"])  # The first change copies a file without a clean flag.
        before = written_bytes()
        store.add_dead_task("new", None, ValueError("no"), "Job", 1)
        added = written_bytes() - before
        assert store.remove_dead_tasks([task_id(n) for n in range(0, DEAD, 2)]) == DEAD // 2
        removed = written_bytes() - before - added
        left = [found.task_id for found in store.list_dead_tasks()]
    lost = len({task_id(n) for n in range(1, DEAD, 2)} | {"new"}) - len(left)
    measured(
        record_property,
        store_bytes=size,
        add_bytes=added,
        remove_bytes=removed,
        listing_peak_bytes=small,
        longest_lock_s=round(longest(), 3),
        lost=lost,
    )
    assert lost == 0
    assert added < 4096 and removed < 2 * size and small < 2 * size


@pytest.mark.weekly
def test_a_million_waiting_tasks(
    tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    """A worker finds all of them, and adding one more writes one record (W3, W16)."""
    with Disk(tmp_path) as store:
        store.add_task(0)
    name = tmp_path / f"{PREFIX}0-20260101-1-0000000000000000"
    write_wal(name, WAITING)
    size = name.stat().st_size
    found, peak = work("open", tmp_path)
    with Disk(tmp_path) as store:
        before = written_bytes()
        store.add_task("one more")
        added = written_bytes() - before
        assert store.depth().waiting == WAITING + 2
    measured(
        record_property,
        store_bytes=size,
        add_bytes=added,
        peak_bytes=peak,
        lost=WAITING + 1 - found,
    )
    assert found == WAITING + 1 and added < 4096
