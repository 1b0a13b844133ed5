"""The judge accepts the histories that a queue may produce, and says why it rejects the others."""

from __future__ import annotations

import pytest

from model_tests.harness.events import (
    Began,
    Drained,
    Ended,
    Enqueued,
    Enqueuing,
    Event,
    Heard,
    Killed,
    MayRepeat,
    NotEnqueued,
    Retried,
    Retrying,
    Rules,
    Seen,
    Silent,
    Started,
    Stopped,
    Stopping,
    Time,
)
from model_tests.harness.queue_history import Rejected, judge

SQL, DISK = Rules(max_crashes=2), Rules(atomic=False, max_crashes=2)
EMPTY = Seen({}, set())


def put(task: str, due: float | None = None, key: str | None = None) -> list[Event]:
    return [Enqueuing(task, due, key, max_retries=1), Enqueued(task)]


def suppressed(task: str, by: str, key: str = "k") -> list[Event]:
    return [Enqueuing(task, key=key), Enqueued(task, suppressed_by=by)]


def run(worker: str, attempt: int, number: int, failed: bool = False) -> list[Event]:
    return [Began("a", worker, attempt, number), Ended(number, failed)]


WAITS: list[Event] = [Started("v"), Started("w"), *put("a")]
RUNS = [*WAITS, Began("a", "v", 1, 1)]
CRASHED = [*RUNS, Killed("v")]
DEAD = [*WAITS, *run("v", 1, 1, True), *run("v", 2, 2, True)]
REVIVED = [*DEAD, Retrying("a"), Retrying("a"), Retried("a"), Retried("a"), *run("w", 1, 3)]
KEYED: list[Event] = [Started("v"), *put("a", key="k")]
NEIGHBOUR = [*put("b"), Began("b", "w", 1, 9)]

# A row consists of a common beginning, an allowed end, a forbidden end, and the judge's reason.
Row = tuple[list[Event], list[Event], list[Event], str]
ROWS: dict[str, Row] = {
    "lost": (WAITS, [Seen({}, {"a"})], [EMPTY], "is lost"),
    "lost in a kill": (CRASHED, [Seen({}, {"a"})], [EMPTY], "is lost"),
    "lost retry": (RUNS, [Ended(1), EMPTY], [Ended(1, True), EMPTY], "is lost"),
    "stuck": (CRASHED, [*run("w", 2, 2), Drained()], [Drained()], "stuck"),
    "early": (
        [Started("v"), *put("a", due=5)],
        [Time(5), *run("v", 1, 1)],
        [Time(4.9), *run("v", 1, 1)],
        "before it is due",
    ),
    "early retry": (
        [*RUNS, Time(3), Ended(1, True, retry_in=2), Time(4)],
        [Time(5), *run("v", 2, 2)],
        run("v", 2, 2),
        "before it is due",
    ),
    "two runs at once": (RUNS, [Silent("v"), *run("w", 2, 2)], run("w", 2, 2), "without a claim"),
    "a fault that is over": (
        [Started("v"), Started("w"), Silent("v")],
        [*put("a"), Began("a", "v", 1, 1), Heard("v"), *run("w", 2, 2)],
        [Heard("v"), *put("a"), Began("a", "v", 1, 1), *run("w", 2, 2)],
        "without a claim",
    ),
    "ended claim": (
        [*WAITS, Silent("v"), Began("a", "w", 2, 1)],
        [Ended(1), EMPTY],
        run("v", 1, 2),
        "without a claim",
    ),
    "unfenced finish": (
        [*RUNS, Silent("v"), Began("a", "w", 2, 2), Ended(1)],
        [Ended(2), EMPTY],
        [EMPTY],
        "is lost",
    ),
    "repeated": ([*RUNS, Ended(1)], [Killed("v"), *run("w", 2, 2)], run("w", 1, 2), "without a"),
    "uncounted failure": ([*RUNS, Ended(1, True)], run("v", 2, 2), run("v", 1, 2), "attempt 1"),
    "uncounted crash": (CRASHED, run("w", 2, 2), run("w", 1, 2), "not counted"),
    "crash counted twice": (CRASHED, run("w", 2, 2), run("w", 3, 2), "attempt 3"),
    "stop counted": (
        [*RUNS, Stopping("v"), Stopped("v")],
        run("w", 1, 2),
        run("w", 2, 2),
        "attempt 2",
    ),
    "no grace": (
        [*RUNS, Stopping("v", grace=5)],
        [Time(5), Stopped("v")],
        [Stopped("v")],
        "still claimed",
    ),
    "dead too soon": ([*RUNS, Ended(1, True)], [Seen({})], [Seen({"a": 1})], "without a cause"),
    "dead without a run": (
        [Started("v")],
        [Enqueuing("a", unloadable=True), Seen({"a": 0})],
        [Enqueuing("a"), Seen({"a": 0})],
        "without a cause",
    ),
    "dead too late": (DEAD, [Drained(), Seen({"a": 2})], run("v", 3, 3), "without a claim"),
    "attempts of the dead": (DEAD, [Seen({"a": 2})], [Seen({"a": 3})], "after 3 attempts"),
    "dead record lost": ([*DEAD, Drained()], [Seen({"a": 2})], [EMPTY], "missing from the dead"),
    "dead neighbour": (
        [*RUNS, *NEIGHBOUR, Killed("v"), Started("x")],
        [Ended(9), Began("a", "w", 2, 2), Killed("w"), Seen({"a": 2})],
        [Killed("w"), Seen({"a": 2})],
        "dead without a cause",
    ),
    "suspect joins": (
        [*RUNS, *NEIGHBOUR, Killed("v")],
        [Ended(9), *run("w", 2, 2)],
        run("w", 2, 2),
        "is not alone",
    ),
    "suspect is joined": (
        [*CRASHED, Began("a", "w", 2, 2)],
        [Ended(2), *NEIGHBOUR],
        NEIGHBOUR,
        "must run alone",
    ),
    "key held in the run": (
        KEYED,
        [*suppressed("b", "a"), *run("v", 1, 1)],
        [Began("a", "v", 1, 1), *suppressed("b", "a")],
        "does not hold that key",
    ),
    "other key": (KEYED, suppressed("b", "a"), suppressed("b", "a", "l"), "does not hold"),
    "key ignored": (
        [Started("v"), *put("a", due=5, key="k")],
        [Time(5), *put("b", key="k")],
        put("b", key="k"),
        "should have been suppressed",
    ),
    "rolled back": (
        [Started("v"), Enqueuing("a")],
        run("v", 1, 1),
        [NotEnqueued("a"), *run("v", 1, 1)],
        "was not added",
    ),
    "two successors": (REVIVED, [Drained(), EMPTY], run("w", 1, 4), "without a"),
    "no successor": (
        [*DEAD, Retrying("a"), Retried("a")],
        [Seen({}, {"a"})],
        [EMPTY],
        "is lost",
    ),
    "a copy is lost": ([*WAITS, MayRepeat()], [*run("v", 1, 1), *run("v", 1, 2)], [EMPTY], "lost"),
}


@pytest.mark.parametrize("name", ROWS)
def test_the_judge_tells_two_histories_apart(name: str) -> None:
    beginning, allowed, forbidden, reason = ROWS[name]
    judge(beginning + allowed, SQL)
    with pytest.raises(Rejected) as raised:
        judge(beginning + forbidden, SQL)
    assert reason in raised.value.reason
    assert "Enqueuing(task='a'" in str(raised.value)


def test_only_the_disk_backend_may_have_a_task_both_waiting_and_dead() -> None:
    history = [*DEAD, Killed("v"), Seen({"a": 2}, {"a"})]
    judge(history, DISK)
    with pytest.raises(Rejected, match="should have left the store"):
        judge(history, SQL)
