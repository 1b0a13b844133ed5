"""These cases of level 0 store text of any kind, and 16 MB of it.

A backend that declares `any_text` must store all of it. Any other backend may reject a text before
it acknowledges, but it must give back unchanged whatever it has accepted (D25).
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TypeVar

from lychgate_conformance.adapter.wire import short
from lychgate_conformance.harness.assertions import expect, expect_equal, expect_ids, expect_tasks
from lychgate_conformance.harness.case import CaseGroup
from lychgate_conformance.harness.context import Context
from lychgate_conformance.harness.store import CallError, Store
from lychgate_conformance.verdict import Failed

case = CaseGroup("stores")
ids_case = CaseGroup("stores, caller_ids")

SIZE_16_MB = 16 * 1024 * 1024


T = TypeVar("T")


def accepted(context: Context, what: str, call: Callable[[], T]) -> list[T]:
    """Return a list with the result of a call, or an empty list after a permitted rejection."""
    try:
        return [call()]
    except CallError as error:
        if context.capabilities.any_text:
            raise Failed(f"{what} is rejected despite any_text: {error}") from error
        return []


def keep_task_ids(context: Context, ids: list[str]) -> None:
    """Check that tasks with these ids are stored separately, and can be removed."""
    store = context.open()
    kept = []
    for task_id in ids:
        what = f"the task id {short(task_id, 60)}"
        if accepted(context, what, partial(store.add_task, [task_id], task_id=task_id)):
            kept.append(task_id)
    expect_tasks(store, {task_id: [task_id] for task_id in kept})
    for task_id in kept[1:]:
        store.remove_task(task_id)
    expect_ids("pending tasks after removals", store.pending_ids(), kept[:1])


def keep_dead_ids(context: Context, ids: list[str]) -> None:
    """Check that dead tasks with these ids, and with such class names, are stored separately."""
    store = context.open()
    kept = []
    for task_id in ids:
        what = f"the dead task id {short(task_id, 60)}"
        call = partial(store.add_dead_task, task_id, {"id": task_id}, task_class=f"c{task_id}")
        if accepted(context, what, call):
            kept.append(task_id)
    listed = {it.task_id: it for it in store.list_dead_tasks()}
    expect_ids("dead tasks", store.dead_ids(), kept)
    for task_id in kept:
        expect_equal("a context", listed[task_id].context, {"id": task_id})
        expect_equal("a class name", listed[task_id].task_class, f"c{task_id}")
        expect(store.find_dead_task(task_id) is not None, f"{short(task_id, 60)} is not found")
    if kept:
        count = store.remove_dead_tasks(kept[1:])
        expect_equal("the count", count, len(kept) - 1)
        expect_ids("dead tasks after removals", store.dead_ids(), kept[:1])


SEPARATORS = [
    "plain",
    "a:b",
    ":",
    "a%3Ab",
    "%",
    "%25",
    "two\nlines",
    "\n",
    "tab\t",
    "cr\r",
    "\0",
    "a\0b",
]
SEPARATORS += ["add:1", "rem:plain", "00000000:rem:plain", '{"task_id":"plain"}', "\\", '"', "\\n"]

UNICODE = [
    "é",
    "e\u0301",
    "日本",
    "\U0001f980",
    "\u202e",
    "\ufeff",
    "\u2028",
    "\u0085",
    "ß",
    "SS",
    "ǆ",
]
SURROGATES = ["\ud83d", "\udc00", "a\udfffb", "\ud83d\ud83d", "\udc80"]


# fmt: off
ids_case.add("L0-TEXT-001", "task ids may hold separators, newlines and NUL", "D25, W1",
             keep_task_ids, SEPARATORS)
ids_case.add("L0-TEXT-002", "task ids beyond ASCII stay apart, and are not normalised",
             "D25, W1", keep_task_ids, UNICODE)
ids_case.add("L0-TEXT-003", "task ids may hold lone surrogates", "D25, W1", keep_task_ids,
             SURROGATES)
case.add("L0-TEXT-004", "dead task ids and class names may hold separators, newlines and NUL",
         "D25", keep_dead_ids, SEPARATORS)
case.add("L0-TEXT-005", "dead task ids and class names beyond ASCII stay apart", "D25",
         keep_dead_ids, UNICODE)
case.add("L0-TEXT-006", "dead task ids and class names may hold lone surrogates", "D25",
         keep_dead_ids, SURROGATES)
ids_case.add("L0-TEXT-010", "an id of thousands of characters stays whole", "D25, W1",
             keep_task_ids, ["x" * 5000, "x" * 5000 + "y", "\n" * 3000, "日" * 4000])
# fmt: on


@case("L0-TEXT-007", "payloads may hold any text", "D25, W1")
def any_payload(context: Context, store: Store) -> None:
    kept: dict[str, object] = {}
    for text in [*SEPARATORS, *UNICODE, *SURROGATES]:
        task: object = {text: [text]}
        what = f"a payload with {short(text, 60)}"
        for task_id in accepted(context, what, partial(store.add_task, task)):
            kept[task_id] = task
    expect_tasks(store, kept)


@case("L0-TEXT-008", "a task of 16 MB comes back whole", "D25", limit_s=120.0)
def big_task(context: Context, store: Store) -> None:
    small = store.add_task("small")
    big = "0123456789abcdef" * (SIZE_16_MB // 16)
    kept = accepted(context, "a task of 16 MB", lambda: store.add_task(big))
    last = store.add_task("last")
    expect_tasks(store, {small: "small", last: "last", **dict.fromkeys(kept, big)})


@case("L0-TEXT-009", "a context of 16 MB comes back whole and can be removed", "D25", limit_s=120.0)
def big_context(context: Context, store: Store) -> None:
    store.add_dead_task("small")
    big = {"blob": "0123456789abcdef" * (SIZE_16_MB // 16)}
    if not accepted(context, "a context of 16 MB", lambda: store.add_dead_task("big", big)):
        expect_equal("dead tasks", store.dead_ids(), ["small"])
        return
    store.add_dead_task("last")
    found = store.find_dead_task("big")
    expect(found is not None and found.context == big, "the big context came back changed")
    expect_ids("dead tasks", store.dead_ids(), ["small", "big", "last"])
    expect_equal("the count", store.remove_dead_tasks(["big"]), 1)
    expect_ids("dead tasks", store.dead_ids(), ["small", "last"])
