"""The judge names the right effect, also where `Backend.tla` is silent: owners, ids and errors."""

from __future__ import annotations

import pytest

from lychgate_conformance.contract.linearizability import Call, Effect
from lychgate_conformance.contract.scenario import Operation
from model_tests.conformance.contract.written_history import FAILED, History


@pytest.mark.parametrize(
    ("shown", "effect"),
    [
        ("new", None),
        ("", Effect.LOST),
        ("old", Effect.CHANGED),
        ("new new", Effect.DUPLICATED),
        ("new removed", Effect.CAME_BACK),
    ],
)
def test_the_effect_says_what_is_wrong(shown: str, effect: Effect | None) -> None:
    history = History()
    history.add("open")
    tasks = {name: history.add("task:a", "a") for name in ("old", "new")}
    tasks["removed"] = history.add("task:b", "b")
    history.add("done:b")
    history.add("pending", [tasks[it] for it in shown.split()])
    assert history.effect() is effect


def test_a_task_is_lost_even_if_nobody_knows_which_version_it_has() -> None:
    history = History()
    history.add("open")
    history.add("task:a", "a")
    history.add("task:a", reply=FAILED, is_faulted=True)
    history.add("pending", [])
    assert history.effect() is Effect.LOST


@pytest.mark.parametrize(
    ("owner_closes", "shows", "effect"),
    [
        (True, True, None),
        (True, False, Effect.LOST),
        (False, False, None),
        (False, True, Effect.DUPLICATED),
    ],
)
def test_a_newcomer_adopts_exactly_the_orphans(
    owner_closes: bool, shows: bool, effect: Effect | None
) -> None:
    history = History()
    history.add("open")
    task = history.add("task:a", "a")
    history.add("close" if owner_closes else "sync")
    history.add("2/open")
    history.add("2/pending", [task] * shows)
    assert history.effect() is effect


def test_a_task_whose_id_nobody_has_seen_may_appear_under_any_id() -> None:
    history = History(caller_ids=False)
    history.add("open")
    task = history.add("task", reply=FAILED, is_faulted=True)
    history.add("pending", [{**task, "task_id": "17"}])
    assert history.effect() is None


def test_an_error_needs_a_fault_in_its_own_session() -> None:
    history = History()
    history.add("open")
    history.add("2/open")
    history.add("task:a", reply=FAILED, is_faulted=True)
    history.add("task:b", reply=FAILED)
    assert history.effect() is None
    history.add("2/task:c", reply=FAILED)
    assert history.effect() is Effect.RAISES


@pytest.mark.parametrize(("strict", "effect"), [(True, Effect.CAME_BACK), (False, None)])
def test_only_a_strict_store_must_show_a_failed_add_at_once(
    strict: bool, effect: Effect | None
) -> None:
    history = History(strict_after_failure=strict)
    history.add("open")
    task = history.add("task:a", reply=FAILED, is_faulted=True)
    history.add("pending", [])
    history.add("close")
    history.add("2/open")
    history.add("2/pending", [task])
    assert history.effect() is effect


def test_no_store_may_let_a_failed_add_undo_a_later_removal() -> None:
    history = History()
    history.add("open")
    task = history.add("task:a", reply=FAILED, is_faulted=True)
    history.add("done:a")
    history.add("pending", [task])
    assert history.effect() is Effect.CAME_BACK


def test_a_batched_task_is_durable_after_its_sync() -> None:
    history = History()
    history.add("open")
    history.add("task:a", "a")
    history.add("sync")
    history.add("task:b", "b")
    assert history.ids_after_power_cut(fsync_frequency=60) == {"a", "ab"}
    assert history.ids_after_power_cut(fsync_frequency=0) == {"ab"}


def test_the_removal_of_an_adopted_task_is_durable() -> None:
    history = History()
    history.add("2/open")
    task = history.add("2/task:a", "a")
    history.add("2/close")
    history.add("open")
    history.add("pending", [task])
    history.add("done:a")
    assert history.ids_after_power_cut() == {""}


@pytest.mark.parametrize(("strict", "left"), [(True, {""}), (False, {"", "a"})])
def test_only_a_strict_store_must_make_a_repeated_removal_durable(
    strict: bool, left: set[str]
) -> None:
    history = History(strict_after_failure=strict)
    history.add("open")
    history.add("task:a", "a")
    history.add("done:a", reply=FAILED, is_faulted=True)
    history.add("done:a")
    assert history.ids_after_power_cut() == left


@pytest.mark.parametrize(("removes", "effect"), [(True, None), (False, Effect.DUPLICATED)])
def test_other_calls_may_come_between_the_claims_of_a_batch(
    removes: bool, effect: Effect | None
) -> None:
    """If `a` is removed, there is no moment at which the store has both tasks of the batch."""
    history = History(pending_scope="claimed")
    history.add("open")
    history.add("2/open")
    batch = [history.add("task:a", "a")]
    history.add("pending", batch)
    claim = history.calls[-1]

    if removes:
        history.add("2/done:a")
    else:
        history.add("2/pending", list(batch))
    batch.append(history.add("2/task:b", "b"))
    claim.overlaps, claim.ended = True, history.calls[-1].ended + 1

    assert history.effect() is effect


@pytest.mark.parametrize("definite", [False, True])
@pytest.mark.parametrize(
    ("failing", "session_claims", "effect"),
    [("done:a", False, None), ("done:b", False, Effect.DUPLICATED), ("tick", True, None)],
)
def test_an_error_ends_only_the_claim_that_it_names_unless_claims_end_with_the_connection(
    failing: str, session_claims: bool, effect: Effect | None, definite: bool
) -> None:
    history = History(pending_scope="claimed", session_claims=session_claims)
    history.add("open")
    history.add("2/open")
    tasks = [history.add(f"task:{key}", key) for key in "ab"]
    history.add("pending", tasks)
    history.add(failing, reply={"error": FAILED["error"] | {"definite": definite}}, is_faulted=True)
    history.add("2/pending", tasks[:1])
    assert history.effect() is effect


def test_a_worker_may_go_on_renewing_a_task_whose_retry_seemed_to_fail() -> None:
    history = History(pending_scope="claimed")
    history.add("open")
    history.add("2/open")
    task = history.add("task:a", "a")
    history.add("pending", [task])
    retried = history.add("task:a", reply=FAILED, is_faulted=True)
    history.add("2/pending", [retried])
    for text in ("wait*2", "tick", "wait", "tick", "wait", "tick"):
        history.add(text)
    history.add("pending", [])
    assert history.effect() is None


@pytest.mark.parametrize("limit", ["", "max_items", "segment_bytes", "max_segments"])
def test_an_outbox_with_an_item_may_be_full_under_any_limit(limit: str) -> None:
    history = History(profile="delivery", limits=True)
    options = history.add("open")["options"]
    if limit:
        options[limit] = 8192
    history.add("put:a", {"result": "OK", "seq": 1})
    history.add("put:b", {"result": "FULL"})
    assert history.effect() is (None if limit else Effect.WRONG_RESULT)


@pytest.mark.parametrize(("is_strict", "effect"), [(False, None), (True, Effect.LOST)])
def test_a_failed_removal_may_show_for_one_id_at_once_and_for_another_later(
    is_strict: bool, effect: Effect | None
) -> None:
    history = History(strict_after_failure=is_strict)
    history.add("open")
    history.add("dead:a")
    added = history.add("dead:b")
    history.add("drop:a+b", reply=FAILED, is_faulted=True)
    error = {
        "error_class": added["exception"]["class"],
        "error_message": added["exception"]["message"],
    }
    history.add("list", [added | error | {"failed_at": 0, "enqueued_at": None}])
    history.add("list", [])
    assert history.effect() is effect


@pytest.mark.parametrize("declared", [{}, {"pending_scope": "claimed"}, {"profile": "delivery"}])
def test_no_model_accepts_a_method_that_it_does_not_know(declared: dict[str, str]) -> None:
    history = History(**declared)
    history.calls.append(Call(Operation(1, "count"), 1, {"do": "count"}, 1, 2, {"ok": 999}))
    with pytest.raises(AssertionError, match="no rule judges count"):
        history.effect()
