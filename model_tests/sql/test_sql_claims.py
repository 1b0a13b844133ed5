"""Test the claims of callers that use the seven methods without a queue (Q4, Q5, Q6, Q7, U7).

derived/sql/machine.py checks the underlying statements against Sql.tla.
"""

from __future__ import annotations

import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from itertools import count

import pytest

from lychgate import ClaimLost, Sql, SqlError
from model_tests.harness.database import ENDS, ask, do, interrupt_all, lose_answer, owners
from model_tests.sql.conftest import MakeSql

STEPS = {"finish": "remove_task", "retry": "add_task", "dead_letter": "add_dead_task"}


def claim(worker: Sql) -> list[str]:
    return [task_id for task_id, _, _ in worker.pending_tasks()]


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("meanwhile", ["waits", "claimed", *ENDS])
def test_a_lost_claim_cannot_finish_its_task(
    make: MakeSql, url: str, end: str, meanwhile: str
) -> None:
    slow, quick = make(), make()
    task_id = slow.add_task("task")
    interrupt_all(quick)
    if meanwhile != "waits":
        assert claim(quick) == [task_id]
    if meanwhile in ENDS:
        ENDS[meanwhile](quick, task_id)
    before = owners(url), quick.list_dead_tasks()
    with pytest.raises(ClaimLost):
        ENDS[end](slow, task_id)
    assert (owners(url), quick.list_dead_tasks()) == before
    assert slow.stats()["claims_lost"] == 1


@pytest.mark.parametrize("end", ENDS)
def test_no_other_worker_can_finish_a_claimed_task(make: MakeSql, end: str) -> None:
    owner = make()
    task_id = owner.add_task("task")
    with pytest.raises(ClaimLost):
        ENDS[end](make(), task_id)
    ENDS[end](owner, task_id)


@pytest.mark.parametrize("has_committed", [False, True])
@pytest.mark.parametrize("end", ENDS)
def test_a_repeated_finish_takes_effect_once(
    make: MakeSql, url: str, end: str, has_committed: bool
) -> None:
    worker = make()
    task_id = worker.add_task("task")
    lose_answer(worker, STEPS[end], has_committed)
    with pytest.raises(SqlError):
        ENDS[end](worker, task_id)
    if has_committed:
        with pytest.raises(ClaimLost):
            ENDS[end](worker, task_id)
    else:
        ENDS[end](worker, task_id)
    assert len(worker.list_dead_tasks()) == (end == "dead_letter")
    assert owners(url) == ({task_id: None} if end == "retry" else {})


@pytest.mark.parametrize("has_committed", [False, True])
def test_the_next_claim_returns_what_a_failed_call_has_claimed(
    make: MakeSql, has_committed: bool
) -> None:
    worker = make()
    due = worker.add_task("due", 1.0)
    worker.add_task("known")
    lose_answer(worker, "pending_tasks", has_committed)
    with pytest.raises(SqlError):
        worker.pending_tasks()
    assert claim(worker) == [due]
    lose_answer(worker, "add_task", has_committed)
    with pytest.raises(SqlError):
        worker.add_task("task", None, "added")
    assert claim(worker) == ["added"] * has_committed and claim(worker) == []


def test_tick_sends_heartbeats_by_the_monotonic_clock(
    make: MakeSql, url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    worker = make()
    for elapsed, now, pause, beats in [(0, 5e3, 30, 1), (20, 1e3, 10, 0), (30, 9e3, 30, 1)]:
        do(url, "DELETE FROM lychgate_workers")
        monkeypatch.setattr(worker._clock, "elapsed", lambda: elapsed)
        assert worker.tick(now) == now + pause
        assert len(ask(url, "SELECT id FROM lychgate_workers")) == beats


def test_a_worker_that_closes_gives_its_tasks_back_uncounted(make: MakeSql, url: str) -> None:
    one = make()
    one.tick(0.0)
    task_id = one.add_task("task")
    one.close()
    assert ask(url, "SELECT id FROM lychgate_workers") == []
    assert claim(make(max_claims=1)) == [task_id]


def test_a_dead_worker_is_forgotten(make: MakeSql, url: str) -> None:
    dead, other = make(), make()
    dead.tick(0.0)
    dead.add_task("task")
    interrupt_all(other)
    assert ask(url, "SELECT id FROM lychgate_workers") == []
    assert (other.stats()["workers_swept"], other.stats()["tasks_orphaned"]) == (1, 1)


def test_a_task_that_kills_its_workers_becomes_a_dead_task(make: MakeSql, url: str) -> None:
    worker = make(max_claims=3)
    task_id = worker.add_task({"task": "shop.kill", "attempts": 3}, 1.0)
    for _ in range(3):
        assert claim(worker) == [task_id]
        interrupt_all(worker)
    assert claim(worker) == [] and owners(url) == {}
    (dead,) = worker.list_dead_tasks()
    assert (dead.task_class, dead.attempts) == ("shop.kill", 3)
    assert dead.error_class == "lychgate.WorkerDied" and "3 workers" in dead.error_message


def test_a_retry_starts_the_count_again(make: MakeSql) -> None:
    worker = make(max_claims=2)
    task_id = worker.add_task("task")
    for _ in range(3):
        interrupt_all(worker)
        assert claim(worker) == [task_id]
        worker.add_task("task", 1.0, task_id)
        assert claim(worker) == [task_id]


def test_an_unreadable_row_becomes_a_dead_task(make: MakeSql, url: str) -> None:
    worker = make()
    for n in range(3):
        worker.add_task(n, 1.0 + n, f"t{n}")
    do(url, "UPDATE lychgate_tasks SET serialized_task = :d WHERE id = 't1'", d=b"\xff{not json")
    assert claim(worker) == ["t0", "t2"]
    (dead,) = worker.list_dead_tasks()
    assert dead.task_id == "t1" and getattr(dead.context, "data", b"") == b"\xff{not json"
    assert "decoded" in dead.error_message and set(owners(url)) == {"t0", "t2"}
    assert worker.stats()["claims_given_up"] == 1


def test_concurrent_claims_are_disjoint(make: MakeSql) -> None:
    producer = make()
    for number in range(200):
        producer.add_task(number, 1.0 + number % 7)
    workers = [make(batch_size=7) for _ in range(4)]
    seen: list[str] = []

    def work(worker: Sql) -> None:
        while batch := claim(worker):
            seen.extend(batch)
            for task_id in batch[::2]:
                worker.remove_task(task_id)

    threads = [threading.Thread(target=work, args=(it,)) for it in workers for _ in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(seen) == 200 and set(Counter(seen).values()) == {1}


@pytest.mark.parametrize("work", ["sql.pending_tasks()", "Queue(sql).run(until_idle=True)"])
def test_a_payload_that_kills_its_decoder_becomes_a_dead_task(sqlite_url: str, work: str) -> None:
    program = f"""
import os
from lychgate import JsonCodec, Queue, Sql

class Deadly(JsonCodec):
    def loads(self, data):
        os._exit(9)

sql = Sql({sqlite_url!r}, max_claims=2, codec=Deadly())
{work}
"""
    with Sql(sqlite_url) as backend:
        backend.add_task("payload")
        for exit_code in (9, 9, 0):
            assert subprocess.call([sys.executable, "-c", program]) == exit_code
            interrupt_all(backend)
        [dead] = backend.list_dead_tasks()
        assert (dead.context, dead.error_class) == ("payload", "lychgate.WorkerDied")


@pytest.mark.parametrize("has_committed", [False, True])
def test_a_failed_poll_hides_no_task_from_the_next(sqlite_url: str, has_committed: bool) -> None:
    """Each transaction of a poll fails in turn, while a sound and a corrupt task are due."""

    def intercept(step: str, transaction: Callable[[], object]) -> object:
        steps.append(step)
        if len(steps) != failing:
            return transaction()
        if has_committed:
            transaction()
        raise SqlError(step, "test", "it has failed", "call again", definite=not has_committed)

    for number in count(1):
        steps, failing = list[str](), 0
        with Sql(sqlite_url, intercept=intercept) as worker:
            worker.add_task(1, None, "corrupt")
            do(sqlite_url, "UPDATE lychgate_tasks SET serialized_task = :data", data=b"{")
            worker.add_task(1, None, "sound")
            claimed, failing = list[str](), len(steps) + number
            with suppress(SqlError):
                claimed += claim(worker)
            has_failed, failing = len(steps) >= failing, 0
            assert claimed + claim(worker) == ["sound"]
            worker.remove_task("sound")
            assert worker.remove_dead_tasks(["corrupt"]) == 1
        if not has_failed:
            break


@pytest.mark.parametrize(
    "work", ["sql.pending_tasks()", "Queue(sql, Limits(1)).run(until_idle=True)"]
)
def test_a_worker_has_a_new_id_after_its_container_restarts(sqlite_url: str, work: str) -> None:
    """With the old id, its heartbeats would keep the claims of the dead worker alive.

    Both workers have the same host name and process id, and each dies when it has claimed a task.
    """
    program = f"""
import os
os.getpid = lambda: 1
from lychgate import JsonCodec, Limits, Queue, Sql

class Deadly(JsonCodec):
    def loads(self, data):
        os._exit(9)

sql = Sql({sqlite_url!r}, stale_threshold=3600, codec=Deadly())
{work}
"""
    with Sql(sqlite_url) as producer:
        for task_id in ("before", "after"):
            producer.add_task("payload", 1.0, task_id)
            assert subprocess.call([sys.executable, "-c", program]) == 9

    worker_ids = set(owners(sqlite_url).values()) - {None}
    assert len(worker_ids) == 2, f"the two workers have the ids {worker_ids}"
