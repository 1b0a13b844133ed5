"""Short, fixed scenarios of the queue, which run many times, each time with one fault.

A random history seldom has a fault at the one step where it matters. A *story* is therefore a fixed
sequence of the rules of machine.py. It first runs without a fault, to list the seams that it
passes. Each later run has another schedule and a fault at one of these injection points. The
same checks apply as in machine.py.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import cycle, islice
from random import Random
from typing import NamedTuple

from lychgate.queue.policy import Limits
from model_tests.derived.queue.machine import FAULTS, QueueMachine
from model_tests.derived.queue.support.inputs import DAMAGE, ERRORS, REFUSED, WRITE_ONCE, Work
from model_tests.derived.queue.support.producer import EnqueueOptions
from model_tests.derived.queue.support.storages import LEASE_S
from model_tests.derived.queue.support.world import Settings, Trap

Story = Callable[[QueueMachine], None]


class Setup(NamedTuple):
    """A story, the limits of its queue, and how many workers run when it begins."""

    story: Story
    limits: Limits
    workers: int


STORIES: dict[str, Setup] = {}


def story(workers: int, limits: Limits) -> Callable[[Story], Story]:
    """Register a story that begins with this many running workers and with these limits."""

    def declare(function: Story) -> Story:
        STORIES[function.__name__] = Setup(function, limits, workers)
        return function

    return declare


DURATIONS = {"short": (0.1, 0.4), "long": (2.0, 4.0), "hang": (12.0, 20.0)}


def step_of(machine: QueueMachine, name: str) -> str | float:
    """Return the step of a task's script with this name. A duration is drawn anew each time."""
    return machine.world.scheduler.random.uniform(*DURATIONS[name]) if name in DURATIONS else name


def enqueue(machine: QueueMachine, steps: str, run_for: float, delay: float | None = None) -> None:
    """Enqueue one task for each name in `steps`. Every run of that task takes that step."""
    works = [Work((step_of(machine, name),)) for name in steps.split()]
    machine.enqueue([0], works, draw_options(machine, delay), [], run_for)


def draw_options(
    machine: QueueMachine, delay: float | None = None, key: str | None = None
) -> EnqueueOptions:
    """Return options with this delay and this key, for a way to enqueue that varies."""
    random = machine.world.scheduler.random
    has_transactions = machine.storage == "sqlite"
    commits = True if has_transactions and random.random() < 0.2 else None
    delay_form = random.randrange(4)
    is_batch = random.random() < 0.8
    return EnqueueOptions(delay, delay_form, key, commits, is_batch)


@story(2, Limits(concurrency=1))
def two_workers(machine: QueueMachine) -> None:
    machine.enqueue(
        [0],
        [Work(("fail", step_of(machine, "hang"))), Work((step_of(machine, "short"),))],
        EnqueueOptions(),
        [],
        4.0,
    )


@story(2, Limits(concurrency=1))
def every_outcome(machine: QueueMachine) -> None:
    machine.enqueue([0], [Work(("fail", "fail", "succeed")), Work()], EnqueueOptions(), [], 3.0)


@story(1, Limits(concurrency=3))
def one_worker(machine: QueueMachine) -> None:
    machine.wait(0.1)
    enqueue(machine, "short short fail cancel", 0.3)
    enqueue(machine, "succeed", 3.0, delay=2.0)
    machine.inspect(0)


@story(1, Limits(concurrency=3, grace=1.0))
def stop_after_the_grace(machine: QueueMachine) -> None:
    enqueue(machine, "long short", 0.1)
    machine.stop(0, False, [], 10.0)


@story(1, Limits(concurrency=2, grace=5.0))
def stop_within_the_grace(machine: QueueMachine) -> None:
    enqueue(machine, "short long succeed", 0.1)
    machine.stop(0, True, [], 10.0)


@story(1, Limits(concurrency=3, grace=5.0))
def cancellation(machine: QueueMachine) -> None:
    enqueue(machine, "long", 0.3)
    if machine.is_async and any(node.loop for node in machine.world.nodes):
        machine.cancel(0, 0, 4.0)


@story(1, Limits(concurrency=2, grace=5.0))
def loop_that_ends(machine: QueueMachine) -> None:
    """Cancel every asyncio task, and do so again while the worker stops."""
    enqueue(machine, "long succeed", 0.3)
    for run_for in (machine.world.scheduler.random.randrange(40), 4.0):
        if any(node.loop for node in machine.world.nodes):
            machine.cancel(0, None, run_for)


@story(1, Limits(concurrency=2, grace=0.5))
def time_limit(machine: QueueMachine) -> None:
    enqueue(machine, "hang long succeed", 16.0)


@story(1, Limits(concurrency=2, store_timeout=2.0, grace=1.0))
def long_outage(machine: QueueMachine) -> None:
    enqueue(machine, "short long", 0.1)
    machine.strike(0, "outage", 10.0, 12.0)


@story(1, Limits(concurrency=3, max_crashes=2))
def killer(machine: QueueMachine) -> None:
    enqueue(machine, "kill long", 1.0)
    for _ in range(2):
        machine.start_process(machine.is_async, False, True, 0.1)
        for _ in range(4):
            enqueue(machine, "short", 0.9)


@story(1, Limits(concurrency=2))
def operators(machine: QueueMachine) -> None:
    machine.enqueue(
        [0], [Work(("fail", "fail", step_of(machine, "short")))], EnqueueOptions(), [], 4.0
    )
    machine.retry_dead([(0, False), (0, True)], [], 4.0)


@story(1, Limits(concurrency=2))
def power_cut_after_a_retry(machine: QueueMachine) -> None:
    machine.enqueue(
        [0], [Work(("fail", "fail", step_of(machine, "short")))], EnqueueOptions(), [], 4.0
    )
    machine.retry_dead([(0, False)], [], 0.0)
    machine.strike(0, "power cut", 0.0, 0.0)


@story(0, Limits(concurrency=2))
def producer_worker_producer(machine: QueueMachine) -> None:
    enqueue(machine, "short enqueue", 0.1)
    enqueue(machine, "succeed", 0, delay=2.0)
    machine.run(0, True, [], 0)
    enqueue(machine, "succeed", 1.0)
    machine.run(0, True, [], 0.6)
    if not machine.world.storage.is_for_one_process:
        machine.start_process(False, False, True, 4.0)


@story(0, Limits(concurrency=1))
def lone_producer(machine: QueueMachine) -> None:
    enqueue(machine, "succeed", 0)
    machine.wait(0.5)  # The next enqueue coincides with the tick that fsyncs the first task.
    enqueue(machine, "succeed", 6.0)
    enqueue(machine, "succeed", 3.0)


@story(0, Limits(concurrency=1))
def enqueue_at_the_start(machine: QueueMachine) -> None:
    for _ in range(3):
        enqueue(machine, "succeed", 0)
    machine.run(0, False, [], 3.0)


@story(0, Limits(concurrency=1, high_water=2, enqueue_timeout=2.0))
def back_pressure(machine: QueueMachine) -> None:
    enqueue(machine, "succeed", 0.0, delay=6.0)
    enqueue(machine, "enqueue", 0.0)
    machine.reach_high_water(0)
    machine.wait(3.0)
    machine.run(0, False, [], 4.0)
    enqueue(machine, "succeed", 3.0)


@story(1, Limits(concurrency=2))
def keys(machine: QueueMachine) -> None:
    long = [Work((step_of(machine, "long"),))]
    for works, delay, run_for in ((long, None, 1.0), (long, None, 1.0), ([Work()], 0.3, 0)):
        machine.enqueue([0, 1], works, draw_options(machine, delay, "key"), [], run_for)


@story(0, Limits(concurrency=1, unloadable_timeout=4.0))
def old_release(machine: QueueMachine) -> None:
    machine.enqueue([0], [Work(name="new")], EnqueueOptions(), [], 1.0)
    machine.start_process(False, True, True, 10.0)
    machine.retry_dead([(1, False), (1, True)], [], 1.0)


@story(1, Limits(concurrency=1))
def clock_jumps(machine: QueueMachine) -> None:
    machine.wait(0.1)
    enqueue(machine, "succeed", 1.0, delay=6.0)
    machine.set_clock(-10.0, 9.0)
    enqueue(machine, "succeed", 1.0, delay=6.0)
    machine.set_clock(10.0, 4.0)


@story(1, Limits(concurrency=3))
def retry_policies(machine: QueueMachine) -> None:
    steps = machine.world.scheduler.random.sample(sorted(ERRORS), 2)
    machine.enqueue(
        [0], [Work((step, step, "succeed"), "class") for step in steps], EnqueueOptions(), [], 2.0
    )


@story(1, Limits(concurrency=1))
def crashes_between_failures(machine: QueueMachine) -> None:
    machine.enqueue([0], [Work(("kill", "fail", "succeed"), "class")], EnqueueOptions(), [], 1.0)
    machine.start_process(machine.is_async, False, True, 1.0)


@story(1, Limits(concurrency=2, unloadable_timeout=1.0))
def bad_values(machine: QueueMachine) -> None:
    random = machine.world.scheduler.random
    machine.enqueue([0], [Work(value=random.choice(sorted(REFUSED)))], EnqueueOptions(), [], 0.0)
    works = [Work(value=value) for value in random.sample(sorted(DAMAGE), 3)]
    works += [Work((step,), value=WRITE_ONCE) for step in ("succeed", "fail")]
    machine.enqueue([0], [*works, Work(("fail for good", "succeed"))], EnqueueOptions(), [], 3.0)
    machine.retry_dead([(0, False), (0, True)], [], 1.0)


@story(1, Limits(concurrency=2))
def second_copy(machine: QueueMachine) -> None:
    """On disk, two processes that retry one dead task may each store its successor."""
    machine.enqueue(
        [0],
        [Work(("fail for good", step_of(machine, "long"), "succeed"))],
        EnqueueOptions(),
        [],
        1.0,
    )
    if not machine.world.storage.is_for_one_process:
        machine.start_process(False, False, False, 0.0)
    machine.retry_dead([(0, False), (1, False)], [], 4.0)


@story(1, Limits(concurrency=2))
def fork(machine: QueueMachine) -> None:
    enqueue(machine, "long", 0.3)
    if not machine.world.storage.is_for_one_process:
        machine.fork(0, [Work()], False, 2.0)
        machine.fork(0, [], True, 2.0)


def run_story(name: str, storage: str, random: Random, traps: list[Trap]) -> list[str]:
    """Run a story once, and return the seams that it has passed."""
    function, limits, workers = STORIES[name]
    machine = type("QueueMachine", (QueueMachine,), {"storage": storage})()
    try:
        settings = Settings(
            limits,
            fsync_frequency=random.choice([0.0, random.uniform(0, 2)]),
            time_limit=random.uniform(5, 11),
            seed=random.randrange(2**16),
            switching=random.uniform(0.1, 1),
            is_async=random.random() < 0.5,
            repeats_calls=random.random() < 0.5,
        )
        machine.begin(settings, workers, [], [])
        machine.world.traps += [trap for trap in traps if machine.allows(trap.fault)]
        function(machine)
        return list(machine.world.seams_passed)
    finally:
        machine.teardown()


def sweep(name: str, storage: str, times: int, seed: int = 0) -> None:
    """Run a story many times, with a fault at each kind of injection point in turn."""
    random = Random(f"{name} {storage} {seed}")
    seams = run_story(name, storage, random, [])
    kinds = random.sample(sorted(set(seams)), len(set(seams)))

    for run, seam in enumerate(islice(cycle(kinds), times)):
        fault = random.choice(["error", "error", "error", "stall", "stall", *FAULTS])
        skip = random.randrange(seams.count(seam))
        trap = Trap(seam, skip, fault, seconds=random.uniform(0, 3 * LEASE_S))
        try:
            run_story(name, storage, random, [trap])
        except AssertionError as failure:
            failure.add_note(f"This is run {run} of {name} on {storage}, with {trap}.")
            raise
