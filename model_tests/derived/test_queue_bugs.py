"""The simulation finds deliberate bugs in the queue, and reports each with the right failure."""

from __future__ import annotations

import inspect
import textwrap
from typing import Any, NamedTuple

import pytest

from derived.test_queue import quiet, search  # noqa: F401
from derived.test_queue_stories import sweep
from lychgate import aio
from lychgate.aio.queue import Coroutines
from lychgate.queue import outcomes, policy, requeue, runner, worker
from lychgate.queue.adapter import BackendStore, Held
from lychgate.queue.backpressure import BackPressure
from lychgate.queue.process import Process
from lychgate.queue.ticker import Ticker
from lychgate.queue.timetable import Timetable
from lychgate.queue.worker import Worker
from lychgate.sql.statements import Statements
from lychgate.sql.store import SqlStore

pytestmark = pytest.mark.slow


class Bug(NamedTuple):
    """A text substitution in one function, with the story and the store that reveal it.

    `message` is a regular expression that the failure must match.
    """

    owner: object
    function: str
    old: str
    new: str
    story: str
    storage: str
    message: str
    seam: str | None = None  # If this is set, faults occur only at this seam, which saves time.

    def inject(self, monkeypatch: pytest.MonkeyPatch) -> None:
        function = inspect.unwrap(getattr(self.owner, self.function))
        source = textwrap.dedent(inspect.getsource(function))
        assert source.count(self.old) == 1
        changed: dict[str, Any] = {}
        exec(source.replace(self.old, self.new), function.__globals__, changed)
        monkeypatch.setattr(self.owner, self.function, changed[self.function])


LOST = "is lost|missing from the dead tasks"
STUCK = "stuck|waits beside an idle thread|does not run|left a task that was due|waits for the next"
RUNS_AGAIN = "runs again|without a claim|cannot be at attempt|runs before it is due"
MISCOUNTED = (
    "cannot be at attempt|cannot have died after|dead without a cause|crash was not counted"
)

BUGS = {
    # These are bugs of the worker.
    "a thread claims in advance": Bug(
        Worker,
        "_claim",
        "    return None if",
        "    if claim: self._store.claim(slot._replace(number=~slot.number))\n    return None if",
        "one_worker",
        "memory",
        "does not run|still claimed",
    ),
    "no look at the lease": Bug(
        Worker,
        "_run",
        "now - renewed_at <= self._store.lease / 2 and ",
        "",
        "two_workers",
        "sqlite",
        "begins under a lost claim",
        "after claim",
    ),
    "a lease counts from the result": Bug(
        Worker,
        "_repeat",
        "call(), began",
        "call(), self._clock.elapsed()",
        "every_outcome",
        "sqlite",
        "begins under a lost claim",
        "after claim",
    ),
    "a run begins after a stop": Bug(
        Worker,
        "_run",
        " and not self._is_stopping()",
        "",
        "stop_within_the_grace",
        "memory",
        "begins after a stop",
    ),
    "a failed finish is not repeated": Bug(
        Worker,
        "_finish",
        "self._repeat(partial(finish, outcome), patience)\n    except Refused",
        "finish(outcome), 0\n    except OSError:\n        return None\n    except Refused",
        "one_worker",
        "plain",
        RUNS_AGAIN + "|without storing an outcome|two outcomes",
        "before finish",
    ),
    "a stop ends the repetition of a finish": Bug(
        Worker,
        "_repeat",
        "self._phase >= until",
        "self._is_stopping()",
        "stop_within_the_grace",
        "plain",
        "without storing an outcome",
        "before finish",
    ),
    "a stop waits for the store": Bug(
        Worker, "run", "LEAVE_S", "None", "stop_within_the_grace", "memory", "a stop is late"
    ),
    "no grace": Bug(
        Worker,
        "run",
        "self._limits.grace",
        "0",
        "stop_after_the_grace",
        "memory",
        "grace is too short",
    ),
    "a late thread stores its outcome": Bug(
        Worker,
        "_run",
        "return None  #",
        "pass  #",
        "stop_after_the_grace",
        "memory",
        "two outcomes",
    ),
    "a claim wakes no other thread": Bug(
        Worker,
        "_work",
        "self.wake()",
        "pass",
        "one_worker",
        "memory",
        "waits for the next poll|beside an idle",
    ),
    "every idle thread polls": Bug(
        Worker, "_wait_for_poll", "self._polling, ", "", "one_worker", "memory", "polls too often"
    ),
    "until_idle ends at the first idle thread": Bug(
        Worker,
        "_become_idle",
        " and not self._busy",
        "",
        "producer_worker_producer",
        "memory",
        "until_idle|without a reason",
    ),
    "a suspect does not wait": Bug(
        Worker,
        "_run_alone",
        "self._busy == {slot} or",
        "True or",
        "killer",
        "plain",
        "not alone|must run alone",
    ),
    "others claim next to a suspect": Bug(
        Worker,
        "_wait_for_poll",
        "self._suspect is None or",
        "True or",
        "killer",
        "plain",
        "not alone|must run alone|a thread spins",
    ),
    "a neighbour of a killer dies": Bug(
        worker,
        "is_suspect",
        "job.crashes >= max(1, crashes_max - 1)",
        "False",
        "killer",
        "plain",
        "not alone|never ends",
    ),
    "a crash does not count as an attempt": Bug(
        outcomes, "after_crash", "job.attempts + 1", "job.attempts", "killer", "plain", MISCOUNTED
    ),
    "a failed run keeps the crashes": Bug(
        outcomes,
        "after_failure",
        "crashes=0, ",
        "",
        "crashes_between_failures",
        "plain",
        "wrong counts",
    ),
    "the backoff ignores the attempt": Bug(
        policy,
        "_interval",
        "backoff(attempt, draw)",
        "backoff(1, 0)",
        "retry_policies",
        "memory",
        "wrong delay",
    ),
    "a damaged value is not kept": Bug(
        outcomes.UnloadableTasks,
        "outcome",
        "dead_letter(",
        "after_refusal(",
        "bad_values",
        "memory",
        "is not kept",
    ),
    "an unknown task dies at once": Bug(
        outcomes.UnloadableTasks,
        "outcome",
        "error.elsewhere",
        "False",
        "old_release",
        "memory",
        "before a new release",
    ),
    "a retry sees changed arguments": Bug(
        runner.Runner,
        "_call",
        "from_json(to_json(job))",
        "job",
        "one_worker",
        "memory",
        "what an earlier one did",
    ),
    # These are bugs of the producer.
    "an enqueue wakes no thread": Bug(
        Process,
        "try_put",
        "if due_tasks:",
        "if False:",
        "one_worker",
        "memory",
        "waits for the next poll",
    ),
    "a task waits for room": Bug(
        Process,
        "try_put",
        "current() is None and ",
        "",
        "back_pressure",
        "memory",
        "a task has waited|QueueFull",
    ),
    "a producer does not count its own tasks": Bug(
        BackPressure,
        "admit",
        "+= due_tasks",
        "+= 0",
        "back_pressure",
        "memory",
        "passes the high-water mark",
    ),
    "a full queue is never counted again": Bug(
        BackPressure,
        "admit",
        "if must_count else",
        "if must_count and not self._is_full else",
        "back_pressure",
        "memory",
        "has room",
    ),
    "a successor keeps the dead id": Bug(
        requeue,
        "successor",
        "NewTask(f",
        "NewTask(dead.task_id or f",
        "operators",
        "plain",
        LOST + "|fresh",
    ),
    "a successor gets a random id": Bug(
        requeue,
        "successor",
        "ascii((",
        "ascii((now, id(dead), ",
        "operators",
        "plain",
        "two successors",
    ),
    # These are bugs of the adapter.
    "a claim is not recorded": Bug(
        BackendStore,
        "claim",
        "self._write_running(held, held.claim.value)",
        "pass",
        "killer",
        "plain",
        MISCOUNTED + "|never ends",
    ),
    "a run begins although recording its claim has failed": Bug(
        BackendStore,
        "claim",
        "suppress(Refused)",
        "suppress(Exception)",
        "killer",
        "plain",
        MISCOUNTED + "|without its mark",
        "inside claim",
    ),
    "a lost claim is not returned again": Bug(
        BackendStore, "claim", "self._held.get(slot) or ", "", "one_worker", "plain", STUCK
    ),
    "a failed put is forgotten": Bug(
        BackendStore,
        "_add",
        "finally:",
        "except ():\n        pass\n    else:",
        "one_worker",
        "plain",
        STUCK,
    ),
    "removal before the dead letter": Bug(
        BackendStore,
        "finish",
        "give_up(held",
        "self._tasks.remove_task(task_id); give_up(held",
        "operators",
        "plain",
        LOST,
        "inside finish",
    ),
    "a second dead record": Bug(
        Held,
        "add_dead_task",
        "not self.is_dead_lettered",
        "True",
        "operators",
        "plain",
        "two dead records",
        "inside finish",
    ),
    "a change during a tick is missed": Bug(
        Ticker,
        "_wait",
        " and not self._has_changed)",
        ")",
        "lone_producer",
        "disk",
        "fsync is late|beside an idle",
    ),
    "a failed tick is not repeated": Bug(
        Ticker,
        "_tick_while_needed",
        "seconds = SOON_S",
        "seconds = None",
        "lone_producer",
        "disk",
        "fsync is late|beside an idle",
        "inside heartbeat",
    ),
    "a delay is ignored": Bug(
        Timetable,
        "add",
        "publish_at <= self._clock.now()",
        "True",
        "one_worker",
        "plain",
        "before it is due",
    ),
    "a clock that is set back delays a task": Bug(
        Timetable,
        "count_due",
        "min(deadline, publish_at - lead)",
        "publish_at - lead",
        "clock_jumps",
        "plain",
        "beside an idle thread",
    ),
    # These are bugs of the SQL backend.
    "the key is the id": Bug(
        Process,
        "new_tasks",
        "self._ids.next()",
        "key or self._ids.next()",
        "keys",
        "sqlite",
        "fresh",
    ),
    "a key is kept while its task runs": Bug(
        Statements,
        "claim",
        "_CLAIMED",
        "_CLAIMED.replace(', task_key = NULL', '')",
        "keys",
        "sqlite",
        "does not hold that key",
    ),
    "a claim in the database is not returned again": Bug(
        SqlStore,
        "claim",
        "self._sql.renew(db, *slot) or ",
        "",
        "one_worker",
        "sqlite",
        STUCK + "|polls too often|nothing to wait for",
    ),
    "a late finish is not fenced": Bug(
        Statements,
        "_replace",
        "{_FENCE}",
        "id = :id",
        "two_workers",
        "sqlite",
        "stored under a lost claim",
        "before finish",
    ),
    "a heartbeat renews nothing": Bug(
        Statements,
        "beat",
        '"owner": owner',
        '"owner": "other"',
        "two_workers",
        "sqlite",
        RUNS_AGAIN + "|" + MISCOUNTED,
    ),
    "two operators both add a successor": Bug(
        SqlStore,
        "retry_dead",
        " if dead in dropped",
        "",
        "operators",
        "sqlite",
        RUNS_AGAIN,
        "before retry_dead",
    ),
    "the backlog counts delayed tasks": Bug(
        Statements,
        "backlog",
        "{_DUE_TASKS}",
        "lychgate_tasks",
        "back_pressure",
        "sqlite",
        "that are not due",
    ),
    # These are bugs of the asyncio layer.
    "a cancelled run waits for the grace": Bug(
        aio.Queue, "run", "worker.end_grace()", "pass", "cancellation", "memory", "cancelled"
    ),
    "a coroutine outlives its worker": Bug(
        Coroutines, "cancel", "task.cancel()", "pass", "stop_after_the_grace", "memory", "outlives"
    ),
    "a cancelled task has succeeded": Bug(
        aio.queue,
        "_error_of",
        "    except BaseException",
        "    except asyncio.CancelledError:\n        pass\n    except BaseException",
        "one_worker",
        "memory",
        "has raised",
    ),
    "a coroutine has no time limit": Bug(
        runner,
        "_within",
        "timeout(seconds)",
        "timeout(None)",
        "time_limit",
        "memory",
        "not cancelled at its time limit",
    ),
}


@pytest.mark.parametrize("bug", BUGS.values(), ids=BUGS)
def test_a_story_shows_a_bug(bug: Bug, monkeypatch: pytest.MonkeyPatch) -> None:
    bug.inject(monkeypatch)
    with pytest.raises(AssertionError, match=bug.message):
        sweep(bug.story, bug.storage, times=2000, at=bug.seam)


def test_hypothesis_shrinks_a_failure_to_readable_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    """This bug needs no fault and no special schedule, so the shrunk example has neither.

    The number of steps is not checked, because the shrinker sometimes keeps a few idle ones.
    """
    bug = BUGS["every idle thread polls"]
    bug.inject(monkeypatch)
    with pytest.raises(AssertionError, match=bug.message) as failure:
        search(bug.storage, examples=500, repeatable=True)
    steps = [note for note in failure.value.__notes__ if note.startswith("state.")]
    assert steps[0].startswith("state.begin(") and "seed=0," in steps[0], steps
    assert "traps=[]" in steps[0] and not any("state.strike(" in step for step in steps), steps
