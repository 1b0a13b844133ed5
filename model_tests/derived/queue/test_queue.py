"""Test the real queue under deterministic simulation, and let the specification judge the result.

Hypothesis chooses the calls, the thread schedule and the faults. These files do the rest:

    queue_storages.py  provides the stores: Disk on the simulated file system, SQLite, Memory, and
                       a backend with only the seven required methods. It also defines *faults*.
    queue_inputs.py    provides the retry policy, the errors of tasks, and bad values.
    queue_world.py     simulates the processes, and records the history that OneTask.tla judges.
    queue_watch.py     reports the steps of each thread of a worker to OneThread.tla.
    queue_checks.py    has ordinary checks of deadlines and counters, which TLA+ does not state.
                       The simulated processes also assert what their own calls return.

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
from operator import neg

import pytest
from hypothesis import currently_in_test_context, note
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    precondition,
    rule,
)

from derived.queue.support.checks import DRIFT_S
from derived.queue.support.inputs import DAMAGE, ERRORS, REFUSED, WRITE_ONCE
from derived.queue.support.storages import LEASE_S, STORAGES
from derived.queue.support.world import SECONDS_MAX, How, Node, Settings, Trap, Work, World
from harness import events
from harness.queue_history import judge
from harness.search import run_machine
from lychgate.queue.policy import Limits

NODES_MAX = 3
QUIET_S = 3 * LEASE_S  # Without a claim for this long, no task is left that could become due.


def seconds(least: float = 0, most: float = SECONDS_MAX) -> st.SearchStrategy[float]:
    """Generate tenths of a second, so that events still coincide. Short times come more often."""
    tenths, span = round(10 * least), round(10 * (most - least))
    shares = st.integers(0, span).flatmap(lambda longest: st.integers(longest // 2, longest))
    return shares.map(lambda share: (tenths + share) / 10)


def with_low_water(limits: Limits) -> st.SearchStrategy[Limits]:
    marks = st.sampled_from([None, *range(limits.high_water or 0)])
    return marks.map(lambda low_water: replace(limits, low_water=low_water))


LIMITS = st.builds(
    Limits,
    concurrency=st.integers(1, 3),
    high_water=st.none() | st.integers(2, 6),
    enqueue_timeout=seconds(0, 4),
    grace=seconds(0, 6),
    max_crashes=st.integers(1, 3),
    unloadable_timeout=seconds(0, 6),
    store_timeout=st.just(600.0) | seconds(0, 6),
).flatmap(with_low_water)
SETTINGS = st.builds(
    Settings,
    LIMITS,
    fsync_frequency=seconds(0, 2),
    time_limit=seconds(0.1),
    seed=st.integers(0, 2**16),
    switching=st.integers(1, 10).map(lambda tenths: tenths / 10),
    is_async=st.booleans(),
)
LAST_STEPS = st.sampled_from(["succeed", "fail"]) | seconds(0, 4)
STEPS = (
    LAST_STEPS | seconds() | st.sampled_from(["kill", "enqueue", "ignore cancellation", *ERRORS])
)
SCRIPTS = st.tuples(LAST_STEPS | st.just("kill")) | st.tuples(STEPS, LAST_STEPS)
NAMES = st.sampled_from(["coroutine"] * 3 + ["function", "class", "new"])
VALUES = st.sampled_from(["sound"] * 60 + [WRITE_ONCE] * 4 + [*DAMAGE, *REFUSED])
WORKS = st.lists(st.builds(Work, SCRIPTS, NAMES, VALUES), min_size=1, max_size=4)
HOW = st.builds(
    How,
    delay=st.none() | seconds(0, 8),
    delay_form=st.integers(0, 3),
    key=st.sampled_from([None, None, None, "a", "a", "b"]),
    commits=st.sampled_from([None, None, None, None, True, True, False]),
    is_batch=st.booleans(),
)
FAULTS = ["freeze", "kill", "stop", "outage", "power cut"]
WHO = FEW = st.integers(0, NODES_MAX - 1)

THEN = seconds(0, 5) | st.integers(0, 40)
"""A float lets that many seconds pass. An integer lets the threads take only that many steps."""


def traps(*calls: str) -> st.SearchStrategy[list[Trap]]:
    """Generate traps that inject a fault before, inside or after one of these calls of
    the store.
    """
    seams = [f"{at} {call}" for call in calls for at in ("after", "before", "inside", "inside")]
    faults = st.sampled_from(["error", "error", "stall", *FAULTS])
    trap = st.builds(Trap, st.sampled_from(seams), st.integers(0, 23), faults, seconds())
    return st.lists(trap, max_size=2)


WORK_TRAPS = traps("finish", "finish", "claim", "claim", "put", "heartbeat", "update")


class QueueMachine(RuleBasedStateMachine):
    """Each rule is a call of the application or a fault. `teardown` judges the history."""

    storage = "memory"
    world: World

    @initialize(settings=SETTINGS, workers=FEW, works=WORKS, traps=WORK_TRAPS, producers=FEW)
    def begin(
        self,
        settings: Settings,
        workers: int,
        works: list[Work],
        traps: list[Trap],
        producers: int = 0,
    ) -> None:
        """Start workers, and processes that only enqueue. Without those, a worker enqueues."""
        # `teardown` skips its checks after a failure, but only if this example has raised it.
        self._earlier_error = sys.exception()
        gc.collect(1)  # This frees the last example, as the fixture `quiet` explains.
        self.world, self.is_async = World(self.storage, settings), settings.is_async
        for _ in range(workers):
            node = self._new_node(self.is_async)
            node.spawn(node.run, False)
        nodes = [self._new_node(self.is_async) for _ in range(producers)]
        callers = [self.world.nodes.index(it) for it in nodes if it in self.world.nodes]
        if works:
            self.enqueue(callers or [0], works, How(), traps, 0)

    # THE APPLICATION

    @rule(is_async=st.booleans(), is_old_release=st.booleans(), runs=st.booleans(), then=THEN)
    def start_process(self, is_async: bool, is_old_release: bool, runs: bool, then: float) -> None:
        node = self._new_node(is_async, is_old_release)
        if runs:
            node.spawn(node.run, False)
        self._go_on(then)

    @precondition(lambda self: not self.world.storage.is_for_one_process)
    @rule(who=WHO, works=st.just([]) | WORKS, runs=st.booleans(), then=THEN)
    def fork(self, who: int, works: list[Work], runs: bool, then: float) -> None:
        parent = self._node(who)
        child = self._new_node(parent.loop is not None, not parent.knows("new"), parent)
        if works:
            child.spawn(child.enqueue, works, How())
        if runs:
            child.spawn(child.run, False)
        self._go_on(then)

    @rule(
        callers=st.lists(WHO, min_size=1, max_size=2),
        works=WORKS,
        how=HOW,
        traps=WORK_TRAPS,
        then=THEN,
    )
    def enqueue(
        self, callers: list[int], works: list[Work], how: How, traps: list[Trap], then: float
    ) -> None:
        """Let one or two processes enqueue at the same time, in any way and with any options."""
        for who in callers:
            node = self._node(who)
            node.spawn(node.enqueue, works, how)
        self._go_on(then, traps)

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

    # Hypothesis shrinks each step towards the rule with the fewest arguments and the first name. It
    # can only delete such a step if that rule has no precondition, so `inspect` must come first.
    @precondition(lambda self: not self.world.shifts and self.world.limits.high_water)
    @rule(who=WHO)
    def reach_high_water(self, who: int) -> None:
        node = self._node(who)
        self.world.settle()
        node.spawn(node.fill)
        self.world.settle()

    # TIME AND FAULTS

    @rule(seconds=seconds(0, 10))
    def wait(self, seconds: float) -> None:
        self.world.let_pass(seconds)

    @rule(seconds=seconds() | seconds().map(neg), then=THEN)
    def set_clock(self, seconds: float, then: float) -> None:
        self.world.set_clock(seconds)
        self._go_on(then)

    @rule(who=WHO, fault=st.sampled_from(FAULTS), seconds=seconds(), then=THEN)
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
                self._end_faults()
                self._drain()
                self._close_all()
                self._judge()
                self.world.checks.check_retention()
        finally:
            if sys.exception() is not self._earlier_error and currently_in_test_context():
                note("\n".join(map(repr, self.world.history)))
            self.world.close()

    def _end_faults(self) -> None:
        """Leave the processes alone until all deadlines have passed that the faults had suspended.

        A close or a new worker would do what a process has forgotten, and so hide that bug.
        """
        world = self.world
        world.let_pass(1.0)
        world.traps.clear()
        if not world.checks.is_undisturbed():
            recovered_at = max(world.steady_at, world.trouble_ends_at)
            longest_s = max(world.fsync_frequency, 3 * world.poll_s + DRIFT_S)
            world.let_pass(max(0.0, recovered_at + longest_s - world.scheduler.now))
            world.let_pass(0.1)  # The deadlines are checked before time moves.

    def _drain(self) -> None:
        """Keep a worker running until nothing is left to do. Start one if none is running."""
        world, scheduler = self.world, self.world.scheduler
        if scheduler.clock_error < world.highest_clock_error:
            world.set_clock(world.highest_clock_error - scheduler.clock_error)
        began = since = max(scheduler.now, world.trouble_ends_at)
        began += 0 if world.storage.is_shared else 3.0  # A process may have a second copy.
        while scheduler.now < began or world.checks.stored or world.has_callers():
            if world.has_callers():  # Its process may keep tasks until the call has returned.
                since = max(since, scheduler.now)
            busy_until = max(world.checks.last_work_at, world.checks.last_retry_due_at)
            if scheduler.now > max(since, busy_until) + QUIET_S:
                break
            enough = 600 + 2 * SECONDS_MAX * len(world.tasks)
            assert scheduler.now < began + enough, "the work never ends"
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
        world.let_pass(2 * SECONDS_MAX)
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
            world.checks.check_dead(dead)
        world.record(events.Seen(world.dead_labels(), stored))
        rules = events.Rules(world.storage.is_shared, world.limits.max_crashes)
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
    machine = type("QueueMachine", (QueueMachine,), {"storage": storage})
    run_machine(
        machine,
        f"queue_on_{storage}",
        examples=examples,
        steps=12,
        shrinks=shrinks,
        repeatable=repeatable,
    )


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    """Turn off logging, because formatting tracebacks would take most of the time.

    Also ignore the warning about a coroutine that was never awaited, because a killed process may
    leave one. Python cannot even issue that warning while it constructs a named tuple, so the
    garbage collector runs only between two examples.
    """
    logging.disable()
    gc.disable()
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "coroutine .* was never awaited")
        yield
        gc.collect()
    gc.enable()
    logging.disable(logging.NOTSET)


@pytest.mark.parametrize("storage", STORAGES)
@pytest.mark.parametrize("examples", [100, pytest.param(1000, marks=pytest.mark.slow)])
def test_random_histories(storage: str, examples: int) -> None:
    search(storage, examples)
