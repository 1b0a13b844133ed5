"""The workloads of a task store, each of which makes it grow in another way until it compacts.

They are written in the words of `flow`. A worker claims before it adds, so at each call of a store
that claims, one task is free and others are held.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from itertools import count, cycle

from lychgate_conformance.contract.capabilities import Capabilities
from lychgate_conformance.contract.flow import Flow
from lychgate_conformance.contract.scenario import Operation, Workload, parse_operations
from lychgate_conformance.contract.variants import Variants

_CLAIM = Operation(1, "claim")
_FIFO_LENGTH = 3
_TIDE_MAX = 64
_TIDE_SIZES = (300, 0, 1500, 100, 700)
_CHANGES_BETWEEN_UPKEEPS = 4
"""A power cut may keep any subset of the changes since the last `sync`, so they must be few."""


def workloads(
    capabilities: Capabilities, has_give_up: bool, size: int, variants: Variants
) -> Mapping[str, Workload]:
    """Return a workload for each thing that a store may count before it compacts.

    That is the bytes of tasks, the bytes of dead tasks, or the calls. A store may also compact
    only when it is opened or closed, or drop a segment only when none of its records is left.
    A queue may wait until it is empty. The largest records have `size` bytes.

    Some stores compact only while no task is due, so only `backlog` has old tasks that are.
    """
    flow = Flow(capabilities)
    other = "2/" if capabilities.multi_process else ""  # This prefix gives a call to worker 2.
    upkeep = "sync tick" if capabilities.fsync_policy == "batched" else "tick"
    if capabilities.claims:  # A task without a due time may belong to its producer without a claim.
        variants = Variants("")

    # Such a store may have no other way to get a dead task.
    given_up = "task:k claim handoff:k" if has_give_up else ""
    rest = f"dead:a {other}dead:b"
    if capabilities.multi_process:  # A worker may take more care in its first append to a file.
        rest += " 2/task:c"
    if capabilities.claims:  # A compaction must keep the claim on `h`, and the delay of `l`.
        rest += f" task:h task:l {other}claim {other}later:l"
    old = f"{given_up} task:a {rest}"
    due = f"{given_up} task:a,publish_at=null task:b,publish_at=past {rest}"

    after = f"task:y {other}dead:y sync exit list pending task:z"
    # Unless it pops, this adds no task, because that one would stay and block the oldest segment.
    restart = (
        "task:y done done exit pending" if capabilities.is_plain_queue else "sync exit pending"
    )

    def workload(before: str, rounds: Callable[[], Iterator[Operation]], then: str) -> Workload:
        return Workload(
            before=flow.operations(before),
            operations=lambda: flow.fitted(rounds()),
            after=flow.operations(then),
            needs=frozenset(["remove_task", "pop"]),
        )

    by_name = {}
    if not capabilities.is_plain_queue:  # These keep old tasks while they remove newer ones.
        large_tasks = partial(_rounds, "task", size, upkeep, variants)
        dead = workload(old, partial(_rounds, "dead", size, upkeep, variants), after)
        by_name = {
            "backlog": workload(due, large_tasks, after),
            "tasks": workload(old, large_tasks, after),
            "dead": replace(dead, needs=dead.needs | {"add_dead_task", "remove_dead_tasks"}),
            "calls": workload(old, partial(_rounds, "task", 0, upkeep, variants), after),
        }
    by_name["fifo"] = workload(
        "", partial(_in_order, _FIFO_LENGTH, size, upkeep, variants), restart
    )

    if capabilities.is_queue:
        poll = "claim" if capabilities.claims else "done"
        # A producer stays idle meanwhile, so it may go on in a file that has been replaced.
        opens, adds = ("2/open", "2/task:v") if capabilities.multi_process else ("", "")
        tides = workload(opens, partial(_tides, poll, upkeep), f"{restart} {adds}")
        by_name["tides"] = replace(tides, is_sampled_apart=True)

    if capabilities.survives_restart and capabilities.is_queue:
        # A claim ends with its session, so each round finishes the one task that it has claimed.
        restarts = partial(_in_order, 1, size, "tick close open", variants)
        by_name["restarts"] = workload(old, restarts, restart)
    elif capabilities.survives_restart:
        restarts = partial(_rounds, "task", size, "tick close open list pending", variants)
        by_name["restarts"] = workload(f"task:a done:a dead:a drop:a {given_up}", restarts, after)
    return by_name


def _rounds(verb: str, size_max: int, upkeep: str, variants: Variants) -> Iterator[Operation]:
    """Yield rounds of calls for ever. Each adds a large record, and removes the one before it.

    Small records live for 3, 9 or 27 rounds, so files of every age hold live records, and removals
    of older ones. Few records live at a time, because an interrupted worker may have adopted any
    subset of them.

    `verb` adds the large records, and the operations in `upkeep` end each round. Only the large
    records take variants, so every third round ends with none of these tasks due.
    """
    remove = {"task": "done", "dead": "drop"}[verb]
    small_keys: dict[int, str] = {}  # This has the key of the live records of each lifetime.
    for number, size in enumerate(_growing_sizes(size_max), 1):
        yield _CLAIM

        # A small task and a small dead task replace those of the same lifetime.
        lifetime = _small_lifetime(number)
        if lifetime is not None:
            if lifetime in small_keys:
                old_key = small_keys[lifetime]
                yield from parse_operations(f"done:{old_key} drop:{old_key}")
            small_keys[lifetime] = f"s{number}"
            yield from parse_operations(f"dead:s{number} task:s{number}")

        yield variants.choose(Operation(1, verb, f"r{number}", size), turn=number)
        if number > 1:
            yield Operation(1, remove, f"r{number - 1}")

        yield from parse_operations(upkeep)


def _in_order(length: int, size_max: int, upkeep: str, variants: Variants) -> Iterator[Operation]:
    """Yield rounds of calls for ever. Each adds a task, and removes one that is `length` older."""
    for number, size in enumerate(_growing_sizes(size_max), 1):
        yield _CLAIM
        yield variants.choose(Operation(1, "task", f"r{number}", size), turn=number)
        if number > length:
            yield Operation(1, "done", f"r{number - length}")
        yield from parse_operations(upkeep)


def _tides(poll: str, upkeep: str) -> Iterator[Operation]:
    """Yield calls for ever, with which a backlog of small tasks rises ever higher, and falls again.

    Every third tide empties the queue, and `poll` then asks it for more. Every second one finishes
    the newest task first, if the queue lets its worker choose.
    """
    adds = (Operation(1, "task", f"r{n}", size) for n, size in zip(count(1), cycle(_TIDE_SIZES)))
    backlog: list[Operation] = []
    for tide in count(1):
        flood = [next(adds) for _ in range(min(8 * tide, _TIDE_MAX))]
        backlog += flood
        ebb_length = len(backlog) if tide % 3 == 0 else len(backlog) - _FIFO_LENGTH
        ebb = [Operation(1, "done", add.key) for add in backlog[:ebb_length]]
        backlog = backlog[ebb_length:]
        if tide % 2 == 0:
            ebb.reverse()

        claimed = len(flood) - 1 if backlog else len(flood)  # One of those that stay is free.
        calls = [*flood[:claimed], _CLAIM, *flood[claimed:], *ebb]
        for number, operation in enumerate(calls):
            if number % _CHANGES_BETWEEN_UPKEEPS == 0:
                yield from parse_operations(upkeep)
            yield operation

        yield from parse_operations(upkeep if backlog else f"{poll} {upkeep}")


def _growing_sizes(size_max: int) -> Iterator[int]:
    """Yield sizes in bytes. Each is an eighth of all earlier ones, so that their sum grows fast."""
    total = 0
    while True:
        size = min(size_max, max(4000, total // 8))
        total += size
        yield size


def _small_lifetime(round_number: int) -> int | None:
    """Return for how many rounds the small records of a round live, or None if it adds none."""
    # Each lifetime recurs at its own interval. The remainders keep two from meeting in one round.
    if round_number % 27 == 1:
        return 27
    if round_number % 9 == 2:
        return 9
    if round_number % 3 == 0:
        return 3
    return None
