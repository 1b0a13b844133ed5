"""Check the real SQL store on a real database against spec/sql/Sql.tla (Q5, Q6, U13).

Each step of the specification is one call of the store that `Sql.as_store` returns. To let time
pass, the machine moves every timestamp in the tables into the past. This file runs the machine on
SQLite, and sql/test_sql_twin.py runs it on PostgreSQL and MariaDB.
"""

from __future__ import annotations

import atexit
import tempfile
from collections.abc import Callable, Mapping
from functools import cache, partial
from typing import Any, ClassVar
from unittest import mock

import pytest
from hypothesis.stateful import invariant

from harness.twin import Twin, action
from harness.walk import run_examples, walk_every_edge
from lychgate import Sql
from lychgate.clock import SystemClock
from lychgate.queue.store import Claim, DeadLetter, Done, GiveBack, NewTask, Outcome, Retry, Slot
from lychgate.sql.driver import Connection
from lychgate.sql.options import driver_of
from lychgate.sql.schema import apply
from lychgate_tools.tlc.values import mapping
from sql.database import connect_as_application, pass_time

Thread = tuple[str, int]
NO_SLOT = ("nobody", 0)
TICK_S = 10_000.0
OUTCOMES: Mapping[str, Outcome] = {
    "Done": Done(),
    "Retry": Retry("Retry", 0.0),
    "GiveBack": GiveBack("GiveBack"),
    "DeadLetter": DeadLetter("DeadLetter", ValueError(), "task", 1),
}


class NoAnswer(Exception):
    """The client has stopped waiting for a transaction."""


def open_backend(url: str) -> Sql:
    """Open a backend whose claims are overdue after two ticks.

    A sweep frees an overdue claim one tick after it has first noticed the claim.
    """
    # SQLite's own clock counts milliseconds, so two steps could get the same time.
    clock = SystemClock()
    return Sql(url, heartbeat_interval=0.9 * TICK_S, stale_threshold=1.5 * TICK_S, clock=clock)


@cache
def own_sqlite() -> tuple[str, Sql]:
    directory = tempfile.TemporaryDirectory(prefix="lychgate-twin-")
    atexit.register(directory.cleanup)
    url = f"sqlite:///{directory.name}/tasks.db"
    apply(driver_of(url, str))
    backend = open_backend(url)
    atexit.register(backend.close)
    backend._pool.transact("open", lambda db: None)
    for lane in backend._pool._lanes.values():
        for connection in lane.idle:
            # This test cuts no power, so fsyncs would only slow it down.
            connection.rows("PRAGMA synchronous = OFF")
    return url, backend


class SqlStore(Twin):
    sets = {
        "slot": "Slots",
        "worker": "Workers",
        "task": "Tasks",
        "outcome": "Outcomes",
        "answer": "Answers",
    }
    database: ClassVar[Callable[[], tuple[str, Sql]]] = staticmethod(own_sqlite)

    def set_up(self) -> None:
        self.url, backend = type(self).database()
        self.pool = backend._pool
        self.store = backend.as_store(SystemClock())
        self.keyed: Any = self.model.constant("Keyed")
        self.task_count = len(self.model.constant("Tasks"))
        self.claims: dict[Thread, Claim | None] = {}
        self.late: list[Callable[[], object]] = []
        self.application: Any = None

        def empty(db: Connection) -> None:
            for table in ("tasks", "workers", "dead_tasks"):
                db.change(f"DELETE FROM lychgate_{table}")

        self.pool.transact("test", empty)

    def call(self, answer: str, call: Callable[[], Any]) -> Any:
        """Make a call. If it is "late", time out and keep the transaction for `commit_late`."""

        def keep(step: str, transaction: Callable[[], object]) -> bool:
            if step == "poll":  # A task may have been due when the thread polled.
                return True
            self.late.append(transaction)
            raise NoAnswer

        if answer != "late":
            return call()
        with mock.patch.object(self.pool, "intercept", keep), pytest.raises(NoAnswer):
            call()
        return None

    def claim_of(self, slot: Thread) -> Claim:
        claim = self.claims[slot]
        assert claim is not None
        return claim

    def receive(self, slot: Thread, claim: Claim | None) -> None:
        """Check that the thread got the claim that the specification predicts, and remember it."""
        told = mapping(mapping(self.state["held"])[slot])
        got = (0, 0) if claim is None else (int(claim.task_id), claim.token)
        assert got == (told["id"], told["token"]), "the thread got another claim"
        if claim is not None:
            row = rows_of(self.state)[int(claim.task_id)]
            assert (claim.value, claim.was_interrupted) == (row["value"], row["interrupted"])
        self.claims[slot] = claim

    def check_fence(self, slot: Thread, was_held: bool) -> None:
        """Check that the call took effect exactly if its claim was still the current one."""
        claim = self.claim_of(slot)
        row = rows_of(self.before).get(int(claim.task_id), {"slot": NO_SLOT, "token": 0})
        assert was_held == ((row["slot"], row["token"]) == (slot, claim.token)), (
            "the fence is wrong"
        )

    @action
    def claim(self, slot: Thread, answer: str) -> None:
        claim = self.call(answer, partial(self.store.claim, Slot(*slot)))
        if answer == "answered":
            self.receive(slot, claim)

    @action
    def update(self, slot: Thread, answer: str) -> None:
        was_held = self.call(answer, partial(self.store.update, self.claim_of(slot), "update"))
        if answer == "answered":
            self.check_fence(slot, was_held)

    @action
    def finish(self, slot: Thread, outcome: str, answer: str) -> None:
        finish = partial(self.store.finish, self.claim_of(slot), OUTCOMES[outcome])
        was_held = self.call(answer, finish)
        if answer == "answered":
            self.check_fence(slot, was_held)

    @action
    def finish_and_claim(self, slot: Thread, outcome: str, answer: str) -> None:
        finish = partial(self.store.finish_and_claim, self.claim_of(slot), OUTCOMES[outcome])
        result = self.call(answer, finish)
        if answer == "answered":
            self.check_fence(slot, result[0])
            self.receive(slot, result[1])

    @action
    def commit_late(self) -> None:
        self.late.pop()()

    @action
    def heartbeat(self, worker: str) -> None:
        self.store.heartbeat(worker)

    @action
    def leave(self, worker: str) -> None:
        self.store.leave(worker)

    def add(self, task: int, put: Callable[[NewTask], Any]) -> None:
        key = "key" if task in self.keyed else None
        holders = [number for number, row in rows_of(self.before).items() if key and row["hasKey"]]
        receipt = put(NewTask(str(task), "put", key=key))
        assert (receipt, receipt.added) == (str([*holders, task][0]), not holders)

    @action
    def put(self, task: int) -> None:
        self.add(task, lambda new: self.store.put([new])[0])

    @action
    def put_within(self, task: int) -> None:
        if self.application is None:
            self.application = connect_as_application(self.url)
            self.clean_up.callback(self.application.close)
        self.add(task, partial(self.store.put_within, self.application))

    @action
    def application_commits(self) -> None:
        self.application.commit()

    @action
    def retry_dead(self, task: int) -> None:
        self.store.retry_dead([(str(task), NewTask(str(task + self.task_count), "put"))])

    @action
    def tick(self) -> None:
        self.pool.transact("test", partial(pass_time, seconds=TICK_S))

    @action
    def freeze(self, worker: str) -> None:
        """Do nothing, because the specification lets a frozen worker make no calls."""

    @action
    def wake(self, worker: str) -> None:
        """Do nothing, because the specification decides when the worker makes calls again."""

    @action
    def begin_outage(self) -> None:
        """Do nothing, because the specification lets no call reach the database in an outage."""

    @action
    def end_outage(self) -> None:
        """Do nothing, because the specification decides when calls reach the database again."""

    @action
    def done(self) -> None:
        """Do nothing, because all callers have stopped."""

    @invariant()
    def the_tables_match(self) -> None:
        columns = "id, owner_id, slot, token, interruptions, task_key, serialized_task"
        select = f"SELECT {columns} FROM lychgate_tasks ORDER BY due_at, id"
        found = [
            (int(task), (owner, slot) if owner else NO_SLOT, token, count > 0, bool(key), data)
            for task, owner, slot, token, count, key, data in self.read(select)
        ]
        tables: Any = mapping(self.state["db"])
        rows = rows_of(self.state)
        expected = [
            (task, *(rows[task][field] for field in ("slot", "token", "interrupted", "hasKey")))
            + (f'"{rows[task]["value"]}"'.encode(),)
            for task in tables["line"]
        ]
        assert found == expected, f"the tasks differ: {found} are stored, and not {expected}"
        dead = [int(task) for (task,) in self.read("SELECT task_id FROM lychgate_dead_tasks")]
        assert sorted(dead) == sorted(tables["dead"]), "the dead tasks differ"

    def read(self, select: str) -> list[Any]:
        return self.pool.read("test", lambda db: db.rows(select))


def rows_of(state: Mapping[str, Any]) -> dict[Any, Any]:
    return {task: mapping(row) for task, row in mapping(mapping(state["db"])["row"]).items()}


SMALL_MODELS = ["SqlAnswers", "SqlFreeze", "SqlOutage", "SqlLeave", "SqlKeys", "SqlDead"]


@pytest.mark.parametrize("model", SMALL_MODELS)
def test_sqlite_takes_every_edge(model: str) -> None:
    walk_every_edge(SqlStore, model)


def test_random_behaviours() -> None:
    run_examples(SqlStore, "SqlFreeze", examples=50)
