"""Compares the result of a backend call with the oracle."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from lychgate_tools.simulator.calls import FacadeCall
from lychgate_tools.simulator.dead_history import (
    count_contradiction,
    find_contradiction,
    found,
    list_contradiction,
    listed,
)
from lychgate_tools.simulator.oracle import ACKED, MAYBE, Change, Record, StoreOracle
from lychgate_tools.simulator.process import SimulatedProcess
from lychgate_tools.simulator.target import dead_record, task_record


def judge(
    oracle: StoreOracle,
    worker: SimulatedProcess,
    call: FacadeCall,
    change: Change,
    result: Any,
    owned: frozenset[str] | None,
    cache_was_lost: bool,
) -> str:
    """Tell the oracle that a call has returned. Return what is wrong with its result, or "".

    `owned` are the tasks that the worker certainly owns, or None if it owns all. `cache_was_lost`
    is True if a failed fsync has dropped data from the page cache.
    """
    if call.kind in ("list", "find", "remove"):
        oracle.finish(change, ACKED)
        return _judge_dead(oracle, call, change, result, not cache_was_lost)
    text, since = "", change.start
    if call.kind == "pending":
        tasks: list[Record] = [task_record(pending) for pending in result]
        text = oracle.check_tasks(tasks, cache_was_lost, owned, since)
        worker.shown = frozenset(key for key, _ in tasks)
    sure = call.kind != "done" or owned is None or call.key in owned
    oracle.finish(change, ACKED if sure else MAYBE)  # Removing another worker's task does nothing.
    if call.kind in ("task", "done"):
        oracle.written(change, worker.fs.elapsed())
    if call.kind == "task":
        worker.owned.add(call.key)
    if call.kind in ("sync", "close"):
        oracle.synced(change, worker.number, worker.opened if cache_was_lost else 0)
    if call.kind == "open":
        worker.opened = oracle.time
    if call.kind == "close":
        worker.owned.clear()  # Another worker may adopt the WAL now.
        worker.shown = frozenset()
        if count := worker.fs.open_descriptors():
            return text or f"descriptor-leak: {count} open after close"
    return text


def _judge_dead(
    oracle: StoreOracle, call: FacadeCall, change: Change, result: Any, binding: bool
) -> str:
    if call.kind == "remove":
        change.count = result
        return count_contradiction(oracle, change, call.key, binding)
    if call.kind == "list":
        shown = [dead_record(dead) for dead in result]
        read = listed(change, shown)
        text = list_contradiction(oracle, read, shown, binding)
    else:
        record = None if result is None else dead_record(result)
        read = found(change, call.key, record)
        text = find_contradiction(oracle, read, record, binding)
    oracle.reads.append(read)
    return text


def owned_twice(workers: Sequence[SimulatedProcess], worker: SimulatedProcess) -> str:
    """Report a task that two living workers have both adopted from one WAL (W11), or return "".

    That is allowed after a kill or an injected error, which may interrupt an adoption (W12).
    """
    if any(one.fs.faulty or not one.alive for one in workers):
        return ""
    for other in workers:
        twice = worker.shown & other.shown - worker.owned - other.owned
        if other is not worker and twice:
            return f"owned-twice: {min(twice)}, by workers {other.number} and {worker.number}"
    return ""
