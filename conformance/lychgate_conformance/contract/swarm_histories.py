"""The actions and arguments from which the `swarm` draws a history, for each sort of store.

Where a model cannot tell what a call has done, it must keep every possibility. A history avoids
having many such calls in a row, because it would be too hard to check.
"""

from __future__ import annotations

import string
from collections.abc import Iterator
from random import Random

from lychgate_conformance.contract import swarm
from lychgate_conformance.contract.capabilities import Capabilities
from lychgate_conformance.contract.claims import STEP_S
from lychgate_conformance.contract.flow import Flow
from lychgate_conformance.contract.scenario import (
    HELD,
    NEWEST,
    OLDEST,
    Operation,
    Operations,
    Scenario,
    parse_operations,
)
from lychgate_conformance.contract.values import AFTER_KEY, HOUR_MS

_LENGTHS = (100, 200, 400)
_LONG = 2500
"""The length of one history in 20, so that a counter gets a fourth digit, or a log many files."""
_FEW_KEYS = 4
"""Only with so few ids does a history make calls that a store may ignore."""
_LIVE_BYTES_MAX = 50_000
"""With many ids or calls the records are small, because each read returns them all."""

_DAY_S = 86_400

_DUE_TIMES = ("", ",publish_at=null", ",publish_at=past")
_DEAD_TASKS = ("dead:{key}*{size}", "drop:{key}", "find:{key}", "list")


def of_task_store(capabilities: Capabilities, has_give_up: bool, rng: Random) -> Scenario:
    """Draw a history for a store whose `pending_tasks` claims nothing."""
    length = _length(rng)
    keys = _keys(rng.choice((1, 2, 3, 4, 8, 20, 100)))
    every_task_done = " ".join(f"done:{key}" for key in keys)
    usual = ["task:{key}*{size}{due}", "done:{key}"]
    if rng.random() < 1 / 5:  # The store serves as a queue.
        usual = ["task:new*{size}{due}", "done:next", "task:new*{size}{due} done:next"]
    others = [
        "task:{key},task={value}{due}",
        "task:{key},task={value}{due} pending",
        "task:{key}*{size}{due} done:{key}",
        every_task_done,
        "task",
        "done",
        "pending",
        *_DEAD_TASKS,
        "dead:{key}*{size} find:{key}",
        "drop:" + "+".join(keys),
        "{upkeep}",
    ]
    if has_give_up and len(keys) <= _FEW_KEYS:
        others.append("handoff:held list")  # The read shows which outcome each call has had.

    arguments: swarm.Arguments = {
        "worker": _workers(rng, capabilities, (1, 2, 2, 3)),
        "key": keys,
        "size": swarm.sizes(rng, _largest_size(len(keys), length)),
        "value": swarm.some(rng, ("0", "paragraph")),
        "due": swarm.some(rng, _DUE_TIMES),
        "upkeep": ("tick", "sync"),
    }
    drawn = swarm.history(rng, usual, others, arguments, length)
    operations = tuple(Flow(capabilities).in_order(drawn, backlog_max=len(keys)))
    if capabilities.pending_scope == "owned_all":
        operations = tuple(_reading_first(operations))

    options = rng.choice(({}, {}, {"fsync_frequency": 3600}))
    return Scenario(operations, options=options, is_of_swarm=True)


def of_plain_queue(capabilities: Capabilities, rng: Random) -> Scenario:
    """Draw a history in which a plain queue fills and drains, and is popped while it is empty."""
    length = _length(rng)
    backlog_max = rng.choice((2, 8, 20, 50, 120))
    push = "task:new*{size} "
    pop = "done:next "
    usual = [push, pop, push + pop, push * (backlog_max // 2)]
    others = [push * 4, pop * 4, pop * (backlog_max // 2), "pending"]
    drain = pop * backlog_max + "done"
    others += [drain, f"{drain} close"]

    arguments: swarm.Arguments = {
        "worker": _workers(rng, capabilities, (1, 2, 2, 3)),
        "size": swarm.sizes(rng, _largest_size(backlog_max // 4 + 1, length)),
    }
    drawn = swarm.history(rng, usual, others, arguments, length)

    # Only a pop shows what the queue has in its memory, so every second history ends with a drain.
    drawn += parse_operations(rng.choice(("", drain)))
    return Scenario(tuple(Flow(capabilities).in_order(drawn, backlog_max)), is_of_swarm=True)


def _reading_first(operations: Operations) -> Iterator[Operation]:
    """Let each worker begin its sessions with `pending`, which shows what it has adopted."""
    is_open: set[int] = set()
    for operation in operations:
        worker = operation.worker
        if worker not in is_open:
            yield Operation(worker, "pending")
        yield operation

        is_open.add(worker)
        if operation.verb in ("close", "kill"):
            is_open.remove(worker)


def of_claiming_store(capabilities: Capabilities, has_give_up: bool, rng: Random) -> Scenario:
    """Draw a history for a store whose workers claim their tasks, and finish most of them."""
    flow = Flow(capabilities)
    length = rng.choice(_LENGTHS) * 2 // 5  # Such a store is often a server, whose calls are slow.
    keys = _keys(rng.choice((1, 2, 3, 4, 4, 12, 30, 60)))
    workers = _workers(rng, capabilities, (1, 2, 2, 3, 3))

    # Either the ids recur, or each task is new, and the backlog has as many as there are keys.
    reuses_ids = capabilities.caller_ids and rng.random() < 2 / 3
    key = "{key}" if reuses_ids else "new"
    add = f"task:{key}*{{size}}"
    usual = [add, "tick pending done:held", f"{add} pending done:{{which}}"]
    others = [
        "tick pending {outcome}:held",
        "pending {outcome}:{which}",
        f"{add} pending",
        f"later:{key}",
        " ".join(f"task:{each if reuses_ids else key}" for each in keys[:20]),
        "pending",
        "tick",
        "pending {other}/pending {other}/pending",
        "close {other}/pending",
        "tick pending",
        *_DEAD_TASKS,
    ]

    outcomes = ["task", "later", "done", "dead"]
    all_finish = " ".join(f"{worker}/done:held" for worker in workers)
    if len(keys) <= _FEW_KEYS:
        # The steady workers send a heartbeat whenever time has passed. The others become stale.
        steady = rng.sample(workers, rng.randrange(len(workers)))
        heartbeats = " ".join(f"{worker}/tick" for worker in steady)
        others += [f"wait {heartbeats}", f"wait {heartbeats} pending"]
        others += [f"task:{key},publish_at=null", "{outcome}:{key}", "{outcome}:held"]
        others += ["wait*{steps}", "wait*{steps} tick", "wait*2 tick wait tick pending"]
        # A worker is so slow that another takes it for dead, or it really dies with its task.
        others.append(f"task:{key} pending wait*2 {{other}}/tick {{outcome}}:held")
        others.append(f"task:{key} pending kill wait*2 {{other}}/tick")
        if has_give_up:
            others.append("handoff:held list")
    else:
        # A store may ignore each outcome of a claim that has run out, so no worker keeps one long.
        heartbeats = " ".join(f"{worker}/tick" for worker in workers)
        usual.append(f"wait {heartbeats} pending {all_finish}")
        others.append(f"{all_finish} wait*2 tick wait {heartbeats} pending")
        if capabilities.heartbeats:
            others.append(f"wait {heartbeats}")

    arguments: swarm.Arguments = {
        "worker": workers,
        "other": workers,
        "key": keys,
        "size": swarm.sizes(rng, _largest_size(len(keys), length)),
        "outcome": swarm.some(rng, outcomes),
        "which": swarm.some(rng, (OLDEST, NEWEST, HELD)),
        "steps": rng.choice(([2], [2, 6], [20])),  # A day has 36 steps.
    }
    drawn = swarm.history(rng, usual, others, arguments, length)
    operations = _within_a_day(tuple(flow.in_order(drawn, backlog_max=len(keys))))

    options = {"batch_size": rng.choice((1, 2, 10, 2000, 2000))}
    return Scenario(tuple(operations), options=options, is_of_swarm=True)


def _within_a_day(operations: Operations) -> Iterator[Operation]:
    """Leave out each `wait` that comes near a day, after which a store may delete old tasks."""
    steps_left = _DAY_S // STEP_S - 4  # The calls that end every run wait for three more steps.
    for operation in operations:
        steps = (operation.size or 1) if operation.verb == "wait" else 0
        if steps <= steps_left:
            steps_left -= steps
            yield operation


_LIMITS: tuple[dict[str, int], ...] = (
    {},
    {},
    {},
    {"max_items": 1},
    {"max_items": 10},
    {"max_items": 3, "max_payload_bytes": 50},
    {"max_payload_bytes": 60, "segment_bytes": 400, "max_segments": 2},
    {"max_payload_bytes": 60, "segment_bytes": 400, "max_segments": 24},
)


def of_delivery_queue(capabilities: Capabilities, rng: Random) -> Scenario:
    """Draw a history for a queue with leases."""
    length = _length(rng)
    options = rng.choice(_LIMITS) if capabilities.limits else {}
    limit = options.get("max_payload_bytes")
    if limit is None:
        sizes = swarm.sizes(rng, _largest_size(1, length))
    else:
        sizes = [*swarm.sizes(rng, limit), limit, limit + 1]

    keys = rng.choice((["a"], _keys(26), ["noise"], ["noise", "zeros", "a"]))
    payloads = [
        f"{key}*{max(0, size - len(key) - len(AFTER_KEY))}" for size in sizes for key in keys
    ]
    usual = ["put:{payload} claim {finish}", "claim {finish}"]
    if rng.random() < 1 / 2:  # Otherwise the consumers keep up, and often find nothing.
        usual.append("put:{payload}")
    others = [
        "put:{payload} claim{lease}",
        "put:{payload} claim{lease} claim retry*{delay}",
        "claim{lease}",
        "claim{lease} claim ack",
        "claim{lease} retry*{delay}",
        "ack:{claim}{receipt}",
        "retry:{claim}*{delay}{receipt}",
        "quarantine:{claim}{receipt}",
        "wait*{pause}",
        "wait*{pause} claim",
        "claim wait*{pause} {end}",  # A consumer is slow, and next it is also overtaken.
        "claim wait*{pause} claim {end}:2",
        f"wait*{10 * HOUR_MS}" + " claim {finish}" * 6,  # This empties a short queue.
        "items",
        "{disruption}",
    ]
    arguments: swarm.Arguments = {
        "worker": [1],
        "payload": payloads,
        "claim": range(1, rng.choice((1, 2, 3, 20)) + 1),  # 1 is the latest claim.
        "finish": rng.choice((["ack"], ["ack"], ["ack", "quarantine"])),
        "end": swarm.some(rng, ("ack", "retry", "quarantine")),
        "receipt": rng.choice(([""], ["", "", ",receipt=null"])),
        "lease": swarm.some(rng, ("", f",lease_ms={5 * HOUR_MS}")),
        "delay": swarm.some(rng, (0, HOUR_MS, 3 * HOUR_MS)),
        "pause": swarm.some(rng, (HOUR_MS, 3 * HOUR_MS // 2, 5 * HOUR_MS // 2, 10 * HOUR_MS)),
        "disruption": swarm.some(rng, _DISRUPTIONS),
    }
    operations = swarm.history(rng, usual, others, arguments, length)
    return Scenario(operations, options=options, is_of_swarm=True)


_DISRUPTIONS = (
    "recover",
    "2/open 2/close",
    f"rewind*{HOUR_MS}",  # That is less than a lease, and the next one is more.
    f"rewind*{3 * HOUR_MS}",
    "retry,seq=2,receipt=null",  # These guess the number of an item.
    "retry,seq=99,receipt=null",
)


def _length(rng: Random) -> int:
    return _LONG if rng.random() < 1 / 20 else rng.choice(_LENGTHS)


def _keys(count: int) -> list[str]:
    """Return letters as ids if those suffice, and otherwise numbers, which sort wrongly as text."""
    if count <= len(string.ascii_lowercase):
        return list(string.ascii_lowercase[:count])
    return [f"k{number}" for number in range(count)]


def _workers(rng: Random, capabilities: Capabilities, counts: tuple[int, ...]) -> list[int]:
    count = rng.choice(counts) if capabilities.multi_process else 1
    return list(range(1, count + 1))


def _largest_size(key_count: int, length: int) -> int:
    return 100 if length == _LONG else _LIVE_BYTES_MAX // key_count
