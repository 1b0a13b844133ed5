"""A removal from a large store copies without the lock, whatever happens meanwhile (D40)."""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from engine.faults import Fault, Store, is_free
from lychgate import ClosedError, DeadTasksLockTimeout, Disk, StorageError, aio
from lychgate.core import lock
from lychgate.core.driver import run
from lychgate.core.op import Op
from lychgate.core.steps import ReadLive
from lychgate.disk import large_removal
from lychgate.disk.dead_tasks import CHUNK_BYTES

LARGE_BYTES = large_removal.LARGE_BYTES


@pytest.fixture
def large(store: Store, monkeypatch: pytest.MonkeyPatch) -> Store:
    """A store with the dead tasks a, b and c, which counts as large."""
    monkeypatch.setattr(large_removal, "LARGE_BYTES", 0)
    monkeypatch.setattr(lock, "LOCK_ATTEMPTS_MAX", 3)
    for task_id in "abc":
        store.add_dead(task_id)
    return store


def remove_a(store: Store, meanwhile: Callable[[], object], after: str = "WriteStaging") -> int:
    """Remove a, and make another call when the removal has taken a step for the first time."""
    todo = [meanwhile]

    def observe(op: Op[Any], result: object, error: BaseException | None) -> None:
        if op.action == after and todo:
            todo.pop()()

    try:
        return run(store.programs.remove_dead_tasks(["a"]), store.fs, observe)
    finally:
        assert not todo
        store.check_clean()


def test_only_new_records_are_copied_under_the_lock(store: Store) -> None:
    """D40, with the real limit."""
    for task_id in "ab":
        store.add_dead(task_id, "x" * (LARGE_BYTES // 2))
    size, sizes, locked = store.data_file().stat().st_size, list[int](), list[int]()

    def observe(op: Op[Any], result: object, error: BaseException | None) -> None:
        if isinstance(op, ReadLive) and not is_free(store.lock_file()):
            locked.append(op.size)
        elif isinstance(op, ReadLive):
            store.add_dead("new")
            sizes.append(store.data_file().stat().st_size)

    assert run(store.programs.remove_dead_tasks(["a"]), store.fs, observe) == 1
    assert locked == [sizes[-1] - size]
    assert store.dead() == ["b", *["new"] * len(sizes)]


def test_a_second_removal_waits_for_the_first(large: Store) -> None:
    """D14, D40: it times out, and the first one keeps its copy."""

    def second() -> None:
        with Disk(large.path) as disk, pytest.raises(DeadTasksLockTimeout, match="another removal"):
            disk.remove_dead_tasks(["b"])

    assert remove_a(large, second) == 1
    assert large.dead() == ["b", "c"]
    assert large.fs.calls.count("truncate") == 0


def test_a_sweep_does_not_wait_for_another_removal(large: Store) -> None:
    """D35, D40: else each worker would copy the file for the same records."""
    steps: list[str] = []
    with Disk(
        large.path, dead_tasks_retention_period=1e-4, observe=lambda op, *_: steps.append(op.action)
    ) as disk:
        remove_a(large, lambda: disk.tick(1e12))
        assert disk.stats() == {"dead_sweeps_failed": 1}
    assert "CopyTry" in steps and not {"Sleep", "CreateStaging"} & {*steps}


def test_a_dirty_store_needs_no_space_for_removed_records(large: Store) -> None:
    """D32, D40: an add has failed on a full disk, and the operator makes room."""
    large.lock_file().write_bytes(b"")
    assert large.remove_dead(*"abc") == 3
    assert "WriteStaging" not in large.trace


def test_removals_of_one_process_take_turns_and_close_waits(large: Store) -> None:
    """D14, D40: none of them polls."""
    steps: list[str] = []

    async def main() -> list[int | None]:
        disk = await aio.Disk.open(large.path, observe=lambda op, *_: steps.append(op.action))
        return await asyncio.gather(*(disk.remove_dead_tasks([it]) for it in "aab"), disk.close())

    assert asyncio.run(main()) == [1, 0, 1, None]
    assert steps.count("CopyTry") == 3


@pytest.mark.parametrize("after", ["ReadLive", "WriteStaging", "FsyncStaging"])
@pytest.mark.parametrize("other", ["a", "b", "unknown"])
def test_an_older_release_removes_meanwhile(large: Store, other: str, after: str) -> None:
    """D12, D40: it copies under the lock, and takes our copy for an orphan."""

    def older() -> None:
        with pytest.MonkeyPatch.context() as patch, Disk(large.path) as disk:
            patch.setattr(large_removal, "LARGE_BYTES", LARGE_BYTES)
            disk.remove_dead_tasks([other])

    assert remove_a(large, older, after) == (other != "a")
    assert large.dead() == [task_id for task_id in "bc" if task_id != other]


def _restore(path: Path) -> None:
    os.replace(shutil.copy(path, path.with_name("backup")), path)


@pytest.mark.parametrize(
    ("change", "left"),
    [(_restore, "bcd"), (Path.unlink, "d"), (lambda path: os.truncate(path, 0), "d")],
    ids=["replaced", "deleted", "cut"],
)
def test_somebody_changes_the_file(large: Store, change: Callable[[Path], None], left: str) -> None:
    """D37, D40: an add that was acknowledged after the change survives."""

    def meanwhile() -> None:
        change(large.data_file())
        large.add_dead("d")

    assert remove_a(large, meanwhile) == ("b" in left)
    assert large.dead() == list(left)


@pytest.mark.parametrize("size", [10, 2 * CHUNK_BYTES])
@pytest.mark.parametrize("after", ["Unlock", "WriteStaging", "FsyncStaging"])
@pytest.mark.parametrize("added", ["", "e", "ef"])
def test_somebody_copies_a_backup_over_the_file(
    large: Store, added: str, after: str, size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """D37, D40: `cp` keeps the inode. Then e takes the place of d, and differs only in its id."""
    monkeypatch.setattr(large.fs, "now", lambda: 1.0)
    backup = large.data_file().read_bytes()
    large.add_dead("d", "x" * size)

    def meanwhile() -> None:
        large.data_file().write_bytes(backup)
        with Disk(large.path) as disk:
            monkeypatch.setattr(disk._fs, "now", large.fs.now)
            for task_id in added:
                disk.add_dead_task(task_id, "x" * size, ValueError("no"), "Job", 3)

    assert remove_a(large, meanwhile, after) == 1
    assert large.dead() == ["b", "c", *added]


def test_somebody_overwrites_the_file_and_restores_it(large: Store) -> None:
    """D37, D40: the last line is back, but the copy has read other bytes."""
    content = large.data_file().read_bytes()
    contents = {"Unlock": content[:-1] + b"x", "FsyncStaging": content}

    def observe(op: Op[Any], result: object, error: BaseException | None) -> None:
        if op.action in contents:
            large.data_file().write_bytes(contents.pop(op.action))
            if not contents:
                large.add_dead("d")

    assert run(large.programs.remove_dead_tasks(["a"]), large.fs, observe) == 1
    assert large.dead() == ["b", "c", "d"]


def test_the_copy_gets_the_newest_mode(large: Store) -> None:
    """D27."""
    remove_a(large, lambda: large.data_file().chmod(0o640))
    assert large.data_file().stat().st_mode & 0o777 == 0o640


def test_a_copy_that_fails_frees_its_space(large: Store) -> None:
    """F2, D40: the next add needs it."""
    full = Fault(0, OSError(errno.ENOSPC, "full"), only="fsync")
    with pytest.raises(StorageError) as raised:
        remove_a(large, lambda: large.fs.arm(full))
    assert raised.value.definite and large.staging_file().stat().st_size == 0
    assert large.dead() == ["a", "b", "c"]


def test_the_backend_is_closed_during_the_copy(large: Store) -> None:
    """D40, by a signal handler: nothing is removed, and no descriptor stays open."""
    with pytest.raises(ClosedError):
        remove_a(large, large.close)
    with Disk(large.path) as disk:
        assert disk.remove_dead_tasks(["a"]) == 1


def test_an_add_succeeds_if_the_backend_is_closed_during_its_sweep(large: Store) -> None:
    """D17, D35: ClosedError would say that nothing was stored."""

    def observe(op: Op[Any], result: object, error: BaseException | None) -> None:
        if op.action == "WriteStaging":
            disk.close()

    disk = Disk(large.path, dead_tasks_retention_period=1e-4, observe=observe)
    disk.add_dead_task("d", None, "", "", 1)
    assert disk.stats()["dead_sweeps_failed"] == 1 and "d" in large.dead()


def test_threads_and_tasks_add_and_remove(large: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    """D15, D31, D40: with real locks, each removal finds its own record and no other."""
    monkeypatch.setattr(lock, "LOCK_ATTEMPTS_MAX", 5000)

    async def one(disk: aio.Disk, name: str) -> None:
        await disk.add_dead_task(f"gone-{name}", None, "", "", 1)
        assert await disk.remove_dead_tasks([f"gone-{name}"]) == 1
        await disk.add_dead_task(name, None, "", "", 1)

    async def several(thread: str) -> None:
        async with await aio.Disk.open(large.path) as disk:
            await asyncio.gather(*(one(disk, f"{thread}{n}") for n in range(5)))

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(asyncio.run, map(several, "xyz")))
    assert sorted(large.dead()) == [*"abc", *(f"{it}{n}" for it in "xyz" for n in range(5))]
