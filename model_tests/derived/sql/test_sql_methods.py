"""Model-based tests of the seven methods of `Sql`, which callers without a queue use.

Each worker has one thread, and a `Sql` of its own. The methods cannot update a task or give it
back, and do not renew a claim whose result was lost, so the models here lack these steps.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from lychgate import ClaimLost, Sql
from model_tests.derived.sql.machine import TICK_S, SqlStore, Thread, rows_of
from model_tests.harness.spec_machine import action, expect
from model_tests.harness.walk import walk_every_edge


class SqlMethods(SqlStore):
    def set_up(self) -> None:
        super().set_up()
        self.tasks: dict[Thread, str] = {}  # A thread keeps its id here until a call has ended it.
        self.backends: dict[str, Sql] = {}
        self.workers: dict[str, str] = {}  # This maps the ids in the tables to the workers.
        for worker in sorted(self.model.constant("Workers")):
            backend = self.database.backend(worker, self.options | {"batch_size": 1})
            self.backends[worker] = backend
            self.clean_up.callback(backend.set_running, False)  # It then forgets its claims.
            self.database.clocks[worker].seconds += TICK_S
            assert backend.pending_tasks() == []  # This sends the first heartbeat.
            for (owner_id,) in self.read("SELECT id FROM lychgate_workers"):
                self.workers.setdefault(owner_id, worker)

    def worker_of(self, owner_id: str) -> str:
        return self.workers[owner_id]

    @action
    def put(self, task: int) -> None:
        add = partial(self.backend.add_task, "put", None, self.id_of(task))
        expect(self.call(add), self.id_of(task), "add_task has returned another id")

    @action
    def claim(self, slot: Thread, answer: str) -> None:
        self.take_tasks(slot, self.call(self.backends[slot[0]].pending_tasks, answer), answer)

    @action
    def finish(self, slot: Thread, outcome: str, answer: str) -> None:
        was_held = self.call(self.ending(slot, outcome), answer)
        if answer == "answered":
            expect(was_held, self.held(slot), "the fence is wrong")

    @action
    def finish_and_claim(self, slot: Thread, outcome: str, answer: str) -> None:
        expect(self.ending(slot, outcome)(), self.held(slot), "the fence is wrong")
        claim = self.backends[slot[0]].pending_tasks
        self.take_tasks(slot, self.call(claim, answer) if answer == "lost" else claim(), answer)

    @action
    def heartbeat(self, worker: str) -> None:
        interval = self.options["heartbeat_interval"]
        self.database.clocks[worker].seconds += interval
        again_at = self.call(partial(self.backends[worker].tick, 0.0))
        expect(again_at, pytest.approx(interval), "the next tick is due at another time")

    def take_tasks(self, slot: Thread, tasks: Any, answer: str) -> None:
        """Check the result of `pending_tasks` unless it was lost, and remember the task."""
        if answer == "answered":
            task = self.state["held"][slot]["id"]
            expected = []
            if task:  # The id 0 means that the claim has found nothing.
                expected.append((self.id_of(task), rows_of(self.state)[task]["value"], None))
            expect(tasks, expected, "pending_tasks returns other tasks")
            self.tasks[slot] = self.id_of(task)

    def ending(self, slot: Thread, outcome: str) -> Callable[[], bool]:
        """Return a call that ends the thread's task, and says whether its claim was still valid."""
        backend = self.backends[slot[0]]

        def end() -> bool:
            if slot not in self.tasks:  # The task has ended, and only the next claim has failed.
                return False
            task_id = self.tasks[slot]
            was_held = True
            try:
                if outcome == "Done":
                    backend.remove_task(task_id)
                elif outcome == "Retry":
                    backend.add_task("Retry", None, task_id)
                else:
                    backend.add_dead_task(task_id, "DeadLetter", ValueError("text"), "class", 3)
            except ClaimLost:
                was_held = False
            del self.tasks[slot]
            return was_held

        return end


@pytest.mark.parametrize(
    "model", ["SqlDead", pytest.param("SqlTakenOver", marks=pytest.mark.weekly)]
)
def test_every_edge(model: str) -> None:
    walk_every_edge(SqlMethods, model)
