"""Check those guarantees of the queue that need a clock or a count.

The specification cannot express them, so the judge of histories does not check them. `WatchedStore`
wraps the store of each queue, and reports each call to `Promises`. Most guarantees are checked
whenever all threads wait. They are suspended for a short time after a fault, because the queue
needs that time to recover.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from derived.queue_inputs import (
    DAMAGE,
    MAX_RETRIES,
    TIME_LIMIT_S,
    WRITE_ONCE,
    Delay,
    delay_after,
)
from derived.queue_storages import POLL_S
from harness import events
from lychgate.backend import Depth
from lychgate.errors import ClosedError, ConfigError, Refused
from lychgate.queue.errors import StoreUnavailable, TimeLimitExceeded, Unloadable
from lychgate.queue.store import (
    Claim,
    DeadLetter,
    Done,
    GiveBack,
    NewTask,
    Outcome,
    Receipt,
    Retry,
    Slot,
)
from lychgate.queue.task import current
from lychgate.queue.worker import Phase
from lychgate.records import DeadTask

if TYPE_CHECKING:
    from derived.queue_world import Node, World

# These documented times are not imported, so that a test fails if the engine's constants change.
LEAVE_S = 5.0
CLEAN_UP_S = 1.0
WATCH_S = 0.5
ROUNDING_S = 0.01


@dataclass(eq=False)
class Shift:
    """A shift is one call of `Queue.run`, from its start to its return."""

    name: str
    node: Node
    until_idle: bool
    began_at: float
    worker: Any = None
    stopped_at: float | None = None
    was_asked_to_stop: bool = False
    had_run_at_stop: bool = False
    is_silent: bool = False
    has_claimed: bool = False
    has_overrun: bool = False
    frozen_s: float = 0.0
    free_since: float = math.inf  # The worker has had an idle thread since this time.
    woken: tuple[float, int] = (-math.inf, 0)  # These are the time and step of the last `wake`.
    heartbeat_due_at: float = math.inf
    idle_polls: int = 0
    reasons_to_poll: int = 0
    claims: dict[int, Claim] = field(default_factory=dict)  # The keys are the slots' numbers.
    ending: dict[int, Claim] = field(default_factory=dict)  # A `finish` is in progress for these.
    runs: list[RunUnderWay] = field(default_factory=list)
    # These slots have not yet stored their outcome.
    unstored: set[int] = field(default_factory=set)

    def is_stopping(self) -> bool:
        return self.worker is not None and bool(self.worker._is_stopping())


@dataclass(eq=False)
class RunUnderWay:
    """One run of a task.

    At `limit_at` its time limit ends, and at `hangs_at` the worker must give up on it.
    """

    number: int
    shift: Shift
    claim: Claim
    attempt: int
    limit_at: float
    hangs_at: float
    has_ended: bool = False
    error: BaseException | None = None


@dataclass(eq=False)
class Waiting:
    """A task that waits in the store. Its times are set when the call that stores it returns."""

    due_at: float = math.inf
    publish_at: float = math.inf  # This is `due_at` on the wall clock.
    step: int = 0
    owner: Shift | None = None  # Unless the store is shared, only this worker can claim it.


class Promises:
    """This keeps its own record of the tasks and workers, and checks the queue against it."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._scheduler = world.scheduler
        self.waiting: dict[str, Waiting] = {}
        self.stored: set[str] = set()  # The store may contain these tasks, but no others.
        self.successors: dict[str, str] = {}
        self.damaged: dict[str, object] = {}  # This maps ids to the damaged values in the store.
        self.may_be_dead: set[str] = set()  # A valid claim has tried to dead-letter these tasks.
        self.last_work_at = self.last_retry_due_at = 0.0
        self._most_stored = 0  # This is the largest size of `stored` since the last `check`.
        self.has_doubts = False  # If this is set, `stored` may name tasks that the store lacks.
        self._first_claimed_at: dict[str, float] = {}
        self._runs: dict[int, RunUnderWay] = {}  # The keys are the ids of the claims.
        self._tokens: Counter[str] = Counter()
        self._stalled: Counter[Node] = Counter()

    def check(self) -> None:
        """Check the guarantees at a moment when all threads wait."""
        world, now = self._world, self._scheduler.now
        self._most_stored = len(self.stored)
        for shift in world.shifts:
            self._a_stop_ends_in_time(shift)
            self._an_idle_worker_polls_once(shift)
            if shift.claims:
                self.last_work_at = now
            if now < world.steady_at:
                shift.free_since = math.inf
        if now < world.steady_at:
            return
        for node in world.nodes:
            since = world.storage.unsynced_since(node.process)
            is_late = since is not None and now > since + world.fsync_frequency + ROUNDING_S
            assert not is_late, "an fsync is late"
        for shift in world.shifts:
            self._a_worker_ends_when_it_can(shift)
            if shift.stopped_at is None:
                self._a_worker_owns_only_what_it_runs(shift)
                self._no_task_waits_beside_an_idle_thread(shift)
                is_late = any(now > run.hangs_at + WATCH_S + ROUNDING_S for run in shift.runs)
                assert not is_late, "a run exceeds its time limit, and the worker goes on"
            assert not shift.runs or now <= shift.heartbeat_due_at, "a heartbeat is late"

    def _a_stop_ends_in_time(self, shift: Shift) -> None:
        if shift.stopped_at is not None:
            allowed = self._world.limits.grace + LEAVE_S + CLEAN_UP_S + shift.frozen_s
            assert self._scheduler.now <= shift.stopped_at + allowed + ROUNDING_S, "a stop is late"

    def _an_idle_worker_polls_once(self, shift: Shift) -> None:
        due_polls = (self._scheduler.now - shift.began_at) / POLL_S
        allowed = self._world.limits.concurrency + due_polls + shift.reasons_to_poll + 1
        assert shift.idle_polls <= allowed, "an idle worker polls too often"

    def _a_worker_ends_when_it_can(self, shift: Shift) -> None:
        must_end = shift.until_idle or shift.was_asked_to_stop or shift.stopped_at is not None
        is_busy = shift.node.coroutines or self._at_work(shift)
        assert is_busy or not must_end, "a worker that has nothing to wait for does not end"

    def _a_worker_owns_only_what_it_runs(self, shift: Shift) -> None:
        at_work = self._at_work(shift)
        waits_to_run_alone = at_work > 0 and self._has_suspect(shift)
        assert len(shift.claims) <= at_work + waits_to_run_alone, "a claimed task does not run"

    def _no_task_waits_beside_an_idle_thread(self, shift: Shift) -> None:
        now = self._scheduler.now
        if self._at_work(shift) >= self._world.limits.concurrency or self._has_suspect(shift):
            shift.free_since = math.inf
            return
        shift.free_since = min(shift.free_since, now)
        # Each stalled call may be a poll that finds nothing, so it allows one more interval.
        polls_s = POLL_S * (1 + self._stalled[shift.node])
        for task_id, task in self.waiting.items():
            since, label = self._available_since(task, shift), self._world.labels[task_id]
            is_late = now > max(since, shift.free_since) + polls_s + ROUNDING_S
            assert not is_late, f"{label} waits beside an idle thread"
            was_woken = since <= now and (now, task.step) <= shift.woken
            assert self._stalled[shift.node] or not was_woken, f"{label} waits for the next poll"

    def _available_since(self, task: Waiting, shift: Shift) -> float:
        """Return the time from which a claim of this worker must find the task."""
        world, now = self._world, self._scheduler.now
        if not world.storage.is_shared and task.owner is shift:
            return task.due_at
        since = max(task.due_at, now + (task.publish_at - self._scheduler.wall()))
        if world.storage.is_shared or world.storage.is_for_one_process:
            return since
        return math.inf  # On disk, another process may still have the task.

    def _at_work(self, shift: Shift) -> int:
        return len(shift.runs) + self._stalled[shift.node]

    def _has_suspect(self, shift: Shift) -> bool:
        """Return True if the worker holds a task that has crashed so often that it must
        run alone.
        """
        claims = [*shift.claims.values(), *shift.ending.values()]
        crashes = [_field(claim, "crashes") for claim in claims]
        return bool(
            max(filter(None, crashes), default=0) >= max(1, self._world.limits.crashes_max - 1)
        )

    # The simulated application calls the following methods.

    def is_undisturbed(self) -> bool:
        """Return True if no fault has occurred yet, so that the counts must be exact."""
        return self._world.trouble_ends_at < 0 and not self.has_doubts

    def returned(self, shift: Shift, error: BaseException | None) -> None:
        """Check that `run` had a valid reason to return or to raise this error."""
        world, now = self._world, self._scheduler.now
        had_trouble = world.trouble_ends_at > shift.began_at
        if isinstance(error, TimeLimitExceeded):
            is_overdue = any(run.hangs_at <= now for run in shift.runs)
            assert shift.has_overrun or is_overdue, "no run has exceeded its time limit"
        elif isinstance(error, StoreUnavailable):
            has_waited = now >= shift.began_at + world.limits.store_timeout
            assert had_trouble and has_waited, "a worker gives up too early"
        elif not shift.was_asked_to_stop:
            assert shift.until_idle, "run has returned without a reason"
            due = [self._available_since(task, shift) for task in self.waiting.values()]
            is_idle = min(due, default=math.inf) >= shift.began_at
            assert shift.node.may_cancel or not shift.had_run_at_stop, (
                "until_idle ends during a run"
            )
            assert is_idle or had_trouble, "until_idle has left a task that was due"
        assert had_trouble or not shift.claims, "run has returned, and a task is still claimed"

    def refused(self, began_at: float) -> None:
        """Check that an enqueue which has raised QueueFull waited long enough for a full queue."""
        limits = self._world.limits
        assert current() is None, "a task has waited for room"
        waited = self._scheduler.now - began_at
        assert waited >= limits.enqueue_timeout - ROUNDING_S, "QueueFull comes too early"
        is_full = self._most_stored > limits.low
        assert is_full or not self.is_undisturbed(), "a queue that has room raises QueueFull"

    def check_depth(self, depth: Depth) -> None:
        stored, due, _ = depth
        assert due <= stored <= len(self.stored), "depth counts too many tasks"
        if self.is_undisturbed():
            now = self._scheduler.now
            surely_later = sum(task.due_at > now + 2 * ROUNDING_S for task in self.waiting.values())
            maybe_later = sum(task.due_at > now for task in self.waiting.values())
            assert stored == len(self.stored), "depth counts too few tasks"
            assert surely_later <= stored - due <= maybe_later, "depth is wrong about what is due"

    def check_dead(self, dead: DeadTask) -> None:
        assert dead.task_id in self.may_be_dead, "a task has died under a lost claim"
        if dead.task_id in self.damaged:
            assert dead.context == self.damaged[dead.task_id], "a damaged value is not kept"
        else:
            name = self._world.work_of(dead.task_id).name
            assert dead.task_class == name, "a dead task has the wrong name"
            assert self._world.labels[dead.task_id] in repr(dead.context), "arguments are lost"

    def began(self, shift: Shift, number: int, attempt: int) -> RunUnderWay:
        assert shift.stopped_at is None, "a run begins after a stop"
        claim = shift.claims[int(self._scheduler.current.name.removeprefix("worker-"))]
        assert not self.is_superseded(claim), "a run begins under a lost claim"
        is_second = any(run.claim.task_id == claim.task_id for run in shift.runs)
        assert self._world.storage.has_leases or not is_second, "two copies run in one worker"
        name = _field(claim, "task")
        limit = TIME_LIMIT_S if shift.node.is_coroutine(name) else None
        limit_at = self._scheduler.now + (limit or math.inf)
        hangs_at = math.inf  # No worker gives up on a run.
        run = RunUnderWay(number, shift, claim, attempt, limit_at, hangs_at)
        shift.runs.append(run)
        self._runs[id(claim)] = run
        return run

    def end(self, run: RunUnderWay, error: BaseException | None) -> None:
        now, has_failed = self._scheduler.now, error is not None
        run.shift.has_overrun |= now >= run.hangs_at
        if run in run.shift.runs:
            run.shift.runs.remove(run)
        if not run.has_ended:
            run.has_ended, run.error = True, error
            delay = Delay(0, 0) if error is None else delay_after(error, run.attempt)
            retry_in = None if delay is None else max(0.0, delay.least - ROUNDING_S)
            self._world.record(events.Ended(run.number, has_failed, retry_in))
        if (
            self.is_undisturbed()
            and run.limit_at < run.hangs_at
            and now > run.limit_at + ROUNDING_S
        ):
            assert has_failed, "a coroutine was not cancelled at its time limit"

    @contextmanager
    def stalled(self, node: Node) -> Iterator[None]:
        self._stalled[node] += 1
        yield
        self._stalled[node] -= 1

    def killed(self) -> None:
        self.has_doubts = True

    def lost_power(self) -> None:
        self.waiting.clear()
        self.stored |= self._world.labels.keys()

    # `WatchedStore` calls the following methods.

    def storing(self, task_id: str) -> Waiting:
        self.stored.add(task_id)
        self._most_stored = max(self._most_stored, len(self.stored))
        self.waiting[task_id] = Waiting()
        return self.waiting[task_id]

    def has_stored(self, task: Waiting, publish_at: float | None, shift: Shift | None) -> None:
        now, wall = self._scheduler.now, self._scheduler.wall()
        task.publish_at = wall if publish_at is None else publish_at + ROUNDING_S
        task.due_at = now + max(0.0, task.publish_at - wall)
        task.step, task.owner = self._scheduler.steps, shift

    def has_not_stored(self, task_id: str) -> None:
        self.stored.discard(task_id)
        self.waiting.pop(task_id, None)

    def claimed(self, shift: Shift, claim: Claim) -> None:
        shift.claims[claim.slot.number] = claim
        self._tokens[claim.task_id] = max(self._tokens[claim.task_id], claim.token)
        self.waiting.pop(claim.task_id, None)
        self.last_work_at = self._scheduler.now
        self._first_claimed_at.setdefault(claim.task_id, self._scheduler.now)

    def is_superseded(self, claim: Claim) -> bool:
        """Return True if the store has granted a newer claim on the same task."""
        return self._world.storage.has_leases and claim.token < self._tokens[claim.task_id]

    def finishing(self, shift: Shift, claim: Claim, outcome: Outcome) -> None:
        """Check an outcome that a worker is about to store."""
        now, limits = self._scheduler.now, self._world.limits
        work, run = self._world.work_of(claim.task_id), self._runs.get(id(claim))
        if work.value in DAMAGE and work.value != "another codec":
            assert isinstance(outcome, DeadLetter), "a task waits that no release can load"
        elif isinstance(outcome, DeadLetter) and isinstance(outcome.error, Unloadable):
            waited = now - self._first_claimed_at[claim.task_id]
            is_known = work.value not in DAMAGE and shift.node.knows(work.name)
            assert not is_known, "a known task is unloadable"
            assert waited >= limits.unloadable_timeout, "a task dies before a new release can come"
        if run is not None and run.error is not None and now < run.hangs_at:
            self._a_failure_follows_the_policy(run, run.error, outcome)
        if run is not None and now >= run.hangs_at and isinstance(outcome, Retry | DeadLetter):
            # The task may have returned just after the worker gave up on it.
            self._world.let_fail(run.number)
        if run is not None and run in shift.runs:
            if isinstance(outcome, GiveBack):
                assert shift.stopped_at is not None, "a worker gives back a task that it runs"
                is_over = now >= shift.stopped_at + limits.grace - ROUNDING_S
                assert is_over or shift.node.may_cancel, "the grace is too short"
                shift.has_overrun |= now >= run.hangs_at
                shift.runs.remove(run)
            else:
                assert now >= run.hangs_at, "an outcome is stored before its run has ended"
                self.end(run, TimeLimitExceeded())

    def _a_failure_follows_the_policy(
        self, run: RunUnderWay, error: BaseException, outcome: Outcome
    ) -> None:
        if isinstance(outcome, Retry):
            delay = delay_after(error, run.attempt)
            assert delay and delay.least <= outcome.delay <= delay.most, "a retry has a wrong delay"
            assert run.attempt <= MAX_RETRIES[_field(run.claim, "task")], "a retry is one too many"
            counts = [_field(outcome, name) for name in ("attempts", "crashes", "alone")]
            assert counts == [run.attempt, 0, False], "a failed run leaves wrong counts"


class WatchedStore:
    """This wrapper reports each call of a store to `Promises`.

    It also puts a seam before and after the call. queue_storages.py explains seams.
    """

    poll_interval = POLL_S

    def __init__(self, store: Any, node: Node) -> None:
        self._store = store
        self._node = node
        self._world = node.world
        self._promises = node.world.promises
        self._outcomes: dict[int, tuple[Claim, Outcome]] = {}  # The keys are the claims' ids.
        for name in ("lease", "depth", "close", "put_within", "put_within_async"):
            if hasattr(store, name):
                setattr(self, name, getattr(store, name))

    def put(self, tasks: Sequence[NewTask]) -> list[Receipt]:
        with self._seams("put"):
            shift = self._node.shift
            owner = shift if shift is not None and shift.has_claimed else None
            entries = [self._storing(task) for task in tasks]
            try:
                receipts: list[Receipt] = self._store.put([self._damaged(task) for task in tasks])
            except (ConfigError, ClosedError, Refused) as error:
                # After a refused add, the adapter may still count the task.
                self._promises.has_doubts |= isinstance(error, Refused)
                for task in tasks:
                    self._promises.has_not_stored(task.task_id)
                raise
            for task, entry, receipt in zip(tasks, entries, receipts, strict=True):
                if receipt.added:
                    self._promises.has_stored(entry, task.publish_at, owner)
                else:
                    self._promises.has_not_stored(task.task_id)
        self._node.counts["queue_enqueued"] += sum(receipt.added for receipt in receipts)
        if any(task.publish_at is None for task in tasks):
            self._note_wake(self._node.shift)
        return receipts

    def claim(self, slot: Slot) -> Claim | None:
        shift = self._shift(slot.worker_id)
        self._world.seam("before claim")
        claim = self._note_claim(shift, self._store.claim(slot))
        shift.has_claimed = True
        self._world.seam("after poll" if claim is None else "after claim")
        if claim is None:
            shift.idle_polls += 1
        else:
            self._note_wake(shift)
        return claim

    def update(self, claim: Claim, value: object) -> bool:
        with self._seams("update"):
            return bool(self._store.update(claim, value))

    def finish(self, claim: Claim, outcome: Outcome) -> bool:
        return self._finish(claim, outcome, lambda: (self._store.finish(claim, outcome), None))[0]

    def finish_and_claim(self, claim: Claim, outcome: Outcome) -> tuple[bool, Claim | None]:
        return self._finish(claim, outcome, lambda: self._store.finish_and_claim(claim, outcome))

    def heartbeat(self, worker_id: str) -> float:
        shift = self._shift(worker_id)
        with self._seams("heartbeat"):
            seconds: float = self._store.heartbeat(worker_id)
        shift.heartbeat_due_at = self._world.scheduler.now + seconds + ROUNDING_S
        return seconds

    def leave(self, worker_id: str) -> None:
        shift = self._shift(worker_id)
        has_given_up = shift.worker._failure is not None or shift.worker._phase is Phase.ENDED
        with self._world.checking():
            assert has_given_up or not shift.unstored, "a worker leaves without storing an outcome"
        with self._seams("leave"):
            self._store.leave(worker_id)

    def retry_dead(self, successors: Sequence[tuple[str, NewTask]]) -> None:
        with self._seams("retry_dead"):
            for _, task in successors:
                self._storing(task)
            self._promises.has_doubts = True  # We do not learn whether the call adds a task.
            self._store.retry_dead(successors)

    def backlog(self, limit: int) -> int:
        world, promises = self._world, self._promises
        with self._seams("backlog"):
            stored, known = set(promises.stored), set(world.labels)
            waiting = {it: task.due_at for it, task in promises.waiting.items()}
            count: int = self._store.backlog(limit)
            soon = world.scheduler.now + 2 * ROUNDING_S
            later = {it for it, due_at in waiting.items() if soon < due_at < math.inf}
            most = len(stored - later) + len(world.labels.keys() - known)
            with world.checking():
                is_exact = world.storage.is_shared and promises.is_undisturbed()
                assert count <= most or not is_exact, "the backlog counts tasks that are not due"
            return count

    def _finish(
        self, claim: Claim, outcome: Outcome, call: Callable[[], tuple[bool, Claim | None]]
    ) -> tuple[bool, Claim | None]:
        shift, promises = self._shift(claim.slot.worker_id), self._promises
        self._world.record_states()
        with self._world.checking():
            if id(claim) not in self._outcomes:
                self._outcomes[id(claim)] = claim, outcome
                self._node.counts["queue_completed"] += isinstance(outcome, Done)
                promises.finishing(shift, claim, outcome)
            assert self._outcomes[id(claim)][1] is outcome, "one claim gets two outcomes"
        shift.unstored.add(claim.slot.number)
        shift.ending[claim.slot.number] = claim
        with self._seams("finish"):
            if isinstance(outcome, Retry):
                due_at = self._world.scheduler.now + outcome.delay
                promises.last_retry_due_at = max(promises.last_retry_due_at, due_at)
            waits_again = isinstance(outcome, Retry | GiveBack)
            entry = promises.waiting.setdefault(claim.task_id, Waiting()) if waits_again else None
            was_lost = promises.is_superseded(claim)
            if isinstance(outcome, DeadLetter) and not was_lost:
                promises.may_be_dead.add(claim.task_id)
            try:
                was_held, following = call()
            except Refused:
                # The store cannot write the value, so the worker must choose another outcome (D39).
                with self._world.checking():
                    assert self._world.work_of(claim.task_id).value == WRITE_ONCE
                del self._outcomes[id(claim)]
                promises.waiting.pop(claim.task_id, None)
                raise
            with self._world.checking():
                assert not (was_lost and was_held), "an outcome is stored under a lost claim"
            shift.unstored.discard(claim.slot.number)
            shift.claims.pop(claim.slot.number, None)
            if was_held and entry is not None:
                delay = outcome.delay if isinstance(outcome, Retry) else 0.0
                promises.has_stored(entry, self._world.highest_wall() + delay, shift)
            elif was_held and not self._world.may_have_copies():
                promises.stored.discard(claim.task_id)
            self._note_claim(shift, following)
        shift.ending.pop(claim.slot.number, None)
        self._node.counts["queue_dead_lettered"] += was_held and isinstance(outcome, DeadLetter)
        if following is not None:
            self._note_wake(shift)
        return was_held, following

    def _storing(self, task: NewTask) -> Waiting:
        value: Any = task.value
        label, dead_id = value["args"][0], value["retry_of"]
        with self._world.checking():
            if dead_id is None:
                assert task.task_id not in self._world.labels, "an id is not fresh"
            else:
                assert task.task_id != dead_id, "an id is not fresh"
                successor = self._promises.successors.setdefault(dead_id, task.task_id)
                assert successor == task.task_id, "a dead task has two successors"
        self._world.labels[task.task_id] = label
        return self._promises.storing(task.task_id)

    def _damaged(self, task: NewTask) -> NewTask:
        if (damage := DAMAGE.get(self._world.work_of(task.task_id).value)) is None:
            return task
        job: Any = task.value
        self._promises.damaged[task.task_id] = damage(job)
        return task._replace(value=damage(job))

    def _note_claim(self, shift: Shift, claim: Claim | None) -> Claim | None:
        if claim is not None:
            self._promises.claimed(shift, claim)
        return claim

    def _note_wake(self, shift: Shift | None) -> None:
        if shift is not None:
            shift.woken = self._world.scheduler.now, self._world.scheduler.steps
            shift.reasons_to_poll += 1

    def _shift(self, worker_id: str) -> Shift:
        return self._node.shifts[worker_id]

    @contextmanager
    def _seams(self, call: str) -> Iterator[None]:
        self._world.seam(f"before {call}")
        yield
        self._world.seam(f"after {call}")


def _field(holder: Claim | Retry, name: str) -> Any:
    return holder.value.get(name) if isinstance(holder.value, dict) else None
