"""Test scripts, and what the oracle allows after a crash in the middle of one (D17, W3, D29)."""

from __future__ import annotations

from dataclasses import replace

import pytest

from lychgate_conformance.adapter.shape import OPTIONAL, REQUIRED
from lychgate_conformance.adapter.wire import Json
from lychgate_conformance.blackbox.dialect import call_of, fitted, parse_words
from lychgate_conformance.blackbox.script import (
    Answered,
    Script,
    TaskScriptHistory,
    agreeing,
    place_acks,
)
from lychgate_conformance.capabilities import DISK
from lychgate_conformance.oracle.after_crash import View
from lychgate_conformance.verdict import NotSupported

OK = {"ok": None}


ALL_METHODS = {*REQUIRED, *OPTIONAL}


def history(text: str, frequency: float = 0.0, **capabilities: object) -> TaskScriptHistory:
    """Return a history in which each operation was acknowledged, and takes one entry of the log."""
    answered = []
    for place, word in enumerate(Script.of(text).words):
        plain = word.kind in ("open", "exit")
        call = None if plain else call_of(word, place, 1)
        reply: Json = {"ok": word.keys[0]} if word.kind == "task" else OK
        if word.kind == "drop":
            reply = {"ok": len(word.keys)}
        answered.append(Answered(word, call, reply, place))
    held = replace(DISK, **capabilities)  # type: ignore[arg-type]  # Tests pass any field.
    return TaskScriptHistory(answered, held, frequency)


Ids = tuple[tuple[str, ...], tuple[str, ...]]
"""These are the ids of the dead tasks and of the waiting tasks."""


def ids(view: View) -> Ids:
    return tuple(it.task_id for it in view.dead), tuple(sorted(it[0] for it in view.pending))


def seen(found: TaskScriptHistory, acked: int, host_crash: bool = True) -> set[Ids]:
    return {ids(it) for it in found.views(acked, host_crash)}


def test_a_script_is_parsed_and_printed() -> None:
    text = "open 2/open task:a*9000 2/dead:b drop:a+b sync exit"
    assert str(Script(parse_words(text))) == text
    assert {it.worker for it in Script.of(text).words} == {1, 2}
    with pytest.raises(ValueError, match="unknown word 'add:a'"):
        parse_words("open add:a")


def test_the_operation_in_flight_may_have_happened_or_not() -> None:
    """The record may exist before its add returns, and must exist afterwards (D17)."""
    answered = history("open dead:a dead:b")
    assert seen(answered, 0) == {((), ())}
    assert seen(answered, 1) == {((), ()), (("a",), ())}
    assert seen(answered, 2) == {(("a",), ()), (("a", "b"), ())}
    assert seen(answered, 3) == {(("a", "b"), ())}


def test_a_batched_task_is_durable_with_the_next_sync() -> None:
    """A power cut may lose an acknowledged task before its fsync, but a kill may not (W3)."""
    answered = history("open task:a sync task:b", 3600.0)
    assert seen(answered, 2) == {((), ()), ((), ("a",))}
    assert seen(answered, 2, host_crash=False) == {((), ("a",))}
    assert seen(answered, 3) == {((), ("a",)), ((), ("a", "b"))}
    assert seen(answered, 4) == {((), ("a",)), ((), ("a", "b"))}
    assert seen(answered, 4, host_crash=False) == {((), ("a", "b"))}


def test_the_sync_of_another_worker_promises_nothing() -> None:
    answered = history("open 2/open task:a 2/sync", 3600.0)
    assert ((), ()) in seen(answered, 4)


def test_policies_of_fsync() -> None:
    always = history("open task:a", 3600.0, fsync_policy="always")
    assert seen(always, 2) == {((), ("a",))}
    never = history("open task:a sync", 0.0, fsync_policy="never")
    assert seen(never, 3) == {((), ()), ((), ("a",))}


def test_a_handoff_never_loses_the_task() -> None:
    """At every moment the task is waiting or dead (U3)."""
    answered = history("open task:a dead:a done:a")
    for acked in range(2, 5):
        assert all("a" in (*dead, *tasks) for dead, tasks in seen(answered, acked))


def test_what_a_recovery_showed_as_absent_stays_absent() -> None:
    """A record that was absent after one recovery cannot appear after the next (D29)."""
    answered = history("open dead:a dead:b")
    states = answered.states(2, True)
    shown = next(it for it in answered.views(2, True) if len(it.dead) == 1)
    (absent,) = agreeing(states, shown)
    assert [it.task_id for it in absent.dead] == ["a"]


def test_acknowledgements_are_the_last_lines_of_each_adapter() -> None:
    answered = history("open 2/open dead:a 2/dead:b exit").answered
    lines = [(0, 0), (1, 0), (0, 3), (1, 4), (0, 9), (1, 12)]
    assert [it.at for it in place_acks(lines, answered, [1, 2])][:4] == [3, 4, 9, 12]


def test_the_length_of_the_log_says_which_operations_were_acknowledged() -> None:
    answered = history("open dead:a dead:b")
    assert [answered.acked(upto) for upto in range(5)] == [0, 1, 2, 3, 3]


@pytest.mark.parametrize(
    "text, lacks, expected",
    [
        ("open task:a task:b done:a", "", "open task:a task:b tick done:a"),
        ("open task:a close", "", "open task:a tick close"),
        ("open 2/open dead:a 2/task:b", "list_dead_tasks tick", "open 2/open 2/task:b"),
        ("open dead:a drop:a task:b", "remove_dead_tasks", "open dead:a tick task:b"),
        ("open list", "", "open list"),
    ],
)
def test_a_script_is_fitted_to_its_backend(text: str, lacks: str, expected: str) -> None:
    """A script leaves out the methods that the backend lacks, and uses `tick` if it exists.

    See requirements D1 and D2.
    """
    methods = ALL_METHODS - set(lacks.split())
    assert " ".join(map(str, fitted(parse_words(text), methods))) == expected


def test_a_script_of_which_nothing_is_left_is_not_supported() -> None:
    for text, name in (("open dead:a", "add_dead_task"), ("open task:a sync", "sync")):
        with pytest.raises(NotSupported, match=f"no {name}"):
            fitted(parse_words(text), ALL_METHODS - {name})
