"""Test how one process appends to its WAL, recovers from errors and rotates it.

See requirements W1 to W3 and W5 to W10.
"""

from __future__ import annotations

import pytest

from lychgate_core import wal
from lychgate_core.lines import seal
from model_tests.engine.faults import Fault, Store


@pytest.fixture
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    """Rotate a log when it exceeds 300 bytes, so that three lines of 86 bytes fit."""
    monkeypatch.setattr(wal, "ROTATE_BYTES", 300)


# --- Appending -----------------------------------------------------------------------------------


def test_an_unknown_id_changes_nothing(store: Store) -> None:
    """Removing an unknown id writes nothing, with or without a log, and also a second time.

    See requirement W10.
    """
    store.remove("unknown")
    assert store.trace == []
    one = store.add(1)
    before = store.wal_files()[0].read_bytes()
    store.remove("unknown")
    assert store.trace == [] and store.wal_files()[0].read_bytes() == before
    store.remove(one)
    after = store.wal_files()[0].read_bytes()
    store.remove(one)
    assert store.wal_files()[0].read_bytes() == after
    assert store.stats() == {}


def test_a_retry_under_the_same_id_replaces(store: Store) -> None:
    """The last record wins, also after a restart, and the task keeps its place in the order.

    See requirements U2 and W12.
    """
    store.add("old", "id")
    store.add("other")
    store.add("new", "id")
    found = store.disk.pending_tasks()
    assert [task for _, task, _ in found] == ["new", "other"]
    store.close()
    again = Store(store.path).open()
    assert [task for _, task, _ in again.disk.pending_tasks()] == ["new", "other"]
    again.remove("id")
    assert len(again.pending()) == 1
    again.kill()


def test_listing_twice_changes_nothing(store: Store) -> None:
    """`pending_tasks` changes neither its result nor the log (W7)."""
    for n in range(3):
        store.add(n)
    before = store.wal_files()[0].read_bytes()
    assert store.pending() == store.pending()
    assert store.wal_files()[0].read_bytes() == before


def test_delays_of_years_are_kept(store: Store) -> None:
    """A due time far in the future survives a restart exactly (W14)."""
    far = 1_900_000_000.123456
    store.disk.add_task("t", far)
    store.close()
    again = Store(store.path).open()
    assert again.disk.pending_tasks()[0][2] == far
    again.kill()


# --- Errors --------------------------------------------------------------------------------------


def test_a_task_whose_add_was_interrupted_can_be_removed(store: Store) -> None:
    """The task is not in memory, but its line is in the file (W9, W10)."""
    store.add(1, "a")
    store.fs.arm(Fault(0, KeyboardInterrupt(), only="append", late=True))
    with pytest.raises(KeyboardInterrupt):
        store.add(2, "b")
    store.remove("b")
    store.kill()
    again = Store(store.path).open()
    assert again.pending() == ["a"]
    again.kill()


# --- Rotation ------------------------------------------------------------------------------------


@pytest.mark.usefixtures("small")
def test_a_full_log_is_rotated(store: Store) -> None:
    """The new file replaces the old one (W5)."""
    tasks = [store.add("x" * 30) for _ in range(3)]
    old = store.wal_files()
    store.remove(tasks.pop(0))
    store.remove(tasks.pop(0))
    assert store.pending() == tasks
    assert len(store.wal_files()) == 1 and store.wal_files() != old


@pytest.mark.usefixtures("small")
def test_many_live_tasks_do_not_rotate_for_ever(store: Store) -> None:
    """The limit grows if the waiting tasks alone would exceed it (W5, W10)."""
    tasks, files = [], set()
    for _ in range(100):
        tasks.append(store.add("x" * 30))
        files.update(store.wal_files())
    assert 2 <= len(files) <= 8
    assert store.pending() == tasks
    for task_id in tasks[:-1]:
        store.remove(task_id)
    for n in range(150):
        store.remove(store.add(n))
    assert store.pending() == tasks[-1:]
    assert store.wal_files()[0].stat().st_size < 2_000


def test_a_line_is_what_the_format_says(store: Store) -> None:
    """The bytes of a line are those that the format specifies (W1)."""
    store.disk.add_task({"a": "é\n"}, 2.5, "i:d\n%")
    store.remove("i:d\n%")
    assert store.wal_files()[0].read_bytes() == (
        seal(b'add:i%3Ad%0A%25:2.5:{"a":"\\u00e9\\n"}') + seal(b"rem:i%3Ad%0A%25")
    )
