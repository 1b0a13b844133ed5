"""Test the simulator's oracle, which decides what a store may show (D16, D17, D29, D34, W3, U3).

An acknowledged change must be visible. A change in progress may be visible. Nothing else may be.
"""

from __future__ import annotations

from collections.abc import Sequence

from lychgate_tools.simulator.dead_history import (
    count_contradiction,
    find_contradiction,
    found,
    list_contradiction,
    listed,
    state_contradiction,
)
from lychgate_tools.simulator.oracle import ACKED, MAYBE, NO, OPEN_END, Change, Record, StoreOracle

A, B = ("a", 11), ("b", 12)
P, Q = ("p", 1), ("q", 2)


def oracle(frequency: float = 0.0) -> StoreOracle:
    return StoreOracle((P, Q), (("u", 3),), frequency)


def add(model: StoreOracle, record: Record, status: str = ACKED) -> None:
    model.finish(model.start_add(record), status)


def shown(model: StoreOracle, *records: Record, binding: bool = True) -> str:
    """Return the oracle's objection to a crash state with these records, or ""."""
    return state_contradiction(model, records, binding).partition(":")[0]


def reads(model: StoreOracle, records: Sequence[Record], change: Change | None = None) -> str:
    """Record a listing that returned these records. Return the oracle's objection, or ""."""
    change = change or model.start_read()
    model.finish(change, ACKED)
    read = listed(change, records)
    text = list_contradiction(model, read, records, True)
    model.reads.append(read)
    return text.partition(":")[0]


def finds(model: StoreOracle, key: str, record: Record | None) -> str:
    """Record a `find` that returned this record. Return the oracle's objection, or ""."""
    change = model.start_read()
    model.finish(change, ACKED)
    read = found(change, key, record)
    text = find_contradiction(model, read, record, True)
    model.reads.append(read)
    return text.partition(":")[0]


def removes(model: StoreOracle, key: str, count: int) -> str:
    """Record a removal that returned this count. Return the oracle's objection, or ""."""
    change = model.start_remove(key, False)
    model.finish(change, ACKED)
    change.count = count
    return count_contradiction(model, change, key, True).partition(":")[0]


def test_what_was_acknowledged_must_be_shown() -> None:
    """A missing, duplicated or unknown record is each a violation (D17)."""
    model = oracle()
    assert shown(model, P, Q) == ""
    assert shown(model, P) == "acknowledged-add-lost"
    add(model, A)
    assert shown(model, P, Q) == "acknowledged-add-lost"
    assert shown(model, P, Q, A) == ""
    assert shown(model, P, Q, A, A) == "duplicate-record"
    assert shown(model, P, Q, A, B) == "alien-record"


def test_file_order_is_the_order_of_acknowledgements() -> None:
    """The order is fixed only if one add ended before the other began (D16)."""
    model = oracle()
    assert shown(model, Q, P) == "order-changed"
    first, second = model.start_add(A), model.start_add(B)
    model.finish(second, ACKED)
    model.finish(first, ACKED)
    assert shown(model, P, Q, A, B) == shown(model, P, Q, B, A) == ""


def test_what_is_in_flight_may_be_shown_or_not() -> None:
    """This holds both before and after a crash (D17)."""
    model = oracle()
    model.start_add(A)
    model.start_remove("p", False)
    for crashed in (False, True):
        if crashed:
            model.crash()
        for some in ((P, Q), (P, Q, A), (Q, A), (Q,)):
            assert shown(model, *some) == ""


def test_a_removed_record_never_comes_back() -> None:
    """A new record with the same id may be added later."""
    model = oracle()
    assert removes(model, "p", 1) == ""
    assert shown(model, P, Q) == "removed-came-back"
    again = ("p", 99)
    add(model, again)
    assert shown(model, Q, again) == "" and shown(model, Q) == "acknowledged-add-lost"


def test_a_removal_beside_an_add_may_miss_it() -> None:
    """If both calls overlap, the removal's count says which one came first (D17)."""
    for count, views in ((0, {(P, Q, A)}), (1, {(P, Q)})):
        model = oracle()
        remove = model.start_remove("a", False)
        add(model, A)
        model.finish(remove, ACKED)
        remove.count = count
        assert {view for view in ((P, Q, A), (P, Q)) if not shown(model, *view)} == views


def test_a_definite_failure_must_not_be_seen() -> None:
    """If an error says that nothing happened, the oracle checks that."""
    model = oracle()
    add(model, A, NO)
    assert shown(model, P, Q, A) == "definite-failure-visible"
    removal = model.start_remove("p", False)
    model.finish(removal, NO)
    assert shown(model, Q) == "acknowledged-add-lost"


def test_absent_after_a_failed_add_stays_absent() -> None:
    """A power cut may lose a record that a read has shown, but may not reveal one that it has not.

    See requirements D29 and D34.
    """
    model = oracle()
    add(model, A, MAYBE)
    assert reads(model, (P, Q, A)) == ""
    assert shown(model, P, Q, binding=False) == shown(model, P, Q, A) == ""
    # Without a power cut, a record that was read must stay.
    assert shown(model, P, Q) == "acknowledged-add-lost"
    model.rebooted()
    assert reads(model, (P, Q)) == ""
    for binding in (True, False):
        assert shown(model, P, Q, A, binding=binding) == "absent-came-back"
        assert shown(model.clone(), P, Q, A, binding=binding) == "absent-came-back"


def test_a_read_before_the_failure_says_nothing() -> None:
    """A read settles a failed add only if it began after the failure (D29)."""
    model = oracle()
    change = model.start_add(A)
    early = model.start_read()
    model.finish(change, MAYBE)
    assert reads(model, (P, Q), early) == ""
    assert shown(model, P, Q, A, binding=False) == ""


def test_find_gives_the_newest_record_of_its_id() -> None:
    """An older record, another id's record and None are each a violation (D26)."""
    newer = ("p", 21)
    for key, record, text in (
        ("p", newer, ""),
        ("p", P, "older-record-found"),
        ("p", None, "acknowledged-add-lost"),
        ("q", newer, "wrong-record-found"),
    ):
        model = oracle()
        add(model, newer)
        assert finds(model, key, record) == text
    model = oracle()
    add(model, A, MAYBE)
    assert finds(model, "a", None) == ""
    assert finds(model, "a", A) == "absent-came-back"


def test_two_reads_agree_on_the_order_of_two_adds_at_once() -> None:
    """Each read is valid by itself, so only comparing the two reveals the violation (D16)."""
    model = oracle()
    first, second = model.start_add(A), model.start_add(B)
    assert reads(model, (P, Q, B)) == ""
    model.finish(first, ACKED)
    model.finish(second, ACKED)
    assert shown(model, P, Q, A, B) == "order-changed"
    assert shown(model, P, Q, B, A) == shown(model, P, Q, A, B, binding=False) == ""


def test_the_count_of_a_remove() -> None:
    """A removal must return the number of its ids that were in the store (D12)."""
    for key, count, text in (
        ("p", 1, ""),
        ("p", 0, "wrong-count"),
        ("p", 2, "wrong-count"),
        ("x", 0, ""),
        ("x", 1, "wrong-count"),
    ):
        assert removes(oracle(), key, count) == text


def task(model: StoreOracle, serial: int, status: str = ACKED) -> Change:
    change = model.start_task("t", serial)
    model.finish(change, status)
    return change


def test_a_task_is_durable_at_its_ack_or_at_the_next_sync() -> None:
    """`fsync_frequency` decides which, and another worker's sync does not count (W3, W9)."""
    for frequency, lost in ((0.0, "acknowledged-task-lost"), (0.5, "")):
        model = oracle(frequency)
        task(model, 11)
        rest = [("u", 3)]
        assert model.check_tasks(rest, True).partition(":")[0] == lost
        assert model.check_tasks(rest, False).startswith("acknowledged-task-lost")
        sync = model.start_read()
        model.finish(sync, ACKED)
        model.synced(sync, worker=7)
        assert model.check_tasks(rest, True).partition(":")[0] == lost
        model.synced(sync)
        assert model.check_tasks(rest, True).startswith("acknowledged-task-lost")


def test_a_call_past_due_makes_the_batch_durable() -> None:
    """`fsync_frequency` limits what a power cut may lose (W3)."""
    for clock, lost in ((10.4, ""), (10.5, "acknowledged-task-lost")):
        model = oracle(0.5)
        model.written(task(model, 11), 10.0)
        later = model.start_task("w", 12)
        model.finish(later, ACKED)
        model.written(later, clock)
        assert model.check_tasks([("u", 3)], True).partition(":")[0] == lost
        assert model.check_tasks([("u", 3), ("t", 11)], True) == "", "the later one may be lost"


def test_a_replaced_task_shows_its_last_version() -> None:
    """The store may show the last acknowledged version, or any later one that may have happened.

    See requirements U2 and W12.
    """
    model = oracle()
    task(model, 11)
    task(model, 12)
    assert model.check_tasks([("u", 3), ("t", 12)], True) == ""
    assert model.check_tasks([("u", 3), ("t", 11)], True).startswith("task-came-back")
    task(model, 13, MAYBE)
    assert model.check_tasks([("u", 3), ("t", 13)], True) == ""
    assert model.check_tasks([("u", 3), ("t", 12)], True) == ""
    assert model.check_tasks([("u", 3), ("t", 99)], True).startswith("alien-task")
    assert model.check_tasks([("u", 3), ("t", 12), ("t", 13)], True).startswith("duplicate-task")


def test_a_removed_task_stays_removed_once_that_is_durable() -> None:
    """Before the fsync, a power cut may bring the task back, but a kill may not (W3, W5)."""
    for frequency, text in ((0.0, "task-came-back"), (0.5, "")):
        model = oracle(frequency)
        model.finish(model.start_done("u"), ACKED)
        assert model.check_tasks([("u", 3)], True).partition(":")[0] == text
        assert model.check_tasks([("u", 3)], False).startswith("task-came-back")


def test_a_worker_must_show_only_its_own_tasks() -> None:
    """`pending_tasks` shows only the logs that this process owns (W7)."""
    model = oracle()
    task(model, 11)
    assert model.check_tasks([("t", 11)], False, frozenset(("t",)), OPEN_END) == ""
    assert model.check_tasks([], False, frozenset(("t",)), OPEN_END)


def test_a_task_in_a_handoff_is_in_one_of_the_stores() -> None:
    """The oracle checks this whatever the order of the calls was (U3, U4)."""
    model = oracle()
    model.finish(model.start_done("u", handoff=True), ACKED)
    assert model.check_custody((P, Q), (), True).startswith("custody-lost: u")
    assert model.check_custody((P, Q, ("u", 5)), (), True) == ""
    model.moved["p"] = "p-again"
    model.finish(model.start_remove("p", True), ACKED)
    assert model.check_custody((Q,), (("u", 3),), True).startswith("custody-lost: p")
    assert model.check_custody((Q,), (("u", 3), ("p-again", 9)), True) == ""


def test_a_clone_is_independent() -> None:
    """The explorer continues one state in two ways, which must not affect each other."""
    model = oracle()
    other = model.clone()
    assert other.signature() == model.signature()
    add(other, A)
    assert shown(model, P, Q) == "" and other.signature() != model.signature()
