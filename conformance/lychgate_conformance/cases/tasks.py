"""These cases of level 0 add, list and remove pending tasks."""

from __future__ import annotations

import time
from collections.abc import Mapping

from lychgate_conformance.adapter.wire import Opaque
from lychgate_conformance.harness.assertions import (
    expect,
    expect_equal,
    expect_ids,
    expect_tasks,
    rejected,
)
from lychgate_conformance.harness.case import BATCH_S, CaseGroup
from lychgate_conformance.harness.context import Context
from lychgate_conformance.harness.store import Store

case = CaseGroup("stores")

JSON_VALUES: tuple[object, ...] = (
    None,
    True,
    False,
    0,
    1,
    -(2**63),
    2**80,
    0.1,
    1e300,
    "",
    "text",
    [],
    {},
    [1, [2, [3, [None]]]],
    {"a": {"b": [True, 1, 1.0, "1"]}},
    {"": "empty key", "key with : and %": 1},
)

YEAR_9999 = 253_402_214_400.0


@case("L0-ADD-001", "a task that is added without an id gets one", "D2")
def add_gives_an_id(store: Store) -> None:
    task_id = store.add_task({"n": 1})
    expect_ids("pending tasks", store.pending_ids(), [task_id])


@case("L0-ADD-002", "a task added with an id keeps that id", "D2", "caller_ids")
def add_keeps_the_callers_id(store: Store) -> None:
    expect_equal("the id that add_task returned", store.add_task([1], task_id="job-1"), "job-1")
    expect_ids("pending tasks", store.pending_ids(), ["job-1"])


@case("L0-ADD-003", "generated ids differ, also after removals", "W4")
def ids_differ(store: Store) -> None:
    ids = []
    for n in range(200):
        ids.append(store.add_task(n))
        if n % 3 == 0:
            store.remove_task(ids[-1])
    expect_equal("distinct ids of 200 tasks", len(set(ids)), 200)


@case("L0-ADD-004", "generated ids differ from those before a reopening", "W4", "survives_restart")
def ids_differ_after_reopening(context: Context) -> None:
    ids: list[str] = []
    for _ in range(4):
        store = context.open()
        ids += [store.add_task(n) for n in range(25)]
        for task_id in ids[-25:]:
            store.remove_task(task_id)
        store.close()
    expect_equal("distinct ids of 100 tasks", len(set(ids)), 100)


@case("L0-ADD-005", "adding an id again replaces its payload and time", "U2", "caller_ids")
def retry_replaces(store: Store) -> None:
    store.add_task("first", task_id="job")
    store.add_task("other", task_id="other")
    store.add_task("second", publish_at=YEAR_9999, task_id="job")
    waiting = {it.task_id: (it.task, it.publish_at) for it in store.pending_tasks()}
    expect_ids("pending tasks", store.pending_ids(), ["job", "other"])
    expect_equal("the retried task", list(waiting["job"]), ["second", YEAR_9999])


@case("L0-ADD-006", "adding an id again can remove its delay", "U2", "caller_ids")
def retry_takes_the_delay_away(store: Store) -> None:
    store.add_task("first", publish_at=YEAR_9999, task_id="job")
    store.add_task("second", task_id="job")
    expect_equal("publish_at after the retry", store.pending_tasks()[0].publish_at, None)


@case("L0-ADD-007", "every JSON value comes back as it was", "D30")
def json_values_come_back(context: Context, store: Store) -> None:
    added = {store.add_task(value): value for value in JSON_VALUES}
    expect_tasks(store, added, context.capabilities.exact_numbers)


@case("L0-ADD-008", "a task that cannot be stored is rejected and leaves nothing", "D25")
def unstorable_task_is_refused(store: Store) -> None:
    before = store.add_task("before")
    error = rejected(lambda: store.add_task({"deep": [Opaque()]}))
    if error is not None:
        expect_ids("pending tasks after the rejection", store.pending_ids(), [before])
        expect(error.definite is not False, "a rejection says that it may have happened")
    after = store.add_task("after")
    expect(after in store.pending_ids(), "a task added after the rejection is not pending")


@case("L0-ADD-009", "changing a payload after add_task does not change the stored task", "W8")
def later_changes_do_not_matter(store: Store) -> None:
    store.make(store.call("add_task", {"items": [1, 2]}, publish_at=None, task_id=None), spoil=True)
    expect_equal("the task", store.pending_tasks()[0].task, {"items": [1, 2]})


@case("L0-PEND-001", "a new store has no pending tasks", "D2")
def nothing_waits(store: Store) -> None:
    expect_equal("pending tasks", store.pending_ids(), [])


@case("L0-PEND-002", "every pending task is listed once, with its payload", "D2, W7")
def all_are_listed(store: Store) -> None:
    expect_tasks(store, {store.add_task({"n": n}): {"n": n} for n in range(50)})


@case("L0-PEND-003", "publish_at comes back as it was given, also if it is None", "U1, W14")
def times_are_kept(store: Store) -> None:
    soon = round(time.time() + 3.25, 2)
    times = [None, soon, soon + 0.5, 1_000_000_000.0, YEAR_9999, YEAR_9999 * 10]
    added = {store.add_task("t", publish_at=at): at for at in times}
    for it in store.pending_tasks():
        wanted = added[it.task_id]
        if wanted is None or it.publish_at is None:
            expect_equal("publish_at", it.publish_at, wanted)
        else:
            close = abs(it.publish_at - wanted) < 0.001
            expect(close, f"publish_at {wanted!r} came back as {it.publish_at!r}")


@case(
    "L0-PEND-004",
    "calling pending_tasks twice gives the same result",
    "W7",
    "not pending_scope=due_unclaimed",
)
def asking_twice_changes_nothing(store: Store) -> None:
    for n in range(10):
        store.add_task(n, publish_at=YEAR_9999 if n % 2 else None)
    first = sorted(store.pending_tasks(), key=lambda it: it.task_id)
    second = sorted(store.pending_tasks(), key=lambda it: it.task_id)
    expect(first == second, "pending_tasks returned something else the second time")


@case(
    "L0-PEND-005",
    "changing a returned list does not change the store",
    "W7",
    "not pending_scope=due_unclaimed",
)
def results_are_copies(store: Store) -> None:
    task_id = store.add_task([1])
    store.make(store.call("pending_tasks"), spoil=True)
    expect_ids("pending tasks", store.pending_ids(), [task_id])
    store.add_dead_task("gone")
    store.make(store.call("list_dead_tasks"), spoil=True)
    expect_equal("dead tasks", store.dead_ids(), ["gone"])


@case("L0-PEND-006", "pending tasks and dead tasks are listed separately", "D2")
def lists_are_apart(store: Store) -> None:
    waiting = store.add_task("w")
    store.add_dead_task("dead-1")
    expect_ids("pending tasks", store.pending_ids(), [waiting])
    expect_equal("dead tasks", store.dead_ids(), ["dead-1"])
    expect(store.find_dead_task(waiting) is None, "find_dead_task finds a pending task")


@case("L0-REM-001", "a removed task is gone, and the others stay", "D2")
def removed_is_gone(store: Store) -> None:
    ids = [store.add_task(n) for n in range(10)]
    for task_id in ids[::2]:
        store.remove_task(task_id)
    expect_ids("pending tasks", store.pending_ids(), ids[1::2])


@case("L0-REM-002", "removing an unknown id succeeds, and changes nothing", "W10")
def unknown_is_no_error(store: Store) -> None:
    store.remove_task("never-added")
    task_id = store.add_task("t")
    store.remove_task("never-added-either")
    expect_ids("pending tasks", store.pending_ids(), [task_id])


@case("L0-REM-003", "removing a task twice succeeds, and removes no other", "W10")
def removing_twice(store: Store) -> None:
    ids = [store.add_task(n) for n in range(4)]
    for _ in range(3):
        store.remove_task(ids[1])
    expect_ids("pending tasks", store.pending_ids(), [ids[0], ids[2], ids[3]])


@case("L0-REM-004", "removing an id leaves similar ids alone", "W1, D2", "caller_ids")
def only_the_named_one(store: Store) -> None:
    ids = ["a", "ab", "a:b", "a:", "A", "a ", " a", "a-1", "a%3A", "a%3Ab"]
    for task_id in ids:
        store.add_task(task_id, task_id=task_id)
    store.remove_task("a")
    store.remove_task("a%3A")
    left = [it for it in ids if it not in ("a", "a%3A")]
    expect_ids("pending tasks", store.pending_ids(), left)


@case("L0-REM-005", "a task that was removed can be added again", "U2, U4", "caller_ids")
def add_after_remove(store: Store) -> None:
    for n in range(3):
        store.add_task(n, task_id="job")
        store.remove_task("job")
    store.add_task("last", task_id="job")
    expect_equal("the task", [it.task for it in store.pending_tasks()], ["last"])


@case("L0-REM-006", "thousands of removals of unknown ids lose no task", "W10", limit_s=120.0)
def unknown_removals_cost_nothing(store: Store) -> None:
    ids = [store.add_task(n, publish_at=YEAR_9999) for n in range(3)]
    for n in range(2000):
        store.remove_task(f"unknown-{n}")
    expect_ids("pending tasks", store.pending_ids(), ids)


@case(
    "L0-ROT-001",
    "a pending task survives while 48 MB of other tasks come and go",
    "W5, W10",
    limit_s=120.0,
)
def traffic_costs_nothing(store: Store) -> None:
    delayed = [store.add_task({"n": n}, publish_at=YEAR_9999) for n in range(5)]
    payload = "x" * 1_000_000
    for n in range(48):
        task_id = store.add_task(payload)
        if n % 12 == 0:
            delayed.append(store.add_task({"n": n}, publish_at=YEAR_9999))
        store.remove_task(task_id)
    waiting = store.pending_tasks()
    expect_ids("pending tasks after 48 MB of traffic", [it.task_id for it in waiting], delayed)
    expect(all(it.publish_at == YEAR_9999 for it in waiting), "a delay was lost in the traffic")


def traffic(store: Store, megabytes: int) -> list[str]:
    """Add and remove tasks of a megabyte each. Return the ids of five delayed ones that stay."""
    delayed = [store.add_task({"n": n}, publish_at=YEAR_9999) for n in range(5)]
    payload = "x" * 1_000_000
    for _ in range(megabytes):
        store.remove_task(store.add_task(payload))
    return delayed


@case(
    "L0-ROT-002",
    "after 40 MB of tasks came and went, a reopened store has exactly the pending ones",
    "W5, W7",
    "survives_restart",
    limit_s=120.0,
)
def traffic_and_reopening(context: Context, store: Store) -> None:
    delayed = traffic(store, 40)
    for _ in range(2):
        store = context.reopen(store)
        expect_ids("pending tasks after 40 MB of traffic", store.pending_ids(), delayed)


@case(
    "L0-ROT-003",
    "finished tasks do not stay in the files, even beside delayed ones",
    "W5, W10",
    "uses_path, reclaims_space",
    limit_s=120.0,
)
def files_shrink(context: Context, store: Store) -> None:
    traffic(store, 72)
    if store.offers("tick"):  # A store may leave this work to its timer.
        store.optional("tick", time.time() + 3600.0)
    size = sum(it.stat().st_size for it in context.path.rglob("*") if it.is_file())
    expect(size < 40_000_000, f"after 72 MB of traffic there are {size // 1_000_000} MB in files")


@case("L0-OPT-001", "tick returns the time of its next call, or None", "D1, D2")
def tick_gives_a_time(store: Store) -> None:
    task_id = store.add_task("t")
    now = time.time()
    due = store.optional("tick", now)
    kind = due is None or (isinstance(due, (int, float)) and not isinstance(due, bool))
    expect(kind, f"tick returned {due!r}")
    store.optional("tick", now + 3600.0)
    expect_ids("pending tasks after tick", store.pending_ids(), [task_id])


@case("L0-OPT-002", "sync changes no task", "D2")
def sync_changes_nothing(store: Store) -> None:
    task_id = store.add_task("t")
    store.add_dead_task("dead")
    store.optional("sync")
    store.optional("sync")
    expect_ids("pending tasks after sync", store.pending_ids(), [task_id])
    expect_equal("dead tasks after sync", store.dead_ids(), ["dead"])


@case("L0-OPT-003", "stats returns counts by name, and changes nothing", "D33")
def stats_are_counts(store: Store) -> None:
    store.add_task("t")
    store.remove_task("unknown")
    first = store.optional("stats")
    expect(isinstance(first, dict), f"stats returned {first!r}")
    assert isinstance(first, Mapping)
    for name, count in first.items():
        whole = isinstance(count, int) and not isinstance(count, bool) and count >= 0
        expect(isinstance(name, str) and whole, f"stats has {name!r}: {count!r}")
    expect_equal("stats asked again", store.optional("stats"), first)


@case(
    "L0-OPT-004",
    "close keeps every task for the next opening",
    "D1, D2, W8",
    "survives_restart",
)
def close_keeps_everything(context: Context) -> None:
    store = context.open(fsync_frequency=BATCH_S)
    task_id = store.add_task({"n": 1}, publish_at=YEAR_9999)
    store.add_dead_task("dead", {"n": 2})
    again = context.reopen(store)
    expect_ids("pending tasks after close and open", again.pending_ids(), [task_id])
    expect_equal("dead tasks after close and open", again.dead_ids(), ["dead"])


@case("L0-OPT-005", "fsync_frequency may be zero, a fraction or a whole day", "W9, D5")
def frequencies_are_taken(context: Context) -> None:
    for n, frequency in enumerate((0, 0.001, 0.5, 1, 86_400.0)):
        store = context.open(context.path / str(n), fsync_frequency=frequency)
        task_id = store.add_task("t")
        expect_ids("pending tasks", store.pending_ids(), [task_id])
