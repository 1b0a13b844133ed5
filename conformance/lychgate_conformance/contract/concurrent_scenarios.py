"""The scenarios in which threads, or a parent and its forked child, use one open task store.

The suite cannot see in which order their calls take effect. A short scenario has so few calls that
the model can try every order, so its callers may list and claim. A long one goes on until a small
store compacts. Its callers keep to their own records, so that every order gives the same results.
The sizes of these records are random, because fixed ones seldom meet a compaction.

A child may have ended before its parent's call, so the model allows both to claim one task.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random

from lychgate_conformance.contract.capabilities import Capabilities
from lychgate_conformance.contract.flow import Flow
from lychgate_conformance.contract.scenario import (
    CHILD,
    ConcurrentScenario,
    Operations,
    Round,
    parse_operations,
)

_CYCLE = 7
"""One scenario in this many is long. The first cycle already calls every method."""
_TURNS = 6
"""The turns of a long scenario. In each of them, a caller stores about 20 kB."""
_READS = 12
"""A read is much quicker than a change, so its caller repeats it."""


def for_threads(
    capabilities: Capabilities, has_give_up: bool, rng: Random, number: int
) -> ConcurrentScenario:
    """Return a long scenario, or a short one in which three threads write and one reads."""
    if number % _CYCLE == 0:
        rounds = []
        for turn in range(_TURNS):
            plans = [_own_work(capabilities, has_give_up, key, turn, rng) for key in "abcd"]
            rounds.append(Round(plans, after=parse_operations("pending")))
        return _long(capabilities, "", rounds, rng)

    changes = _changes(has_give_up)
    first = changes[number % len(changes)]  # Thus even a few runs make every change.
    chosen = zip("abc", [first, *rng.choices(changes, k=2)], strict=True)
    writers = [_writer(capabilities, change.format(key), rng) for key, change in chosen]
    return _short(capabilities, [*writers, _reader(capabilities, number)], rng)


def for_forks(
    capabilities: Capabilities, has_give_up: bool, rng: Random, number: int
) -> ConcurrentScenario:
    """Return a long scenario, or a short one in which the child reads or claims, and closes."""
    parent: Operations = ()
    child: Operations = ()
    if number % _CYCLE == 0:
        for turn in range(_TURNS):
            parent += _own_work(capabilities, has_give_up, "a", turn, rng)
            child += _own_work(capabilities, has_give_up, "b", turn, rng)
        if number % 2 or not capabilities.survives_process_kill:  # A child runs no exit handler.
            child += parse_operations("close")
        return _long(capabilities, "task dead:before", [Round([parent, _in_child(child)])], rng)

    changes = _changes(has_give_up)
    parent = _writer(capabilities, changes[number % len(changes)].format("a"), rng)
    if capabilities.claims and number % 2:
        # A child holds none of its parent's tasks, so it claims its own.
        outcomes = _outcomes(has_give_up)
        rng.shuffle(outcomes)
        child = parse_operations(f"pending {' '.join(outcomes)}".format(*"defg"))
        for key in "bc":  # The parent must stay busy for as long as its child.
            parent += _writer(capabilities, rng.choice(changes).format(key), rng)
    else:
        child = _reader(capabilities, number)
    return _short(capabilities, [parent, _in_child(child + parse_operations("close"))], rng)


def for_plain_queue(
    capabilities: Capabilities, callers: list[int], rng: Random, number: int
) -> ConcurrentScenario:
    """Return a scenario in which each of these workers pushes and pops. Threads are worker 1.

    A long one begins with an item for each pop, so that no result depends on a concurrent push.
    """
    is_long = number % _CYCLE == 0
    pairs = 2 * _TURNS if is_long else 1

    plans = []
    for worker in callers:
        words = [f"task:w*{rng.randint(0, 10_000)}" for _ in range(pairs)] + ["done"] * pairs
        rng.shuffle(words)
        if worker == CHILD:  # A child runs no exit handler.
            words.append("close")
        plans.append(parse_operations(" ".join(f"{worker}/{word}" for word in words)))

    if is_long:
        return _long(capabilities, "task:a*5000 " * pairs * len(callers), [Round(plans)], rng)

    garbage = "task:p*10000 done " * rng.randrange(12)
    backlog = "task:a*3000 " * rng.randrange(6)
    return ConcurrentScenario(parse_operations(garbage + backlog), [Round(plans)])


def _in_child(operations: Operations) -> Operations:
    return tuple(replace(operation, worker=CHILD) for operation in operations)


def _long(
    capabilities: Capabilities, before: str, rounds: list[Round], rng: Random
) -> ConcurrentScenario:
    """Return a scenario that ends without `close`, which might restore lost records from memory."""
    after = parse_operations("list pending exit" if capabilities.survives_restart else "")
    rounds = [*rounds[:-1], rounds[-1]._replace(after=after)]
    return ConcurrentScenario(parse_operations(before), rounds, _options(rng), is_independent=True)


def _own_work(
    capabilities: Capabilities, has_give_up: bool, key: str, turn: int, rng: Random
) -> Operations:
    """Return one caller's operations in a turn. It retries and removes tasks of the last turn.

    Their order and sizes vary, because a compaction would otherwise always meet the same calls.
    """
    size = rng.randint(5000, 10_000)
    parts = [f"done:{name}{key} task:{name}{key}*{size}" for name in "st"]
    parts += [f"task:r{key}", f"dead:{key}{turn}", f"dead:{key}*{size} drop:{key}", "tick", "sync"]
    if capabilities.passive_reads:
        parts.append(f"find:{key}0")
    if has_give_up and capabilities.caller_ids and not capabilities.claims:
        parts.append(f"task:g{key}{turn} handoff:g{key}{turn}")  # This needs no earlier result.
    rng.shuffle(parts)

    # The first task stays, and has an id that the store has chosen.
    return parse_operations(f"task {' '.join(parts)}")


def _short(capabilities: Capabilities, plans: list[Operations], rng: Random) -> ConcurrentScenario:
    """Return a scenario whose worker holds `a` to `c`, while `d` to `g` are new and `z` is dead."""
    before = "task:a task:b task:c task:z pending dead:z task:d task:e task:f task:g"
    if capabilities.claims and capabilities.multi_process:  # Worker 4 is left for a sweep.
        before = f"4/task:h 4/pending wait tick {before} wait"

    # With luck, this garbage brings a store so near to a compaction that the plans start it.
    garbage = rng.choice(["task:p*10000 claim done:p ", "dead:p*10000 drop:p "]) * rng.randrange(12)
    operations = Flow(capabilities).operations(garbage) + parse_operations(before)
    return ConcurrentScenario(operations, [Round(plans)], _options(rng))


def _options(rng: Random) -> dict[str, int]:
    return {"fsync_frequency": rng.choice([0, 3600])}


def _reader(capabilities: Capabilities, number: int) -> Operations:
    """Return a plan that repeats one read. It is empty if the store's reads change it."""
    if not capabilities.passive_reads:
        return ()
    reads = parse_operations("pending list find:z")
    return (reads[number % _CYCLE % len(reads)],) * _READS


def _writer(capabilities: Capabilities, change: str, rng: Random) -> Operations:
    """Return a plan that changes only one record, so that a list need not be a snapshot."""
    other = rng.choice(["tick", "sync", "pending"] if capabilities.claims else ["tick", "sync"])
    return parse_operations(rng.choice([f"{change} {other}", f"{other} {change}"]))


def _changes(has_give_up: bool) -> list[str]:
    return ["task*10000", "drop:z", *_outcomes(has_give_up)]


def _outcomes(has_give_up: bool) -> list[str]:
    """Return all that a worker can do with a task that it holds, whose key replaces the `{}`."""
    outcomes = ["task:{}*10000", "done:{}", "dead:{}*10000"]
    if has_give_up:
        outcomes.append("handoff:{}")
    return outcomes
