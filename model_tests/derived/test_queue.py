"""Test the real queue under deterministic simulation, and let the specification judge the result.

Hypothesis chooses the calls, the thread schedule and the faults. These files do the rest:

    scheduler.py       runs one thread at a time, under a virtual clock.
    queue_storages.py  provides the stores: Disk on the simulated file system, SQLite, Memory, and
                       a backend with only the seven required methods. It also defines *faults*.
    queue_inputs.py    provides the retry policy, the errors of tasks, and bad values.
    queue_world.py     simulates the processes, their tasks and the faults, and records the history.
    queue_promises.py  checks the guarantees about time and counts, which the specification lacks.

A rule only begins a call. It may also set *traps*, which inject a fault at a later step. Its last
argument says how long the threads then run, so calls can overlap in any way. At the end the faults
stop, and a worker must finish all tasks.
"""

from __future__ import annotations

import gc
import logging
import sys
import warnings
from collections.abc import Iterator, Sequence
from dataclasses import replace

import pytest
from hypothesis import HealthCheck, Phase, currently_in_test_context, note, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    precondition,
    rule,
    run_state_machine_as_test,
)

from derived.queue_inputs import DAMAGE, ERRORS, REFUSED, WRITE_ONCE
from derived.queue_storages import LEASE_S, STORAGES
from derived.queue_world import DURATIONS, Node, Trap, Work, World
from harness import events
from harness.judge import judge
from lychgate.queue.policy import Limits

NODES_MAX = 3
QUIET_S = 3 * LEASE_S  # Without a claim for this long, no task is left that could become due.

LIMITS = st.builds(
    Limits,
    concurrency=st.sampled_from([2, 1, 3]),
    high_water=st.sampled_from([100, 3]),
    enqueue_timeout=st.just(2.0),
    grace=st.sampled_from([1.0, 0.0, 5.0]),
    crashes_max=st.sampled_from([2, 3, 1]),
    unloadable_timeout=st.sampled_from([4.0, 0.0]),
    store_timeout=st.sampled_from([600.0, 600.0, 2.0]),
)
STEPS = ["succeed", *DURATIONS, "kill", "enqueue", "ignore cancellation", *ERRORS]
SCRIPTS = st.sampled_from([("succeed",), ("fail",), ("long",), ("kill",)]) | st.tuples(
    st.sampled_from(STEPS), st.sampled_from(["succeed", "fail", "short", "long"])
)
NAMES = st.sampled_from(["coroutine"] * 3 + ["function", "class", "new"])
VALUES = st.sampled_from(["sound"] * 60 + [WRITE_ONCE] * 4 + [*DAMAGE, *REFUSED])
WORKS = st.builds(Work, SCRIPTS, NAMES, VALUES)
DELAYS = st.sampled_from([None, None, None, 0.3, 6.0])
FAULTS = ["freeze", "kill", "stop", "outage", "power cut"]
SECONDS = st.sampled_from([2 * LEASE_S, 1.0, 15.0])
WHO = st.integers(0, NODES_MAX - 1)

THEN = st.sampled_from([0.0, 0.3, 1.0, 4.0]) | st.integers(0, 40)
"""A float lets that many seconds pass. An integer lets the threads take only that many steps."""


def traps(*calls: str) -> st.SearchStrategy[list[Trap]]:
    """Generate traps that inject a fault before, inside or after one of these calls of
    the store.
    """
    seams = [f"{at} {call}" for call in calls for at in ("after", "before", "inside", "inside")]
    faults = st.sampled_from(["error", "error", "stall", *FAULTS])
    trap = st.builds(Trap, st.sampled_from(seams), st.integers(0, 23), faults, SECONDS)
    return st.lists(trap, max_size=2)


WORK_TRAPS = traps("finish", "finish", "claim", "claim", "put", "heartbeat", "update")


class QueueMachine(RuleBasedStateMachine):
    """Each rule is a call of the application or a fault. `teardown` judges the history."""

    storage = "memory"
    world: World

    @initialize(
        limits=LIMITS,
        fsync_frequency=st.sampled_from([0.0, 0.5, 2.0]),
        seed=st.integers(0, 2**16),
        switching=st.sampled_from([0.1, 0.5, 1.0]),
        is_async=st.booleans(),
        workers=st.sampled_from([2, 1, 0]),
        works=st.lists(WORKS, max_size=4),
        traps=WORK_TRAPS,
        then=THEN,
    )
    def begin(
        self,
        limits: Limits,
        fsync_frequency: float,
        seed: int,
        switching: float,
        is_async: bool,
        workers: int,
        works: list[Work],
        traps: list[Trap],
        then: float,
    ) -> None:
        # `teardown` skips its checks after a failure, but only if this example has raised it.
        self._earlier_error = sys.exception()
        self.world = World(self.storage, limits, fsync_frequency, seed, switching)
        self.is_async = is_async
        for _ in range(workers):
            node = self._new_node(is_async)
            node.spawn(node.run, False)
        if works:
            self.enqueue(0, works, None, traps, then)

    # THE APPLICATION

    @rule(is_async=st.booleans(), is_old_release=st.booleans(), runs=st.booleans(), then=THEN)
    def start_process(self, is_async: bool, is_old_release: bool, runs: bool, then: float) -> None:
        node = self._new_node(is_async, is_old_release)
        if runs:
            node.spawn(node.run, False)
        self._go_on(then)

    @precondition(lambda self: not self.world.storage.is_for_one_process)
    @rule(who=WHO, works=st.lists(WORKS, max_size=2), runs=st.booleans(), then=THEN)
    def fork(self, who: int, works: list[Work], runs: bool, then: float) -> None:
        parent = self._node(who)
        child = self._new_node(parent.loop is not None, not parent.knows("new"), parent)
        if works:
            child.spawn(child.enqueue, works)
        if runs:
            child.spawn(child.run, False)
        self._go_on(then)

    @rule(
        who=WHO,
        works=st.lists(WORKS, min_size=1, max_size=4),
        delay=DELAYS,
        traps=WORK_TRAPS,
        then=THEN,
    )
    def enqueue(
        self, who: int, works: list[Work], delay: float | None, traps: list[Trap], then: float
    ) -> None:
        node = self._node(who)
        node.spawn(node.enqueue, works, delay)
        self._go_on(then, traps)

    @rule(who=WHO, work=WORKS, delay=DELAYS, times=st.integers(1, 2), then=THEN)
    def enqueue_with_key(
        self, who: int, work: Work, delay: float | None, times: int, then: float
    ) -> None:
        for other in range(times):
            node = self._node(who + other)
            node.spawn(node.enqueue, [work], delay, "key")
            self._go_on(then)

    @precondition(lambda self: self.storage == "sqlite")
    @rule(who=WHO, work=WORKS, key=st.sampled_from([None, "key"]), commits=st.booleans(), then=THEN)
    def enqueue_in_transaction(
        self, who: int, work: Work, key: str | None, commits: bool, then: float
    ) -> None:
        node = self._node(who)
        node.spawn(node.enqueue_in_transaction, work, key, commits)
        self._go_on(then)

    @rule(who=WHO, until_idle=st.booleans(), traps=traps("claim", "finish", "leave"), then=THEN)
    def run(self, who: int, until_idle: bool, traps: list[Trap], then: float) -> None:
        node = self._node(who)
        node.spawn(node.run, until_idle)
        self._go_on(then, traps)

    @rule(who=WHO, closes=st.booleans(), traps=traps("finish", "leave"), then=THEN)
    def stop(self, who: int, closes: bool, traps: list[Trap], then: float) -> None:
        node = self._node(who)
        node.spawn(node.close if closes else node.stop)
        self._go_on(then, traps)

    @precondition(lambda self: any(node.loop for node in self.world.nodes))
    @rule(who=WHO, call=st.none() | st.integers(0, 3), then=THEN)
    def cancel(self, who: int, call: int | None, then: float) -> None:
        nodes = [node for node in self.world.nodes if node.loop]
        nodes[who % len(nodes)].cancel(call)
        self._go_on(then)

    @rule(
        callers=st.lists(st.tuples(WHO, st.booleans()), min_size=1, max_size=2),
        traps=traps("retry_dead"),
        then=THEN,
    )
    def retry_dead(self, callers: list[tuple[int, bool]], traps: list[Trap], then: float) -> None:
        """Let operators retry the oldest dead task, or all dead tasks, at the same time."""
        oldest = self.world.oldest_dead_id()
        for who, retries_all in callers:
            node = self._node(who)
            node.spawn(node.retry, None if retries_all else oldest)
        self._go_on(then, traps)

    @rule(who=WHO)
    def inspect(self, who: int) -> None:
        node = self._node(who)
        self.world.settle()
        self.world.look()
        node.spawn(node.inspect)
        self.world.settle()

    @precondition(lambda self: not self.world.shifts and self.world.limits.high_water == 3)
    @rule(who=WHO)
    def fill(self, who: int) -> None:
        node = self._node(who)
        self.world.settle()
        node.spawn(node.fill)
        self.world.settle()

    # TIME AND FAULTS

    @rule(seconds=st.sampled_from([1.0, 3.0, 10.0]))
    def wait(self, seconds: float) -> None:
        self.world.let_pass(seconds)

    @rule(seconds=st.sampled_from([-10.0, 10.0, -2.0, 2.0]), then=THEN)
    def set_clock(self, seconds: float, then: float) -> None:
        self.world.set_clock(seconds)
        self._go_on(then)

    @rule(who=WHO, fault=st.sampled_from(FAULTS), seconds=SECONDS, then=THEN)
    def strike(self, who: int, fault: str, seconds: float, then: float) -> None:
        if self.allows(fault):
            self.world.strike(fault, self._node(who), seconds)
            self._go_on(then)

    # THE END

    def teardown(self) -> None:
        if not hasattr(self, "world"):
            return
        try:
            if sys.exception() is self._earlier_error:
                self._drain()
                self._close_all()
                self._judge()
        finally:
            if sys.exception() is not self._earlier_error and currently_in_test_context():
                note("\n".join(map(repr, self.world.history)))
            self.world.close()

    def _drain(self) -> None:
        """Keep a worker running until nothing is left to do. Start one if none is running."""
        world, scheduler = self.world, self.world.scheduler
        world.let_pass(1.0)
        world.traps.clear()
        if scheduler.clock_error < world.highest_clock_error:
            world.set_clock(world.highest_clock_error - scheduler.clock_error)
        began = since = max(scheduler.now, world.trouble_ends_at)
        began += 0 if world.storage.is_shared else 3.0  # A process may have a second copy.
        while scheduler.now < began or world.promises.stored or world.has_callers():
            busy_until = max(world.promises.last_work_at, world.promises.last_retry_due_at)
            if scheduler.now > max(since, busy_until) + QUIET_S:
                break
            assert scheduler.now < began + 600, "the work never ends"
            for node in () if world.storage.is_shared else world.nodes:
                if node.shift is None and not node.is_closing and not node.calls_under_way:
                    node.spawn(node.close)  # A process keeps its tasks until it ends.
                    since = max(since, scheduler.now)
            # Starting a process may kill another. That must not interrupt a run, because some tasks
            # cannot count their crashes.
            would_kill = world.storage.is_for_one_process and any(it.runs for it in world.shifts)
            if not would_kill and all(it.until_idle or it.is_stopping() for it in world.shifts):
                node, since = self._new_node(self.is_async), max(since, scheduler.now)
                node.spawn(node.run, False)
            world.let_pass(1.0)
        world.record(events.Drained())

    def _close_all(self) -> None:
        world = self.world
        for node in world.nodes:
            node.spawn(node.close)
        world.let_pass(2 * DURATIONS["hang"])
        left = [it.name for it in world.scheduler.threads[1:]]
        assert set(left) <= {"loop"}, f"these threads are left after close: {left}"
        assert all(node.calls_under_way == 0 for node in world.nodes), "a call never returns"

    def _judge(self) -> None:
        """Check that no task is left in the store, and that the specification allows
        the history.
        """
        world = self.world
        stored = {world.labels[task_id] for task_id in world.storage.ids()}
        for dead in world.storage.dead_tasks():
            world.promises.check_dead(dead)
        world.record(events.Seen(world.dead_labels(), stored))
        rules = events.Rules(world.storage.is_shared, max(2, world.limits.crashes_max))
        judge(world.history, rules)
        assert not stored, f"{stored} are stuck in the store"

    def _go_on(self, then: float, traps: Sequence[Trap] = ()) -> None:
        """Set the traps, and let the threads run for as long as `then` says."""
        for trap in traps:
            is_inside = "inside" in trap.seam
            steps = self.world.storage.seams_in_a_call if is_inside else 2
            if self.allows(trap.fault):
                self.world.traps.append(replace(trap, skip=trap.skip % steps))
        if isinstance(then, int):
            self.world.take_steps(then)
        else:
            self.world.let_pass(then)
            self.world.settle()

    def allows(self, fault: str) -> bool:
        return self.world.storage.can_fail or fault in ("stall", "freeze", "stop")

    def _node(self, who: int) -> Node:
        nodes = [node for node in self.world.nodes if not node.is_closed]
        return nodes[who % len(nodes)] if nodes else self._new_node(self.is_async)

    def _new_node(
        self, is_async: bool, is_old_release: bool = False, parent: Node | None = None
    ) -> Node:
        """Start a process. If there are too many, kill one, and prefer one that runs no tasks."""
        world = self.world
        if world.storage.can_fail:
            most = 1 if world.storage.is_for_one_process else NODES_MAX
            if len(world.nodes) >= most:
                world.kill(min(world.nodes, key=lambda node: node.shift is not None))
        return world.start_node(is_async, is_old_release, parent)


def search(storage: str, examples: int, *, shrinks: bool = True, repeatable: bool = False) -> None:
    """Run the machine on one kind of store, and raise the failure that it finds."""
    run_state_machine_as_test(
        type("QueueMachine", (QueueMachine,), {"storage": storage}),
        settings=settings(
            max_examples=examples,
            stateful_step_count=12,
            deadline=None,
            phases=list(Phase)[:-1] if shrinks else [Phase.generate],
            derandomize=repeatable,
            report_multiple_bugs=False,
            suppress_health_check=list(HealthCheck),
        ),
    )


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    """Turn off logging, because formatting tracebacks would take most of the time.

    Also ignore the warning about a coroutine that was never awaited, because a killed process may
    leave one.
    """
    logging.disable()
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "coroutine .* was never awaited")
        yield
        gc.collect()
    logging.disable(logging.NOTSET)


@pytest.mark.parametrize("storage", STORAGES)
def test_random_histories(storage: str) -> None:
    search(storage, examples=200)
