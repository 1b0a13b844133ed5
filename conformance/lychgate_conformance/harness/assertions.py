"""The cases use these assertions. The message of a failure shows both values in one line."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping

from lychgate_conformance.adapter.wire import short
from lychgate_conformance.harness.store import CallError, Store
from lychgate_conformance.verdict import Failed


def expect(condition: bool, message: str) -> None:
    """Fail the case with `message` unless the condition holds."""
    if not condition:
        raise Failed(message)


def expect_value(what: str, got: object, wanted: object, exact: bool) -> None:
    """Check that a stored value came back. Unless `exact` is true, compare numbers as doubles."""
    if not exact:
        got, wanted = _rounded(got), _rounded(wanted)
    expect_equal(what, got, wanted)


def _rounded(value: object) -> object:
    """Convert every integer to a double, at any depth."""
    if isinstance(value, dict):
        return {key: _rounded(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_rounded(item) for item in value]
    if isinstance(value, int) and not isinstance(value, bool):
        return float(value)
    return value


def expect_equal(what: str, got: object, wanted: object) -> None:
    """Check that the values are equal and have the same JSON types, so that True is not 1."""
    if not same(got, wanted):
        raise Failed(f"{what}: got {short(got)}, expected {short(wanted)}")


def same(a: object, b: object) -> bool:
    """Compare two values at any depth, and keep bool, int and float apart."""
    if isinstance(a, dict) and isinstance(b, dict):
        return a.keys() == b.keys() and all(same(a[key], b[key]) for key in a)
    if isinstance(a, list) and isinstance(b, list):
        return len(a) == len(b) and all(map(same, a, b))
    return type(a) is type(b) and a == b


def expect_ids(what: str, got: Iterable[str], wanted: Iterable[str]) -> None:
    """Check that both have the same ids equally often, in any order."""
    have, want = Counter(list(got)), Counter(list(wanted))
    if have == want:
        return
    notes = []
    if lost := list((want - have).elements()):
        notes.append(f"{len(lost)} missing, such as {short(lost[0], 60)}")
    if extra := list((have - want).elements()):
        notes.append(f"{len(extra)} too many, such as {short(extra[0], 60)}")
    raise Failed(f"{what}: {'; '.join(notes)}")


def expect_order(what: str, got: list[str], wanted: list[str]) -> None:
    """Check that both have the same ids in the same order."""
    expect_ids(what, got, wanted)
    if got != wanted:
        at = next(i for i, pair in enumerate(zip(got, wanted, strict=True)) if pair[0] != pair[1])
        raise Failed(
            f"{what}: {short(got[at], 60)} at place {at}, expected {short(wanted[at], 60)}"
        )


def expect_tasks(store: Store, wanted: Mapping[str, object], exact: bool = True) -> None:
    """Check that exactly these tasks are pending, each once and with its payload."""
    waiting = store.pending_tasks()
    expect_ids("pending tasks", [it.task_id for it in waiting], wanted)
    for it in waiting:
        expect_value("a task", it.task, wanted[it.task_id], exact)


def rejected(call: Callable[[], object]) -> CallError | None:
    """Make the call and return its error, or None if it succeeded."""
    try:
        call()
    except CallError as error:
        return error
    return None
