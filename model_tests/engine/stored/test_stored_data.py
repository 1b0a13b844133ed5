"""Every release opens, whole, the stores that the first release of each format has written (D44).

`frozen/` has those stores, and `freeze.py` says how they were made. If a test here fails, change
the engine, and never an archive. sql/test_sql_stored.py has the tests of the servers' dumps.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from lychgate import Disk
from lychgate.delivery import DeliveryQueue, Result
from lychgate.delivery.results import ItemView
from lychgate_core import Minimal
from lychgate_core.posix import PosixFs
from model_tests.engine.stored.checks import (
    assert_same,
    check_queue,
    check_sql,
    is_time_of_writing,
    unpacked,
)
from model_tests.engine.stored.contents import (
    BOOT,
    ENDS,
    HOUR_MS,
    LATER,
    ODD_IDS,
    OUTBOX_LIMITS,
    OUTBOX_NOW,
    PLAIN,
    payload,
)

pytestmark = pytest.mark.parametrize("end", ENDS)


@pytest.fixture(params=["same boot", "later boot"])
def copy_of(request: pytest.FixtureRequest, end: str, tmp_path: Path) -> Callable[[str], Path]:
    """Return a function that unpacks a store. A clean flag counts only during its own boot."""

    def copy(kind: str) -> Path:
        directory = unpacked(kind, end, tmp_path)
        if request.param == "same boot":
            [lock] = directory.glob("*.lock")
            lock.write_bytes(lock.read_bytes().replace(BOOT.encode(), PosixFs().boot().encode()))
        return directory

    return copy


def test_disk(copy_of: Callable[[str], Path], caplog: pytest.LogCaptureFixture) -> None:
    directory = copy_of("disk")
    check_queue(lambda: Disk(directory))

    with Disk(directory) as disk:
        assert [publish_at for _, _, publish_at in disk.pending_tasks()] == [LATER]
    assert {it.name for it in caplog.records} <= {"lychgate.queue"}, "the store warns of its files"


def test_sqlite(end: str, tmp_path: Path) -> None:
    directory = unpacked("sqlite", end, tmp_path)
    assert (directory / "tasks.db-wal").exists() == (end == "abandoned")
    check_sql(f"sqlite:///{directory}/tasks.db", end)


def test_minimal(copy_of: Callable[[str], Path]) -> None:
    path = str(copy_of("minimal"))
    waiting = [(f"waiting-{number}", value, None) for number, value in enumerate(PLAIN)]
    delayed = [(task_id, task_id, LATER) for task_id in ODD_IDS]
    contexts = {f"dead-{number}": value for number, value in enumerate(PLAIN)}
    contexts |= {task_id: task_id for task_id in ODD_IDS}

    store = Minimal(path)
    assert_same(store.pending_tasks(), waiting + delayed)
    for dead, (task_id, context) in zip(store.list_dead_tasks(), contexts.items(), strict=True):
        assert_same((dead["task_id"], dead["context"]), (task_id, context))
        assert (dead["task_class"], dead["attempts"]) == ("Send", 3)
        assert (dead["error_class"], dead["error_message"]) == ("ValueError", "é")
        assert is_time_of_writing(dead["failed_at"])

    store.give_up("waiting-0", "ada", KeyError(), "Send", 1)
    assert store.remove_dead_tasks(contexts) == len(contexts)
    store.close()

    store = Minimal(path)
    assert store.pending_tasks() == waiting[1:] + delayed
    assert [dead["task_id"] for dead in store.list_dead_tasks()] == ["waiting-0"]
    store.close()


def test_outbox(copy_of: Callable[[str], Path]) -> None:
    directory = copy_of("outbox")
    limits: dict[str, Any] = OUTBOX_LIMITS
    now_ms = int(OUTBOX_NOW * 1000)
    wanted = []
    for first in (1, 57):  # The first three are in the snapshot, and the others come after it.
        wanted += [
            (first, "quarantined", 1, "unknown é"),
            (first + 1, "delayed", 1, ""),
            (first + 2, "leased", 1, ""),
        ]
    wanted.append((61, "available", 0, ""))

    def described(item: ItemView) -> tuple[int, str, int, str]:
        return item.sequence, item.state, item.attempts, item.reason

    with DeliveryQueue(directory, clock=lambda: OUTBOX_NOW, **limits) as queue:
        items = queue.items()
        assert queue.truncation is None
        assert list(map(described, items)) == wanted
        assert all(queue.read(it.sequence).payload == payload(it.sequence) for it in items)
        ends = {(it.state, it.until_ms - now_ms) for it in items if it.sequence in (2, 3, 58, 59)}
        assert ends == {("leased", HOUR_MS), ("delayed", 2 * HOUR_MS)}

        assert queue.read(4).result is queue.read(60).result is Result.ALREADY_DONE
        assert queue.ack(3, receipt=1) is Result.OK
        assert queue.enqueue(payload(62)).sequence == 62

    with DeliveryQueue(directory, clock=lambda: LATER, **limits) as queue:
        delivered = [(claim.sequence, data) for claim, data in queue.deliveries()]
        assert delivered == [(number, payload(number)) for number in (2, 58, 59, 61, 62)]
