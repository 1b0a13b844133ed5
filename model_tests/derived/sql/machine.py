"""The machine that holds `Sql`, on a real database, to spec/sql/Sql.tla.

Each step of the specification is one call of the store that `Sql.as_store` returns. To let time
pass, the machine moves every timestamp in the tables into the past. test_sql_store.py runs it on
SQLite, and sql/test_sql_machine.py runs it on PostgreSQL and MariaDB.

A call that fails before it has committed is no step of the specification. So any call may first
meet such an error at the driver, and must then have changed nothing.
"""

from __future__ import annotations

import atexit
from collections import defaultdict
from collections.abc import Callable, Mapping
from functools import cache, partial
from random import Random
from typing import Any, ClassVar, NamedTuple
from unittest import mock

import pytest
from hypothesis.stateful import invariant

from lychgate import DeadTask, Sql, SqlError
from lychgate.clock import SystemClock
from lychgate.sql import statements
from lychgate.sql.driver import Connection
from lychgate.sql.options import driver_of
from lychgate.sql.pool import Intercept
from lychgate.sql.schema import apply
from lychgate.store import Claim, DeadLetter, Done, GiveBack, NewTask, Outcome, Retry, Slot
from lychgate_tools.tlc.values import mapping
from model_tests.derived.sql.support.wire import (
    TROUBLES,
    Hook,
    Point,
    Trouble,
    sqlite_directory,
    tap,
)
from model_tests.harness.database import connect_as_application, pass_time
from model_tests.harness.disk_files import CODECS, text
from model_tests.harness.spec_machine import SpecMachine, State, action, expect

Thread = tuple[str, int]
"""A worker, and the number of one of its threads."""

NO_SLOT = ("nobody", 0)
SETS_OF_OPTIONS = 8
TICK_S = 10_000
MARGIN_S = 1000  # The real time that a run takes must never make a claim overdue.
OUTCOMES: Mapping[str, Outcome] = {
    "Done": Done(),
    "Retry": Retry("Retry", 0.0),
    "GiveBack": GiveBack("GiveBack"),
    "DeadLetter": DeadLetter("DeadLetter", ValueError("text"), "class", 3),
}


class TaskRow(NamedTuple):
    """A row of the table of tasks, in the terms of Sql.tla."""

    task: int
    slot: Thread
    token: int
    interrupted: bool
    has_key: bool
    data: bytes


class NoAnswer(Exception):
    """The client has stopped waiting for a transaction."""


class SteppedClock(SystemClock):
    """The monotonic time of a caller stands still until its next heartbeat is to become due."""

    seconds = 0.0

    def elapsed(self) -> float:
        return self.seconds


def draw_options(random: Random) -> dict[str, Any]:
    """Return options with which a claim is overdue after two ticks, and a sweep waits for one."""
    return {
        "batch_size": random.choice([1, 2, 3, 200]),
        "claim_interval": random.uniform(0.1, 10),
        "heartbeat_interval": random.randint(MARGIN_S, TICK_S - MARGIN_S),
        "stale_threshold": TICK_S + random.randint(MARGIN_S, TICK_S - MARGIN_S),
        "max_claims": random.randint(3, 6),  # No model claims a task more than three times.
        "pool_size": random.randint(1, 3),
        "codec": random.choice(CODECS),
        "dead_tasks_retention_period": random.choice([None, 100 * TICK_S]),
    }


class Database:
    """The backends that all runs of the machine share, because opening one takes as long as a run.

    `hook` injects errors into them, and `intercept` holds back their transactions.
    """

    def __init__(self, url: str) -> None:
        apply(driver_of(url, str))
        self.url = url
        self.hook: Hook = lambda point: None
        self.intercept: Intercept = lambda step, transaction: transaction()
        # SQLite's own clock counts milliseconds, so two steps could get the same time.
        self.clocks: dict[str, SteppedClock] = defaultdict(SteppedClock)
        self._backends: dict[object, Sql] = {}

    def backend(self, caller: str, options: dict[str, Any]) -> Sql:
        key = caller, *options.items()
        if key not in self._backends:
            self._backends[key] = Sql(
                self.url,
                **options,
                clock=self.clocks[caller],
                intercept=lambda step, transaction: self.intercept(step, transaction),
            )
            tap(self._backends[key], lambda point: self.hook(point))
        return self._backends[key]

    def close(self) -> None:
        for backend in self._backends.values():
            backend.close()


@cache
def own_sqlite() -> Database:
    directory = sqlite_directory()
    atexit.register(directory.cleanup)
    database = Database(f"sqlite:///{directory.name}/tasks.db")
    atexit.register(database.close)
    return database


class SqlStore(SpecMachine):
    sets = {
        "slot": "Slots",
        "worker": "Workers",
        "task": "Tasks",
        "outcome": "Outcomes",
        "answer": "Answers",
    }
    open_database: ClassVar[Callable[[], Database]] = staticmethod(own_sqlite)

    def set_up(self) -> None:
        self.database = type(self).open_database()
        self.options = draw_options(Random(self.random.randrange(SETS_OF_OPTIONS)))
        self.backend = self.database.backend("producer", self.options)
        self.pool = self.backend._pool
        self.store = self.backend.as_store(SystemClock())
        # An id is this text and the task's number.
        self.text = text(self.draw(0, 12))
        self.claims: dict[Thread, Claim | None] = {}
        self.late: list[Callable[[], object]] = []
        self.application: Any = None
        self.others: list[str] = []  # No step touches the dead tasks with these ids.
        self.clean_up.enter_context(mock.patch.object(statements, "MANY", self.draw(1, 3)))

        def reset(db: Connection) -> None:
            for table in ("tasks", "workers", "dead_tasks"):
                db.change(f"DELETE FROM lychgate_{table}")

        self.pool.transact("test", reset)
        if self.random.randrange(8) == 7:
            self.use_in_batches()
        else:
            self.others = [f"other {number}." for number in range(self.random.randint(0, 4))]
            for other in self.others:
                self.backend.add_dead_task(other, None, ValueError(), "class", 1)

    def use_in_batches(self) -> None:
        """Give the store a past that leaves only dead tasks, with any number of tasks in a call.

        A call in Sql.tla has one task. A call with several must do the same for each of them.
        """
        backend = self.backend
        random = Random(self.random.getrandbits(16))
        ids = [f"other {number}." for number in range(random.randint(1, 6))]
        receipts = self.store.put([NewTask(task_id, task_id) for task_id in ids])
        expect(receipts, ids, "a batch has other receipts")
        self.claim_in_batches(ids)

        dead = ids + random.choices(ids, k=random.randint(0, 2))
        for attempts, task_id in enumerate(dead):
            backend.add_dead_task(task_id, None, ValueError(), "class", attempts)
        newest = backend.find_dead_task(dead[-1])
        newest_attempts = newest.attempts if newest else None
        expect(newest_attempts, len(dead) - 1, "find_dead_task returns another record")

        removed = random.choices([*ids, "unknown"], k=random.randint(0, 4))
        count = backend.remove_dead_tasks(iter(removed))
        expect(count, len(set(removed) & set(ids)), f"a removal of {removed} returns another count")

        retried = sorted(set(random.choices(ids, k=random.randint(1, 3))))
        self.store.retry_dead([(old, NewTask(f"new {old}", f"new {old}")) for old in retried])
        successors = [f"new {old}" for old in retried if old not in removed]
        self.claim_in_batches(successors)
        for task_id in successors:
            backend.remove_task(task_id)
        self.others = [task_id for task_id in dead if task_id not in removed + retried]

    def claim_in_batches(self, ids: list[str]) -> None:
        """Claim and release all tasks, which must have these ids, and their ids as values."""
        size = self.options["batch_size"]
        try:
            for start in range(0, len(ids), size):
                expected = [(task_id, task_id, None) for task_id in ids[start : start + size]]
                expect(self.backend.pending_tasks(), expected, "a batch has other tasks")
            expect(self.backend.pending_tasks(), [], "a task is left after the last batch")
        finally:
            self.backend.set_running(False)

    # THE CALLS OF A THREAD.

    @action
    def claim(self, slot: Thread, answer: str) -> None:
        claim = self.call(partial(self.store.claim, Slot(*slot)), answer)
        if answer == "answered":
            self.receive(slot, claim)

    @action
    def update(self, slot: Thread, answer: str) -> None:
        was_held = self.call(partial(self.store.update, self.claim_of(slot), "update"), answer)
        if answer == "answered":
            expect(was_held, self.held(slot), "the fence is wrong")

    @action
    def finish(self, slot: Thread, outcome: str, answer: str) -> None:
        finish = partial(self.store.finish, self.claim_of(slot), OUTCOMES[outcome])
        was_held = self.call(finish, answer)
        if answer == "answered":
            expect(was_held, self.held(slot), "the fence is wrong")

    @action
    def finish_and_claim(self, slot: Thread, outcome: str, answer: str) -> None:
        finish = partial(self.store.finish_and_claim, self.claim_of(slot), OUTCOMES[outcome])
        result = self.call(finish, answer, writes=1 if self.held(slot) else 2)
        if answer == "answered":
            expect(result[0], self.held(slot), "the fence is wrong")
            self.receive(slot, result[1])

    @action
    def commit_late(self) -> None:
        self.late.pop()()

    # THE CALLS OF WORKERS, PRODUCERS AND OPERATORS.

    @action
    def heartbeat(self, worker: str) -> None:
        counted = self.backend.stats().get("tasks_orphaned", 0)
        pause = self.call(partial(self.store.heartbeat, worker))
        before, after = rows_of(self.before), rows_of(self.state)
        # A heartbeat changes the slot of a row only when its sweep frees that claim.
        counted += sum(row["slot"] != after[task]["slot"] for task, row in before.items())
        expect(self.backend.stats().get("tasks_orphaned", 0), counted, "tasks_orphaned is wrong")

        interval = self.options["heartbeat_interval"]
        expect(pause, interval, "the next heartbeat comes after another pause")

    @action
    def leave(self, worker: str) -> None:
        self.call(partial(self.store.leave, worker))

    @action
    def put(self, task: int) -> None:
        self.add(task, lambda new: self.call(partial(self.store.put, [new]))[0])

    @action
    def put_within(self, task: int) -> None:
        if self.application is None:
            self.application = connect_as_application(self.database.url)
            self.clean_up.callback(self.application.close)
        self.add(task, partial(self.store.put_within, self.application))

    @action
    def application_commits(self) -> None:
        self.application.commit()

    @action
    def retry_dead(self, task: int) -> None:
        successor = NewTask(self.id_of(task + len(self.model.constant("Tasks"))), "put")
        self.call(partial(self.store.retry_dead, [(self.id_of(task), successor)]))

    # TIME AND FAULTS. The specification decides which calls a frozen worker or an outage allows.

    @action
    def tick(self) -> None:
        self.pool.transact("test", partial(pass_time, seconds=TICK_S))

    @action
    def freeze(self, worker: str) -> None: ...

    @action
    def wake(self, worker: str) -> None: ...

    @action
    def begin_outage(self) -> None: ...

    @action
    def end_outage(self) -> None: ...

    @action
    def done(self) -> None: ...

    # THE DATABASE IS IN THE STATE OF THE SPECIFICATION.

    @invariant()
    def the_tables_match(self) -> None:
        self.compare_tables(self.state)

    @invariant()
    def operators_see_the_tables(self) -> None:
        random = self.random_for_check()
        stored = len(rows_of(self.state))
        limit = random.randint(1, 3)
        expect(self.backend.depth()[:2], (stored, stored), "depth is wrong")
        expect(self.store.backlog(limit), min(stored, limit), "the backlog is wrong")

        dead = self.backend.list_dead_tasks()
        for task in self.model.constant("Tasks"):
            listed = [record for record in dead if record.task_id == self.id_of(task)]
            found = self.backend.find_dead_task(self.id_of(task))
            expect(listed, [found] if found else [], "find_dead_task and the list disagree")
            expected = []
            if task in self.state["db"]["dead"]:
                expected.append(("DeadLetter", "ValueError", "text", "class", 3))  # See OUTCOMES.
            expect([*map(_fields, listed)], expected, "a dead task differs")

        oldest = [record.task_id for record in dead[: len(self.others)]]
        expect(oldest, self.others, "the list differs")
        size = random.randint(0, len(dead))
        offset = random.randint(0, len(dead))
        expect(self.backend.list_dead_tasks(size, offset), dead[offset:][:size], "a page is wrong")

    def compare_tables(self, state: State) -> None:
        """Check that the tables have the tasks and the dead tasks of this state."""
        found = self.stored_rows()
        expected = self.specified_rows(state)
        assert found == expected, f"the tasks differ: {found} are stored, and not {expected}"

        dead_ids = self.read("SELECT task_id FROM lychgate_dead_tasks")
        dead = [_number_of(task_id) for (task_id,) in dead_ids if task_id not in self.others]
        expect(sorted(dead), sorted(state["db"]["dead"]), "the dead tasks differ")

    def stored_rows(self) -> list[TaskRow]:
        """Return the rows of the real table, in the order in which they became due."""
        columns = "id, owner_id, slot, token, interruptions, task_key, serialized_task"
        select = f"SELECT {columns} FROM lychgate_tasks ORDER BY due_at, id"
        rows = []
        for task_id, owner, thread, token, interruptions, key, data in self.read(select):
            # A caller without a queue has no numbered threads, and counts as thread 1.
            slot = (self.worker_of(owner), thread or 1) if owner else NO_SLOT
            task = _number_of(task_id)
            rows.append(TaskRow(task, slot, token, interruptions > 0, bool(key), data))
        return rows

    def specified_rows(self, state: State) -> list[TaskRow]:
        """Return the rows that the table must have in this state, in the same order."""
        records = rows_of(state)
        rows = []
        for task in state["db"]["line"]:
            record = records[task]
            row = TaskRow(
                task,
                slot=record["slot"],
                token=record["token"],
                interrupted=record["interrupted"],
                has_key=record["hasKey"],
                data=self.options["codec"].dumps(record["value"]),
            )
            rows.append(row)
        return rows

    def read(self, select: str) -> list[Any]:
        return self.pool.read("test", lambda db: db.rows(select))

    # MAKING A CALL.

    def call(self, call: Callable[[], Any], answer: str = "answered", writes: int = 1) -> Any:
        """Make a call that ends as `answer` says. It takes this many writing transactions."""
        if answer == "late":
            return self.keep_for_later(call)
        if answer == "lost":
            return self.lose_answer(call, writes)
        return self.disturb(call) if self.random.randrange(4) == 3 else call()

    def disturb(self, call: Callable[[], Any]) -> Any:
        """Inject an error before the first write has committed. Repeat the call if it fails."""
        trouble = self.random.choice(TROUBLES)
        position = self.draw(0, 10)
        passed: list[Point] = []

        def hook(point: Point) -> Trouble | None:
            passed.append(point)
            is_before_commit = point.name != "answer" and Point("answer", True) not in passed
            return trouble if is_before_commit and len(passed) == position + 1 else None

        try:
            with mock.patch.object(self.database, "hook", hook):
                return call()
        except SqlError as error:
            assert trouble != "conflict", "a transaction is not repeated after a conflict"
            assert error.definite or passed[position].name == "commit", f"{error} leaves a doubt"
        self.compare_tables(self.before)
        return call()

    def lose_answer(self, call: Callable[[], Any], writes: int) -> None:
        """Break the connection when the last write of a call has committed."""
        passed: list[Point] = []

        def hook(point: Point) -> Trouble | None:
            passed.append(point)
            is_last = point == Point("answer", True) and passed.count(point) == writes
            return "broken connection" if is_last else None

        try:
            with mock.patch.object(self.database, "hook", hook):
                call()
        except SqlError as error:
            has_effect = self.state["db"] != self.before["db"]
            assert not (error.definite and has_effect), "the error denies the call's effect"
        else:  # A claim that finds no task writes nothing.
            assert passed.count(Point("answer", True)) < writes, "the call has hidden an error"

    def keep_for_later(self, call: Callable[[], Any]) -> None:
        """Let a call time out, and keep its transaction for `commit_late`."""

        def keep(step: str, transaction: Callable[[], object]) -> bool:
            if step == "poll":  # A task may have been due when the thread polled.
                return True
            self.late.append(transaction)
            raise NoAnswer

        with mock.patch.object(self.database, "intercept", keep), pytest.raises(NoAnswer):
            call()

    def add(self, task: int, put: Callable[[NewTask], Any]) -> None:
        """Store a task by `put`, and check that it is added unless another holds its key."""
        key = f"{self.text}key" if task in self.model.constant("Keyed") else None
        holders = [number for number, row in rows_of(self.before).items() if key and row["hasKey"]]
        receipt = put(NewTask(self.id_of(task), "put", key=key))

        stored = holders[0] if holders else task
        expect(receipt, self.id_of(stored), "the receipt names another task")
        expect(receipt.added, not holders, "`added` of the receipt is wrong")

    def id_of(self, task: int) -> str:
        return f"{self.text}{task}"

    def worker_of(self, owner_id: str) -> str:
        return owner_id

    def claim_of(self, slot: Thread) -> Claim:
        claim = self.claims[slot]
        assert claim is not None
        return claim

    def held(self, slot: Thread) -> bool:
        """Return True if the claim of a thread was still the current one before this step."""
        claim = self.before["held"][slot]
        row = rows_of(self.before).get(claim["id"])
        return row is not None and (row["slot"], row["token"]) == (slot, claim["token"])

    def receive(self, slot: Thread, claim: Claim | None) -> None:
        """Check that the thread got the claim that the specification predicts, and remember it."""
        held = self.state["held"][slot]
        expected = None
        if row := rows_of(self.state).get(held["id"]):
            task_id = self.id_of(held["id"])
            expected = Claim(Slot(*slot), task_id, held["token"], row["value"], row["interrupted"])
        assert claim == expected, f"the thread got {claim}, and not {expected}"
        self.claims[slot] = claim


def rows_of(state: State) -> dict[Any, Any]:
    return dict(mapping(state["db"]["row"]))


def _number_of(task_id: str) -> int:
    """Return the task of Sql.tla that has this id. No model has more than nine tasks."""
    return int(task_id[-1])


def _fields(dead: DeadTask) -> tuple[object, ...]:
    return dead.context, dead.error_class, dead.error_message, dead.task_class, dead.attempts


QUICK_MODELS = ["SqlOutage", "SqlLeave", "SqlKeys", "SqlDead"]
